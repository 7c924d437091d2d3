import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { BinaryReader } from '../../../base/bytes/binary.ts'
import { DamagedStoreError } from '../damage.ts'
import { isAbsent } from '../disk/errors.ts'
import { KEY_TRAILER_BYTES, ROCKSDB_FORMAT } from './layout.ts'
import { type LogRecord, scanLog } from './log-format.ts'

/** The total size of one column family's SST files, and the part that is in level 0. */
export interface FamilyFiles {
  bytes: number
  /** Level 0 files await compaction. RocksDB slows writes at 20 files and stops them at 36. */
  level0Files: number
}

/**
 * The tags of RocksDB's MANIFEST records (version edits) that are used here or have a special encoding. Source: RocksDB
 * 9.7, db/version_edit.h.
 */
export const TAG = {
  comparator: 1,
  log: 2,
  lastSequence: 4,
  compactCursor: 5,
  deletedFile: 6,
  minLog: 10,
  newFile4: 103,
  family: 200,
  familyAdd: 201,
  familyDrop: 202,
  maxFamily: 203,
  atomicGroup: 300,
  /** A MANIFEST tag with this bit set has a length-prefixed value, so a reader may skip it. */
  ignorable: 8192,
} as const
/** The tag that ends the custom fields of a "new file" entry in RocksDB's MANIFEST. */
const FIELDS_END = 1

export interface File {
  level: number
  bytes: number
  firstKey: Uint8Array
  lastKey: Uint8Array
  /** True if `lastKey` is the exclusive end of a range tombstone. */
  endsBeforeLastKey: boolean
  /** The sequence number of the oldest write in the file, or 0. */
  firstSequence: number
}

/**
 * Reads RocksDB's MANIFEST, the journal of which SST files each column family has at each level. This is needed because
 * the binding exposes properties only for the default family.
 *
 * It reads incrementally and never writes. If it is damaged or its format is not understood, it reports nothing.
 */
export class Manifest {
  readonly #directory: string
  #name = ''
  /** The file offset of the first MANIFEST record that has not been read yet. */
  #offset = 0
  #names = new Map<number, string>()
  #files = new Map<number, Map<number, File>>()
  /**
   * What follows the records that were read. It is `torn` if that has no intact record, as after a crash, and `unknown`
   * if it is a record of a later release.
   */
  rest: 'none' | 'torn' | 'damaged' | 'unknown' = 'none'
  /** The number of the first write-ahead log that the database still needs. */
  firstLog = 0

  constructor(directory: string) {
    this.#directory = directory
  }

