/**
 * A compaction that meets a damaged block makes RocksDB refuse all writes. The database is then replaced by a copy in
 * which the span of the damaged table is rewritten from its readable records.
 *
 *     mending/next/rocksdb   the copy, which is complete once `rocksdb` has moved to mending/old
 */
import { renameSync, rmSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type Binding from 'rocksdb/binding.js'
import type { Columns, Database, OpenOptions } from 'rocksdb/binding.js'
import { syncDirectory } from '../../../base/io/sync-directory.ts'
import type { InternalPut } from '../disk/write-group.ts'
import type { Cursor } from '../engine.ts'
import { rowsOf } from '../scan.ts'
import { corruptionOf } from './corruption.ts'
import { closeDatabase, openDatabase } from './database.ts'
import { INTERNAL_FAMILY, MENDING_DIRECTORY } from './layout.ts'
import { type DroppedTable, linkWithout } from './linked-copy.ts'
import { loadBinding } from './platform.ts'

const BATCH_BYTES = 256 * 1024
const TABLES_MAX = 16

/** The damaged database, which takes no more writes. */
export interface MendSource {
  openOptions(): OpenOptions
  /** Opens a cursor that skips damage, and leaves references to shared values unresolved. */
  storedRows(table: DroppedTable): Cursor
  /** The internal keys that the copy must have in any case. */
  essentials(): InternalPut[]
}

export function mendedDirectory(path: string): string {
  return join(path, MENDING_DIRECTORY, 'next', 'rocksdb')
}

/** Builds the copy. If its own compactions meet another damaged table, it starts over without that one too. */
export async function buildMended(path: string, table: number, source: MendSource): Promise<void> {
  const binding = await loadBinding()
  for (const tables = [table]; ;) {
    try {
      const dropped = await linkWithout(join(path, 'rocksdb'), mendedDirectory(path), tables)
      if (dropped.length === 0) throw new Error('the damaged file is not a part of the database')
      const target = await openDatabase(binding, mendedDirectory(path), source.openOptions())
      await rewrite(binding, target, dropped, source).finally(() => closeDatabase(binding, target.database))
      return
    } catch (error) {
      const other = corruptionOf(error)?.table
      if (other === undefined || tables.includes(other) || tables.push(other) > TABLES_MAX) throw error
    }
  }
}

async function rewrite(
  binding: typeof Binding,
  { database, columns }: { database: Database; columns: Columns },
  dropped: readonly DroppedTable[],
  source: MendSource,
): Promise<void> {
  const batch = binding.batch_init()
  const commit = (sync: boolean) => {
    binding.batch_write(database, batch, { sync })
    binding.batch_clear(batch)
  }
  for (const table of dropped) {
    const column = columns[table.family]!
    binding.db_clear(database, { column, gte: table.start, lt: table.end })
    let bytes = 0
    for (const { key, value } of rowsOf(source.storedRows(table))) {
      binding.batch_put(batch, key, value, { column })
      bytes += key.length + value.length
      if (bytes < BATCH_BYTES) continue
      bytes = 0
      commit(false)
      await nextTurn()
    }
    commit(false)
  }
  for (const { key, value } of source.essentials())
    binding.batch_put(batch, key, value, { column: columns[INTERNAL_FAMILY]! })
  commit(true)
}

/** Replaces the closed database by its copy. */
export function installMended(path: string): void {
  const mending = join(path, MENDING_DIRECTORY)
  for (const directory of [mendedDirectory(path), join(mending, 'next'), mending, path]) syncDirectory(directory)
  if (exists(join(path, 'rocksdb'))) renameSync(join(path, 'rocksdb'), join(mending, 'old'))
  renameSync(mendedDirectory(path), join(path, 'rocksdb'))
  syncDirectory(path)
}

/** Completes a replacement that a crash interrupted, and removes what is left of one. */
export function finishMending(path: string): void {
  const isHalfInstalled = exists(join(path, MENDING_DIRECTORY, 'old')) && exists(mendedDirectory(path))
  if (isHalfInstalled) installMended(path)
  rmSync(join(path, MENDING_DIRECTORY), { recursive: true, force: true })
}

/** Unlike `existsSync`, this throws if it cannot tell. A wrong "no" would delete both the database and its copy. */
function exists(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false }) !== undefined
}
