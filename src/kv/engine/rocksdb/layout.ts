/** Constants shared by the RocksDB engine and its storage worker, in addition to those in `disk/layout.ts`. */

/** The column family of the engine's internal keys. RocksDB requires one with this name. */
export const INTERNAL_FAMILY = 'default'
/**
 * The internal key that stores a write batch with a large deleteRange until it is fully executed, so that a restart can
 * complete it.
 */
export const PENDING_KEY = Buffer.from('pending')

/**
 * The index of the seqlock counter in shared memory. The counter is odd while a write batch is applied in several
 * steps, and readers then wait.
 */
export const STATE_VERSION = 0
