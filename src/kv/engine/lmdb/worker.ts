import { parentPort, workerData } from 'node:worker_threads'
import { type Reply, StorageWorker } from '../disk/storage-worker.ts'
import { LmdbBatchWriter } from './batch-writer.ts'
import { type Notice, StoreFile } from './store-file.ts'

if (parentPort !== null) {
  const port = parentPort
  // A commit travels with the reply that follows it, which saves waking the engine's thread twice.
  const notices: Notice[] = []
  const postMessage = (reply: Reply) => port.postMessage({ ...reply, notices: notices.splice(0) })
  const flush = () => notices.length > 0 && postMessage({ type: 'notices' })
  const store = new StoreFile(workerData, (notice) => {
    notices.push(notice)
    if ('damage' in notice) flush()
    else queueMicrotask(flush)
  })
  const replies = { postMessage, on: port.on.bind(port), close: () => port.close() }
  new StorageWorker(replies, new LmdbBatchWriter(store, workerData), workerData)
}
