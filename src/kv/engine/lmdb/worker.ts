import { parentPort, workerData } from 'node:worker_threads'
import { type Reply, StorageWorker } from '../disk/storage-worker.ts'
import { LmdbBatchWriter } from './batch-writer.ts'
import { StoreFile } from './store-file.ts'

if (parentPort !== null) {
  const port = parentPort
  const store = new StoreFile(workerData, (notice) => port.postMessage({ type: 'notice', notice } satisfies Reply))
  new StorageWorker(port, new LmdbBatchWriter(store, workerData), workerData)
}
