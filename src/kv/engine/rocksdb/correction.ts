/**
 * Corrects a flipped bit in a table file of a last copy. RocksDB has one checksum for each block, so that bit would
 * otherwise cost all records of its block.
 */
import { lstatSync } from 'node:fs'
import { join } from 'node:path'
import type { DamageLog } from '../damage.ts'
import { callBlocking } from '../disk/blocking-call.ts'
import { readFailed } from '../disk/errors.ts'
import { CORRECTED_BYTES_MAX } from '../disk/flipped-bit.ts'
import type { CorrectionRequest } from './correction-worker.ts'
import { corruptionOf } from './corruption.ts'
import { fileName } from './file-marker.ts'

/** Each search blocks the reader for up to a few seconds. */
const SEARCHES_PER_TABLE_MAX = 8
const MISMATCH = /checksum mismatch: stored\D*(\d+).* offset (\d+) size (\d+)/

export class BitCorrection {
  readonly #directory: string
  readonly #damage: DamageLog
  readonly #searches = new Map<number, number>()
  /** The reasons of the blocks that have other damage. */
  readonly #uncorrectable = new Set<string>()

  constructor(directory: string, damage: DamageLog) {
    this.#directory = directory
    this.#damage = damage
  }

  /**
   * Returns true if the cause of a read's error has been corrected and reported, so that the read can be repeated. Throws
   * if the search could not run, because the caller would give up a block that may be correctable.
   */
  correct(error: unknown): boolean {
    const corruption = corruptionOf(error)
    const mismatch = MISMATCH.exec((error as Error).message)
    if (!this.#damage.tolerant || corruption === null || mismatch === null) return false
    const { table, reason } = corruption
    const [checksum, offset, bodyBytes] = mismatch.slice(1).map(Number) as [number, number, number]
    const searches = this.#searches.get(table) ?? 0
    if (this.#uncorrectable.has(reason) || searches === SEARCHES_PER_TABLE_MAX || bodyBytes > CORRECTED_BYTES_MAX)
      return false
    const path = join(this.#directory, fileName(table, 'sst'))
    // An inspection reads the tables through symbolic links, and must change no byte.
    if (!lstatSync(path, { throwIfNoEntry: false })?.isFile()) return false
    const request: CorrectionRequest = { path, offset, bodyBytes, checksum }
    const isCorrected = callBlocking(new URL('./correction-worker.ts', import.meta.url), 'correction', request)
    if (typeof isCorrected !== 'boolean')
      throw readFailed(new Error(`${reason}, and the attempt to correct it failed: ${isCorrected ?? 'timeout'}`))
    this.#searches.set(table, searches + 1)
    if (isCorrected) this.#damage.report({ family: null, reason: `${reason}, from a flipped bit that was corrected` })
    else this.#uncorrectable.add(reason)
    return isCorrected
  }
}
