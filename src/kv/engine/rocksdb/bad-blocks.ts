/**
 * Reads around the damaged blocks of an open database.
 *
 * An iterator fails in the whole span of such a block, although other files and the memtables have intact records
 * there. Their keys are listed once, from a scratch database without the damaged file. A point read then either proves
 * that a record is the latest version, or fails because the block may have a later one.
 */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import type Binding from 'rocksdb/binding.js'
import type { Columns, Database } from 'rocksdb/binding.js'
import { earlierEnd, FIRST_KEY, keyAfter, laterStart, overlaps, within } from '../bytes.ts'
import { type Damage, DamageError, type DamageLog, describeDamage } from '../damage.ts'
import { callBlocking } from '../disk/blocking-call.ts'
import { readFailed } from '../disk/errors.ts'
import type { Holes } from '../disk/holes.ts'
import type { Batch, Bounds } from '../engine.ts'
import { Tree } from '../memory/tree.ts'
import { rowsOf } from '../scan.ts'
import { type Corruption, corruptionOf, failingSpan } from './corruption.ts'
import { withIterator } from './database.ts'
import type { KeysReply, KeysRequest } from './keys-worker.ts'
import { INTERNAL_FAMILY, MENDING_DIRECTORY } from './layout.ts'
import type { Manifest } from './manifest.ts'
import type { ColumnName } from './tuning.ts'

const ROWS_MAX = 16
const SMALL_TABLE_BYTES = 64 * 1024

export interface BadBlocksSource {
  binding: typeof Binding
  database: Database
  columns: Columns
  /** The store's directory. */
  path: string
  manifest: Manifest
  damage: DamageLog
  holes: Holes
}

/** The bounds are those within which an iterator fails. */
export interface BadBlock extends Corruption, Bounds {
  family: ColumnName
  damage: Damage
  /** The keys that may exist within the bounds, or null until they are needed. */
  keys: Tree | null
}

export class BadBlocks {
  readonly #source: BadBlocksSource
  #blocks: BadBlock[] = []

  constructor(source: BadBlocksSource) {
    this.#source = source
  }

  /** Returns the block that made a read at `key` fail, and records a hole for it. Throws if the cause is another. */
  locate(family: ColumnName, key: Uint8Array, error: unknown): BadBlock {
    const corruption = corruptionOf(error)
    if (corruption === null) throw readFailed(error)
    const { table, reason } = corruption
    const known = this.#blocks.find((block) => block.reason === reason && within(key, block))
    if (known !== undefined) return known
    const { manifest, holes, damage: log } = this.#source
    const named = family === INTERNAL_FAMILY ? null : family
    const span = this.#spanOf(family, key, reason)
    const file = manifest.filesOf(family).get(table)
    const start = laterStart(span?.start, file?.firstKey)
    const damage = { family: named, start, end: earlierEnd(span?.end, file && keyAfter(file.lastKey)), reason }
    if (span === null) {
      log.report(damage)
      throw new DamageError(damage)
    }
    const block = { ...corruption, ...span, family, damage, keys: null }
    this.#blocks = [...this.#blocks.filter((other) => other.reason !== reason), block]
    if (named === null) log.report(damage)
    else {
      holes.add(damage, corruption.namesBlock ? reason : describeDamage(damage))
      for (const hole of holes.overlapping(named, damage)) log.report(hole)
    }
    return block
  }

  /**
   * Returns the first readable rows of a block's span within `bounds`, as alternating keys and values. They show the
   * latest state, not a snapshot.
   */
  rowsIn(block: BadBlock, bounds: Bounds): Uint8Array[] {
    const { binding, database, columns } = this.#source
    block.keys ??= this.#listKeys(block)
    const rows: Uint8Array[] = []
    for (const { key } of rowsOf(block.keys.cursor(bounds))) {
      try {
        const [value] = binding.db_get_many_sync(database, [key], { column: columns[block.family]! })
        if (value !== undefined && rows.push(Buffer.from(key), value) === 2 * ROWS_MAX) break
      } catch (error) {
        this.locate(block.family, key, error)
      }
    }
    return rows
  }

  /** Whether damage that has not been deleted makes a whole table of several blocks unreadable. */
  isWholeTable({ family, table, reason, ...span }: BadBlock): boolean {
    const file = this.#source.manifest.filesOf(family).get(table)
    if (file === undefined || file.bytes <= SMALL_TABLE_BYTES || reason.endsWith(' byte 0')) return false
    return (
      within(file.firstKey, span) &&
      within(file.lastKey, span) &&
      this.#source.holes.list.some((hole) => hole.reason === reason)
    )
  }

  onWritten(batches: readonly Batch[]): void {
    for (const block of this.#blocks) {
      for (const { writes } of batches) {
        for (const { family, write } of writes) {
          if (family !== block.family || block.keys === null) continue
          if (write.type === 'delete') block.keys.delete(write.key)
          else if (write.type === 'put' && within(write.key, block)) block.keys.put(write.key, FIRST_KEY)
          else if (write.type === 'deleteRange' && overlaps(write, block))
            block.keys.deleteRange(write.start, write.end)
        }
      }
    }
  }

  /** Returns null if a new iterator does not fail at `key` for this reason. */
  #spanOf(family: ColumnName, key: Uint8Array, reason: string): Bounds | null {
    const source = this.#source
    const options = { column: source.columns[family]!, values: false }
    // Each probe needs a new iterator, because one that has failed may repeat its error at an intact block.
    const probe = (gte: Uint8Array, ignoreRangeDeletions: boolean) => {
      try {
        withIterator(source, { ...options, gte, ignoreRangeDeletions }, (it) =>
          source.binding.iterator_nextv_sync(it, 1),
        )
        return false
      } catch (error) {
        const corruption = corruptionOf(error)
        // A probe that could not read says nothing about the block's bounds.
        if (corruption === null) throw readFailed(error)
        return corruption.reason === reason
      }
    }
    // A range tombstone lets a seek jump over the block or into it.
    const fails = (at: Uint8Array) => probe(at, false) || probe(at, true)
    return fails(key) ? failingSpan(key, fails) : null
  }

  /** Blocks until a thread has listed the keys, because reads are synchronous and opening a database is not. */
  #listKeys({ family, table, start, end, damage }: BadBlock): Tree {
    const { path } = this.#source
    const scratch = join(path, MENDING_DIRECTORY, 'keys')
    const request: KeysRequest = { directory: join(path, 'rocksdb'), scratch, family, table, start, end }
    const program = new URL('./keys-worker.ts', import.meta.url)
    const reply = (callBlocking(program, 'keys', request) ?? { failure: 'timeout' }) as KeysReply
    rmSync(scratch, { recursive: true, force: true })
    if ('failure' in reply)
      throw new DamageError({ ...damage, reason: `${damage.reason}, and reading around it failed: ${reply.failure}` })
    const keys = new Tree()
    for (const key of reply.keys) keys.put(Buffer.from(key, 'latin1'), FIRST_KEY)
    return keys
  }
}
