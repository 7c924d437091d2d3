/**
 * Checks RocksDB's files without RocksDB. Opening a database accepts some losses silently, and then deletes the files
 * from which the data could be salvaged. An open database does not read its logs again, or the blocks in its cache.
 */
import { readdir, stat } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { crc32 } from 'node:zlib'
import { DamagedStoreError } from '../damage.ts'
import { isAbsent } from '../disk/errors.ts'
import { lostWrites } from '../disk/open-checks.ts'
import { fileName, type KnownFiles, manifestNumber, numbersOf, readFileMarker } from './file-marker.ts'
import { type LogRecord, piecesOf, scanLog } from './log-format.ts'
import { Manifest } from './manifest.ts'
import { lastBatchOf, sequencesOf } from './write-batch.ts'

/** The tables of a larger family are left to scans, which find few of its blocks in the cache. */
const HASHED_FAMILY_BYTES_MAX = 256 * 1024 * 1024

export class FileCheck {
  readonly #directory: string
  /** What earlier passes saw of an open database: the CRC of each table, and the length of each log. */
  readonly #seen: Map<string, number> | null

  constructor(directory: string, isOpen: boolean) {
    this.#directory = directory
    this.#seen = isOpen ? new Map() : null
  }

  /**
   * Yields the number of bytes after each read, and throws DamagedStoreError at the first damage. A failed check is
   * repeated, because a read can fail once, and RocksDB can replace its MANIFEST meanwhile.
   * @param durable the number of a batch that is known to be durable
   */
  async *pass(durable: number): AsyncGenerator<number> {
    try {
      yield* this.#check(durable, false)
    } catch {
      yield* this.#check(durable, true)
    }
  }

  async *#check(durable: number, isFinal: boolean): AsyncGenerator<number> {
    const known = await readFileMarker(this.#directory)
    const names = await readdir(this.#directory)
    const isNew = !names.includes('CURRENT') && !names.some((name) => /\.(sst|log)$/.test(name))
    if (isNew && this.#seen === null) return
    for (const name of this.#seen?.keys() ?? []) if (!names.includes(name)) this.#seen?.delete(name)
    const manifest = new Manifest(this.#directory)
    await manifest.refresh()
    // A later release may write records that are unknown here. RocksDB then has to judge the files.
    if (manifest.rest === 'unknown' && this.#seen === null) return
    yield this.#checkManifest(manifest, known, names)
    yield* this.#checkTables(manifest, isFinal)
    const isCurrent = known?.manifest === manifestNumber(manifest.path)
    yield* this.#checkLogs(manifest, [...numbersOf(names, 'log'), ...(isCurrent ? known.logs : [])], durable)
  }

  /** Returns the number of bytes that are valid. */
  #checkManifest(manifest: Manifest, known: KnownFiles | null, names: string[]): number {
    const { path } = manifest
    const validBytes = manifest.end()?.offset ?? 0
    const number = manifestNumber(path)
    let isBroken = false
    if (known !== null && known.manifest >= number) {
      isBroken = known.manifest > number || validBytes < known.manifestBytes
    } else if (manifest.rest === 'torn' && this.#seen === null) {
      // If a crash interrupted the record of a new table, the log from which the table was made still exists.
      const [firstLog = Number.POSITIVE_INFINITY] = numbersOf(names, 'log')
      isBroken = numbersOf(names, 'sst').some((table) => !manifest.has(table) && table < firstLog)
    }
    if (isBroken || validBytes === 0) throw unreadable(`${basename(path)} is truncated or damaged`)
    return validBytes
  }

  async *#checkTables(manifest: Manifest, isFinal: boolean): AsyncGenerator<number> {
    for (const [family, { bytes: familyBytes }] of Object.entries(manifest.families() ?? {})) {
      for (const [number, { bytes }] of [...manifest.filesOf(family)]) {
        const name = fileName(number, 'sst')
        try {
          const { size } = await stat(join(this.#directory, name))
          if (size !== bytes) throw unreadable(`${name} has ${size} of ${bytes} bytes`)
          if (this.#seen !== null && familyBytes <= HASHED_FAMILY_BYTES_MAX)
            yield* this.#hash(name, this.#seen, isFinal)
        } catch (error) {
          if (!isAbsent(error)) throw error
          await manifest.refresh()
          if (manifest.has(number)) throw unreadable(`${name} is missing`)
        }
      }
    }
  }

  async *#hash(name: string, seen: Map<string, number>, isFinal: boolean): AsyncGenerator<number> {
    let crc = 0
    for await (const piece of piecesOf(join(this.#directory, name))) {
      crc = crc32(piece, crc)
      yield piece.length
    }
    const before = seen.get(name) ?? crc
    seen.set(name, isFinal ? crc : before)
    if (before !== crc) throw unreadable(`${name} has changed on the disk`)
  }

  /** RocksDB replays the logs up to their first gap. That is harmless only if no durable batch follows the gap. */
  async *#checkLogs(manifest: Manifest, numbers: number[], durable: number): AsyncGenerator<number> {
    const replay = new Replay()
    const needed = [...new Set(numbers)].filter((number) => number >= manifest.firstLog).sort((a, b) => a - b)
    for (const number of needed) {
      const name = fileName(number, 'log')
      const path = join(this.#directory, name)
      try {
        const { size } = await stat(path)
        if (size < (this.#seen?.get(name) ?? 0)) throw lostWrites(durable, `has a truncated ${name}`)
        this.#seen?.set(name, size)
        yield* scanLog(path, (record) => replay.add(record))
        // RocksDB begins a new log only after a write to the previous one.
        if (size === 0 && number !== needed.at(-1)) replay.gap()
      } catch (error) {
        if (!isAbsent(error)) throw error
        await manifest.refresh()
        if (number < manifest.firstLog || durable === 0) return
        throw lostWrites(durable, `lacks ${name}`)
      }
    }
    if (replay.last !== null && replay.last < durable) throw lostWrites(durable, `ends at batch ${replay.last}`)
    if (replay.afterGap !== null && replay.afterGap <= durable)
      throw lostWrites(durable, `has a gap before batch ${replay.afterGap}`)
  }
}

/** Follows the batch numbers in the write-ahead log. */
class Replay {
  /** The last batch before the first gap, and the first after it. */
  last: number | null = null
  afterGap: number | null = null
  #hasGap = false
  #nextSequence: number | null = null

  gap(): void {
    this.#hasGap = true
  }

  add(record: LogRecord): void {
    if (record.state !== 'intact') return this.gap()
    const { first, next } = sequencesOf(record)
    if (first === 0) return
    if (first > (this.#nextSequence ?? first)) this.gap()
    this.#nextSequence = next
    const stated = lastBatchOf(record)
    if (stated === null) return
    // A value at the end of another write could imitate a number, so numbers only grow.
    const number = Math.max(stated, this.last ?? 0)
    if (!this.#hasGap) this.last = number
    else if (number !== this.last) this.afterGap ??= number
  }
}

function unreadable(message: string): DamagedStoreError {
  return new DamagedStoreError('unreadable', message)
}
