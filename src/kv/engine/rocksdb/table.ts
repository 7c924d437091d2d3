import { asBuffer, BinaryReader } from '../../../base/bytes/binary.ts'
import { SourceFile } from '../disk/source-file.ts'
import type { Row } from '../scan.ts'
import type { Codecs } from './codecs.ts'
import { KEY_TRAILER_BYTES, ROCKSDB_FORMAT } from './layout.ts'
import { afterBlock, type Block, BlockScanner } from './table-blocks.ts'

const ENTRY = { delete: 0, put: 1, deleteRange: 15 } as const
/** A failed search for a flipped bit takes up to seconds, so a file gets only this many. */
const FAILED_CORRECTIONS_MAX = 4
const ENTRY_TYPES: readonly number[] = Object.values(ENTRY)
const NOTHING: Buffer = Buffer.alloc(0)

/** For a range deletion, the value is the end key. */
export interface TableEntry extends Row<Buffer> {
  type: number
  sequence: number
}

export interface TableListener {
  corrected(at: number): void
  /** The bytes from `at` on held keys between `first` and `last`, which are absent at the ends of the file. */
  unreadable(at: number, first: Buffer | undefined, last: Buffer | undefined): void
}

/** One table file of RocksDB. The constructor surveys it, and the file is open only while it is being read. */
export class Table {
  readonly size: number
  /** Null if the file's properties are unreadable. */
  family: { id: number; name: string } | null = null
  /** The number that the file had when it was written. */
  number: number | null = null
  readonly rangeDeletions: TableEntry[] = []
  /** False if the file may have had further range deletions. */
  hasAllDeletions = false
  /** No entry has a lower key. */
  lowerBound: Buffer = NOTHING
  readonly #path: string
  readonly #codecs: Codecs
  #dataEnd = Number.POSITIVE_INFINITY
  #dictionary: Block | null = null
  /** Where the dictionary should be. Without it, no compressed block can be read. */
  #listedDictionary: Block | null = null

  constructor(path: string, codecs: Codecs) {
    this.#path = path
    this.#codecs = codecs
    using file = new SourceFile(path)
    this.size = file.size
    this.#survey(file)
  }

