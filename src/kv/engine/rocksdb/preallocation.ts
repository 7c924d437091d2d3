import { readdir, stat, truncate } from 'node:fs/promises'
import { join } from 'node:path'
import type Binding from 'rocksdb/binding.js'
import type { Database } from 'rocksdb/binding.js'
import { fileName, numbersOf } from './file-marker.ts'

/**
 * Frees the disk space that RocksDB reserves for the first log file after it opens. That is the size of the largest
 * memtable of any family, 70 MiB, even if the family is unused. Nothing else may write to the database meanwhile.
 */
export async function freeLogPreallocation(
  binding: typeof Binding,
  database: Database,
  directory: string,
): Promise<void> {
  // RocksDB reserves the space at the file's first write.
  binding.batch_write(database, binding.batch_init(), { sync: false })
  const newest = numbersOf(await readdir(directory), 'log').at(-1)
  if (newest === undefined) return
  const path = join(directory, fileName(newest, 'log'))
  await truncate(path, (await stat(path)).size)
}
