/** Constants shared by the RocksDB engine and its storage worker, in addition to those in `disk/layout.ts`. */

/** The column family of the engine's internal keys. RocksDB requires one with this name. */
export const INTERNAL_FAMILY = 'default'
/**
 * The internal key under which a write batch with a large deleteRange is saved while it executes. After a crash, the
 * engine uses it to finish the batch.
 */
export const PENDING_KEY = Buffer.from('pending')

/**
 * The index of the seqlock counter in shared memory. The counter is odd while a write batch is applied in several
 * steps, and readers then wait.
 */
export const STATE_VERSION = 0
