import type Binding from 'rocksdb/binding.js'
import type { Column, Columns, Database, IteratorOptions, NativeIterator, OpenOptions } from 'rocksdb/binding.js'
import { waitToReread } from '../disk/reread.ts'

/**
 * Opens or creates the database at `path`. RocksDB replays the write-ahead log and silently truncates it at any
 * corruption.
 */
export function openDatabase(
  binding: typeof Binding,
  path: string,
  options: OpenOptions,
): Promise<{ database: Database; columns: Columns }> {
  return new Promise((resolve, reject) => {
    const database = binding.db_init(path)
    binding.db_open(database, options, (error, columns) => (error ? reject(error) : resolve({ database, columns })))
  })
}

/** Flushes the write-ahead log and releases the lock. No iterator or other thread may use the database afterwards. */
export function closeDatabase(binding: typeof Binding, database: Database): Promise<void> {
  return new Promise((resolve, reject) => {
    binding.db_close(database, (error) => (error ? reject(error) : resolve()))
  })
}

/** Returns the stored value of a key. A read that the operating system fails is repeated. */
export function readValue(
  binding: typeof Binding,
  database: Database,
  column: Column,
  key: Uint8Array,
): Uint8Array | undefined {
  for (let repetitions = 0; ; repetitions++) {
    try {
      return binding.db_get_many_sync(database, [key], { column })[0]
    } catch (error) {
      if (!(error as Error).message.includes('While pread') || !waitToReread(repetitions)) throw error
    }
  }
}

/** Calls `read` with a new iterator that returns keys and values as bytes, and closes the iterator afterwards. */
export function withIterator<Result>(
  { binding, database }: { binding: typeof Binding; database: Database },
  options: Omit<IteratorOptions, 'keyEncoding' | 'valueEncoding'>,
  read: (iterator: NativeIterator) => Result,
): Result {
  const iterator = binding.iterator_init(database, { keyEncoding: 'buffer', valueEncoding: 'buffer', ...options })
  try {
    return read(iterator)
  } finally {
    binding.iterator_close(iterator)
  }
}

/** Returns all rows within the bounds, as alternating keys and values. */
export function readRows(
  source: { binding: typeof Binding; database: Database },
  options: Pick<IteratorOptions, 'column' | 'gte' | 'lt'>,
): Uint8Array[] {
  return withIterator(source, options, (iterator) => {
    const all: Uint8Array[] = []
    for (;;) {
      const { rows, finished } = source.binding.iterator_nextv_sync(iterator, 1_024)
      all.push(...rows)
      if (finished || rows.length === 0) return all
    }
  })
}
