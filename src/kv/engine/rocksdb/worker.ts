import { parentPort, workerData } from 'node:worker_threads'
import binding, { type Columns } from 'rocksdb/binding.js'
import { type BatchWriter, StorageWorker, type StorageWorkerData } from '../disk/storage-worker.ts'
import { RocksBatchWriter } from './batch-writer.ts'
import { INTERNAL_FAMILY } from './layout.ts'

interface RocksWorkerData extends StorageWorkerData {
  handle: bigint
  state: Int32Array
}

/** Creates the batch writer of the RocksDB storage worker, which shares the main thread's database through its handle. */
function createBatchWriter({ handle, state, families }: RocksWorkerData): BatchWriter {
  const database = binding.db_init(handle)
  const columns = binding.db_open(database, {}, () => {}) as Columns
  const column = (name: string) => columns[name]!
  return new RocksBatchWriter(database, { internal: column(INTERNAL_FAMILY), families: families.map(column) }, state)
}

if (parentPort !== null) new StorageWorker(parentPort, createBatchWriter(workerData), workerData)
