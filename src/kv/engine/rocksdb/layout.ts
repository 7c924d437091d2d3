/** Constants shared by the RocksDB engine and its storage worker, in addition to those in `disk/layout.ts`. */

/** The column family of the engine's internal keys. RocksDB requires one with this name. */
export const OWN_FAMILY = 'default'
/** The key that holds a batch with a large deleteRange until it is fully executed. */
export const PENDING_KEY = Buffer.from('pending')

/**
 * The index of a counter in shared memory. It is odd while a batch is written in several steps, and readers then wait.
 */
export const STATE_VERSION = 0
