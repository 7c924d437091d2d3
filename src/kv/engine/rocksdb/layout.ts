/** Constants shared by the RocksDB engine and its storage worker, in addition to those in `disk/layout.ts`. */
import { binaryFormat } from '../../../base/bytes/binary.ts'

/** The column family of the engine's internal keys. RocksDB requires one with this name. */
export const INTERNAL_FAMILY = 'default'
/**
 * A write batch that deletes a large key range is executed in several steps. The batch is saved under this key until it
 * is complete, so that the engine can finish it after a crash.
 */
export const PENDING_KEY = Buffer.from('pending')
/** The directory in the store for the scratch databases that damage makes necessary. */
export const MENDING_DIRECTORY = 'mending'

/**
 * The position in shared memory of a counter that keeps readers from seeing a half-applied write batch (a seqlock). The
 * counter is odd while a batch is being applied in several steps. Readers wait until it is even.
 */
export const STATE_VERSION = 0
/** The position in shared memory of the families that the storage worker is to flush: see `LogLimit`. */
export const STATE_FLUSHES = 1
export const STATE_BYTES = 2 * Int32Array.BYTES_PER_ELEMENT

/**
 * The binary format of the records in RocksDB's files. Its varints have up to 64 bits and lose precision above 2^53. That
 * is harmless: no database reaches such a sequence number, and other such fields are ignored.
 */
export const ROCKSDB_FORMAT = binaryFormat('a record of RocksDB', 'STORAGE_FAILED', 10, Number.POSITIVE_INFINITY)
/** A key in a table file or in the MANIFEST ends with its type u8 and its sequence number u56 LE. */
export const KEY_TRAILER_BYTES = 8