  /** Yields the puts and deletes in key order. */
  *entries(listener: TableListener): Generator<TableEntry, void> {
    using file = new SourceFile(this.#path)
    let previous: Buffer | undefined
    let gapAt: number | null = null
    for (const { at, entries } of this.#dataBlocks(file, listener)) {
      if (entries === null) {
        gapAt ??= at
        continue
      }
      if (gapAt !== null) listener.unreadable(gapAt, previous, entries[0]!.key)
      gapAt = null
      previous = entries.at(-1)!.key
      yield* entries
    }
    if (gapAt !== null) listener.unreadable(gapAt, previous, undefined)
  }

  *#dataBlocks(file: SourceFile, listener: TableListener): Generator<{ at: number; entries: TableEntry[] | null }> {
    const scanner = new BlockScanner(file, this.#codecs)
    const dictionary = this.#readDictionary(file, scanner, listener)
    let at = 0
    let failures = 0
    const correct = (to: number): TableEntry[] | null => {
      const found = failures < FAILED_CORRECTIONS_MAX ? scanner.corrected(at, to) : null
      const entries = found && this.#decode(found.body, found.isCompressed, dictionary)
      if (entries === null) failures++
      else listener.corrected(at)
      return entries
    }
    for (const block of scanner.blocks()) {
      if (block.at >= this.#dataEnd) break
      if (block.at > at) yield { at, entries: correct(block.at) }
      yield { at: block.at, entries: this.#decode(bodyOf(file, block), block.kind === 'compressed', dictionary) }
      at = afterBlock(block)
    }
    if (at < this.#dataEnd) yield { at, entries: correct(this.#dataEnd) }
  }

  #readDictionary(file: SourceFile, scanner: BlockScanner, listener: TableListener): Buffer {
    const listed = this.#listedDictionary
    if (this.#dictionary !== null || listed === null) return bodyOf(file, this.#dictionary)
    const found = scanner.corrected(listed.at, afterBlock(listed))
    if (found !== null) listener.corrected(listed.at)
    return found?.body ?? NOTHING
  }

  #decode(body: Buffer, isCompressed: boolean, dictionary: Buffer): TableEntry[] | null {
    try {
      const frameAt = body.findIndex((byte) => byte < 0x80) + 1
      const plain = isCompressed ? asBuffer(this.#codecs.decompress(body.subarray(frameAt), dictionary)) : body
      const entries = [...rowsIn(plain)].map(toEntry)
      return entries.length > 0 && entries.every(({ type }) => type <= ENTRY.put) ? entries : null
    } catch {
      // The dictionary is lost, or this is not a data block.
      return null
    }
  }

  #survey(file: SourceFile): void {
    let first: Block | null = null
    for (const block of new BlockScanner(file, this.#codecs).blocks()) {
      if (block.at === 0) first = block
      if (block.kind === 'dictionary') this.#dictionary = block
      if (block.kind === 'filter') this.#dataEnd = block.at
      if (block.kind === 'entries') this.#surveyBlock(bodyOf(file, block))
    }
    const entries = this.#decode(bodyOf(file, first), first?.kind === 'compressed', bodyOf(file, this.#dictionary))
    this.lowerBound = entries?.[0]?.key ?? NOTHING
  }

  #surveyBlock(body: Buffer): void {
    const [first] = rowsIn(body)
    const type = first!.key.at(-KEY_TRAILER_BYTES)!
    if (type === ENTRY.deleteRange) {
      for (const row of rowsIn(body)) this.rangeDeletions.push(toEntry(row))
      this.hasAllDeletions = true
    }
    if (ENTRY_TYPES.includes(type)) return
    const named = new Map([...rowsIn(body)].map(({ key, value }) => [key.toString(), value]))
    if (named.has('rocksdb.properties')) this.hasAllDeletions ||= !named.has('rocksdb.range_del')
    const handle = named.get('rocksdb.compression_dict')
    if (handle !== undefined) {
      const reader = new BinaryReader(handle, ROCKSDB_FORMAT)
      const at = reader.varint()
      this.#listedDictionary = { kind: 'dictionary', at, end: at + reader.varint() }
    }
    const name = named.get('rocksdb.column.family.name')?.toString()
    if (name === undefined) return
    const numberOf = (key: string): number => new BinaryReader(named.get(key)!, ROCKSDB_FORMAT).varint()
    this.family = { id: numberOf('rocksdb.column.family.id'), name }
    this.number = numberOf('rocksdb.original.file.number')
    this.#dataEnd = numberOf('rocksdb.data.size')
    this.hasAllDeletions ||= numberOf('rocksdb.num.range-deletions') === 0
  }
}

function bodyOf(file: SourceFile, block: Block | null): Buffer {
  return block === null ? NOTHING : file.read(block.at, block.end - block.at)
}

function* rowsIn(body: Buffer): Generator<Row<Buffer>> {
  const restarts = body.readUInt32LE(body.length - 4)
  const reader = new BinaryReader(body.subarray(0, -4 * (restarts + 1)), ROCKSDB_FORMAT)
  for (let key = NOTHING; !reader.done;) {
    const [shared, unshared, valueBytes] = [reader.varint(), reader.varint(), reader.varint()]
    key = Buffer.concat([key.subarray(0, shared), reader.raw(unshared)])
    yield { key, value: reader.raw(valueBytes) }
  }
}

function toEntry({ key, value }: Row<Buffer>): TableEntry {
  const end = key.length - KEY_TRAILER_BYTES
  return { key: key.subarray(0, end), value, type: key[end]!, sequence: key.readUIntLE(end + 1, 6) }
}

/** Yields the latest version of each key that is not deleted. A table is opened only when the merge reaches its keys. */
export function* mergeTables(sources: readonly { table: Table; listener: TableListener }[]): Generator<Row<Buffer>> {
  const waiting = sources.toSorted((a, b) => b.table.lowerBound.compare(a.table.lowerBound))
  const deletions = sources.flatMap(({ table }) => table.rangeDeletions).sort((a, b) => b.key.compare(a.key))
  let covering: TableEntry[] = []
  /** The next entry of each open table, the lowest last. */
  const heads: { entry: TableEntry; rest: Generator<TableEntry, void> }[] = []
  const advance = (rest: Generator<TableEntry, void>): void => {
    const entry = rest.next().value
    if (entry === undefined) return
    const at = heads.findLastIndex(
      (each) => (each.entry.key.compare(entry.key) || entry.sequence - each.entry.sequence) > 0,
    )
    heads.splice(at + 1, 0, { entry, rest })
  }
  for (let previous: Buffer | null = null; heads.length + waiting.length > 0;) {
    const next = waiting.at(-1)
    if (next !== undefined && (heads.length === 0 || next.table.lowerBound.compare(heads.at(-1)!.entry.key) <= 0)) {
      advance(waiting.pop()!.table.entries(next.listener))
      continue
    }
    const { entry, rest } = heads.pop()!
    advance(rest)
    if (previous?.equals(entry.key)) continue
    previous = entry.key
    while (deletions.length > 0 && deletions.at(-1)!.key.compare(entry.key) <= 0) covering.push(deletions.pop()!)
    covering = covering.filter(({ value: end }) => end.compare(entry.key) > 0)
    if (entry.type === ENTRY.put && covering.every(({ sequence }) => sequence <= entry.sequence)) yield entry
  }
}
