/**
 * The low-level functions that FlockMQ uses from `@nxtedition/rocksdb` 12.2.12 (RocksDB 9.7). Opening and closing a
 * database are asynchronous. All other functions block the calling thread.
 */
declare module 'rocksdb/binding.js' {
  /** The following types are opaque handles to native RocksDB objects. */
  export interface Database {
    readonly database: unique symbol
  }
  export interface Column {
    readonly column: unique symbol
  }
  export interface NativeBatch {
    readonly batch: unique symbol
  }
  export interface NativeIterator {
    readonly iterator: unique symbol
  }
  export type Columns = Record<string, Column>

  export interface ColumnOptions {
    /** RocksDB's compaction style, which also determines the shape of the LSM tree: see `tuning.ts`. */
    compaction?: 'level' | 'universal'
    /** Has no effect without `compaction`. */
    memtableMemoryBudget?: number
    /**
     * Turns on ZSTD with a trained dictionary for each file. With `compaction: 'level'`, LSM levels 0 and 1 are never
     * compressed, and deeper levels always are.
     */
    compression: boolean
    /** Read as an unsigned 32-bit number. */
    cacheSize: number
    cacheIndexAndFilterBlocks: boolean
    blockSize: number
  }
  export interface OpenOptions extends ColumnOptions {
    createIfMissing: boolean
    walCompression: boolean
    /** The number of RocksDB's background threads for flushes and compactions. */
    parallelism: number
    columns: Record<string, ColumnOptions>
  }
  export interface IteratorOptions {
    column: Column
    /** The key and value encodings must both be set, or the native RocksDB binding reads uninitialized stack memory. */
    keyEncoding: 'buffer' | 'utf8'
    valueEncoding: 'buffer'
    gte?: Uint8Array
    lt?: Uint8Array
    reverse?: boolean
    keys?: boolean
    values?: boolean
    fillCache?: boolean
    ignoreRangeDeletions?: boolean
    highWaterMarkBytes?: number
    /** After this many ms, the next read from a file ends `iterator_nextv_sync` early. The iterator must not move again. */
    timeout?: number
  }

  const binding: {
    /**
     * Creates a RocksDB database object for a path, or attaches by handle to a database that another thread has opened.
     * Only the thread that opened a database closes it.
     */
    db_init(pathOrHandle: string | bigint): Database
    db_get_handle(database: Database): bigint
    /**
     * Opens the database and passes its column families to `done`. If it is already open, returns them directly
     * instead.
     */
    db_open(
      database: Database,
      options: OpenOptions | Record<string, never>,
      done: (error: Error | null, columns: Columns) => void,
    ): Columns | undefined
    db_close(database: Database, done: (error: Error | null) => void): void
    db_get_many_sync(
      database: Database,
      keys: readonly [Uint8Array],
      options: { column: Column },
    ): [Uint8Array | undefined]
    /**
     * Reads the values of several keys at once. Once the values read exceed 2 GiB, the remaining keys are skipped and
     * yield null.
     */
    db_get_many_sync(
      database: Database,
      keys: readonly Uint8Array[],
      options: { column: Column },
    ): (Uint8Array | undefined | null)[]
    /** Deletes [gte, lt) with one range tombstone, as a separate unsynced write. */
    db_clear(database: Database, options: { column: Column; gte: Uint8Array; lt: Uint8Array }): void
    /** Returns the sequence number of the last write. */
    db_get_latest_sequence(database: Database): number
    db_get_property(database: Database, name: string): string
    /** Creates a RocksDB iterator that starts at the first key, or at the last one with `reverse`. */
    iterator_init(database: Database, options: IteratorOptions): NativeIterator
    iterator_seek(iterator: NativeIterator, key: Uint8Array): void
    /** Returns up to `count` rows, as alternating keys and values. With `keyEncoding: 'utf8'`, the keys are strings. */
    iterator_nextv_sync(iterator: NativeIterator, count: number): { rows: Uint8Array[]; finished: boolean }
    iterator_close(iterator: NativeIterator): void
    batch_init(): NativeBatch
    batch_put(batch: NativeBatch, key: Uint8Array, value: Uint8Array, options: { column: Column }): void
    batch_del(batch: NativeBatch, key: Uint8Array, options: { column: Column }): void
    batch_clear(batch: NativeBatch): void
    /**
     * Appends the batch to the write-ahead log, waits for fdatasync if `sync` is set, and then makes the batch
     * readable.
     */
    batch_write(database: Database, batch: NativeBatch, options: { sync: boolean }): void
  }
  export default binding
}