  /**
   * Reads the records that RocksDB has appended to its MANIFEST since the last call. Throws DamagedStoreError if there is
   * no MANIFEST.
   */
  async refresh(): Promise<void> {
    try {
      const name = manifestNameIn(await readFile(join(this.#directory, 'CURRENT'), 'latin1'))
      if (name === undefined) throw noManifest()
      if (name !== this.#name) this.#restart(name)
      this.rest = 'none'
      for await (const _ of scanLog(this.path, (record) => this.#take(record), this.#offset));
    } catch (error) {
      throw isAbsent(error) ? noManifest() : error
    }
  }

  get path(): string {
    return join(this.#directory, this.#name)
  }

  /** Returns the SST file statistics by column family, or null if the MANIFEST is not understood. */
  families(): Record<string, FamilyFiles> | null {
    if (this.end() === null) return null
    const families: Record<string, FamilyFiles> = {}
    for (const [id, files] of this.#files) {
      const sum: FamilyFiles = { bytes: 0, level0Files: 0 }
      for (const { level, bytes } of files.values()) {
        sum.bytes += bytes
        if (level === 0) sum.level0Files++
      }
      families[this.#names.get(id) ?? 'default'] = sum
    }
    return families
  }

  /** Returns a column family's SST files by their numbers. */
  filesOf(family: string): ReadonlyMap<number, File> {
    for (const [id, files] of this.#files) if ((this.#names.get(id) ?? 'default') === family) return files
    return new Map()
  }

  idOf(family: string): number | null {
    for (const [id, name] of this.#names) if (name === family) return id
    return null
  }

  /** Returns the position after the last record that was read, or null if the MANIFEST is not understood. */
  end(): { path: string; offset: number } | null {
    return this.rest === 'damaged' || this.rest === 'unknown' ? null : { path: this.path, offset: this.#offset }
  }

  /** True if the SST file with this number belongs to a column family. */
  has(number: number): boolean {
    for (const files of this.#files.values()) if (files.has(number)) return true
    return false
  }

  #restart(name: string): void {
    this.#name = name
    this.#offset = 0
    this.#names = new Map()
    this.#files = new Map()
  }

  #take({ payloads, end, state }: LogRecord): void {
    if (this.rest === 'torn' && state === 'intact') this.rest = 'damaged'
    if (this.rest !== 'none') return
    const edit = state === 'intact' ? readEdit(payloads) : null
    if (edit === null) {
      this.rest = state === 'intact' ? 'unknown' : 'torn'
      return
    }
    this.#offset = end
    this.firstLog = Math.max(this.firstLog, edit.minLog ?? 0)
    if (edit.dropped) {
      this.#names.delete(edit.family)
      this.#files.delete(edit.family)
      return
    }
    if (edit.name !== null) this.#names.set(edit.family, edit.name)
    const files = this.#files.getOrInsert(edit.family, new Map<number, File>())
    for (const number of edit.deleted) files.delete(number)
    for (const [number, file] of edit.added) files.set(number, file)
  }
}

/** Parses the content of the file CURRENT. */
export function manifestNameIn(current: string): string | undefined {
  return /^(MANIFEST-\d+)\n$/.exec(current)?.[1]
}

function noManifest(): DamagedStoreError {
  return new DamagedStoreError('unreadable', 'CURRENT or the MANIFEST is missing or damaged')
}

export interface Edit {
  family: number
  name: string | null
  dropped: boolean
  deleted: number[]
  added: [number, File][]
  /** The first write-ahead log that this family needs, and the first that any needs. */
  log?: number
  minLog?: number
  lastSequence?: number
}

/** Parses one MANIFEST record, which RocksDB calls a version edit. Returns null if it has an unknown tag. */
export function readEdit(payloads: Buffer[]): Edit | null {
  const reader = new BinaryReader(Buffer.concat(payloads), ROCKSDB_FORMAT)
  const edit: Edit = { family: 0, name: null, dropped: false, deleted: [], added: [] }
  while (!reader.done) {
    const tag = reader.varint()
    if (tag === TAG.deletedFile) {
      reader.varint()
      edit.deleted.push(reader.varint())
    } else if (tag === TAG.newFile4) edit.added.push(readNewFile(reader))
    else if (tag === TAG.family) edit.family = reader.varint()
    else if (tag === TAG.log) edit.log = reader.varint()
    else if (tag === TAG.minLog) edit.minLog = reader.varint()
    else if (tag === TAG.lastSequence) edit.lastSequence = reader.varint()
    else if (tag === TAG.familyAdd) edit.name = reader.bytes().toString('latin1')
    else if (tag === TAG.comparator || (tag & TAG.ignorable) !== 0) reader.bytes()
    else if (tag === TAG.compactCursor) {
      reader.varint()
      reader.bytes()
    } else if (tag <= TAG.minLog || tag === TAG.maxFamily || tag === TAG.atomicGroup) reader.varint()
    else if (tag === TAG.familyDrop) edit.dropped = true
    else return null
  }
  return edit
}

function readNewFile(reader: BinaryReader): [number, File] {
  const level = reader.varint()
  const number = reader.varint()
  const bytes = reader.varint()
  // Copied, so that it does not keep the whole buffer in memory.
  const firstKey = new Uint8Array(reader.bytes().subarray(0, -KEY_TRAILER_BYTES))
  const last = reader.bytes()
  const lastKey = new Uint8Array(last.subarray(0, -KEY_TRAILER_BYTES))
  const endsBeforeLastKey = last.subarray(1 - KEY_TRAILER_BYTES).every((byte) => byte === 0xff)
  const firstSequence = reader.varint()
  // Skip the largest sequence number.
  reader.varint()
  while (!reader.done && reader.varint() !== FIELDS_END) reader.bytes()
  return [number, { level, bytes, firstKey, lastKey, endsBeforeLastKey, firstSequence }]
}
