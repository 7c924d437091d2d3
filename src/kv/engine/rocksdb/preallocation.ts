import { readdir, stat, truncate } from 'node:fs/promises'
import { join } from 'node:path'
import type Binding from 'rocksdb/binding.js'
import type { Database } from 'rocksdb/binding.js'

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
  const numbered = (await readdir(directory)).filter((name) => /^\d+\.log$/.test(name))
  const newest = numbered.sort((a, b) => Number.parseInt(a, 10) - Number.parseInt(b, 10)).at(-1)
  if (newest === undefined) return
  const path = join(directory, newest)
  await truncate(path, (await stat(path)).size)
}
