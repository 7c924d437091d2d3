// @ts-check
import { parentPort, workerData } from 'node:worker_threads'
import binding from 'rocksdb/binding.js'
import { StorageWorker } from '../disk/storage-worker.js'
import { RocksBatchWriter } from './batch-writer.js'
import { OWN_FAMILY } from './layout.js'

/** @typedef {import('../disk/storage-worker.js').Setup & { handle: bigint, state: Int32Array, families: string[] }} Setup */

/**
 * Creates the batch writer of the RocksDB storage worker, which shares the main thread's database through its handle.
 * @param {Setup} setup
 */
function createBatchWriter({ handle, state, families }) {
  const database = binding.db_init(handle)
  const columns = /** @type {import('rocksdb/binding.js').Columns} */ (binding.db_open(database, {}, () => {}))
  /** @param {string} name */
  const column = (name) => /** @type {import('rocksdb/binding.js').Column} */ (columns[name])
  return new RocksBatchWriter(database, { own: column(OWN_FAMILY), families: families.map(column) }, state)
}

if (parentPort !== null) new StorageWorker(parentPort, createBatchWriter(workerData), workerData)
