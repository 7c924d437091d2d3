import { parentPort, workerData } from 'node:worker_threads'
import { type BatchWriter, StorageWorker, type StorageWorkerData } from '../disk/storage-worker.ts'
import { LmdbBatchWriter, type LmdbWriterOptions } from './batch-writer.ts'
import { openEnvironment } from './environment.ts'

interface LmdbWorkerData extends StorageWorkerData, LmdbWriterOptions {
  mapBytes: number
}

/**
 * Creates the batch writer of the LMDB worker thread. It opens the same path as the main thread, so both share one LMDB
 * environment.
 */
function createBatchWriter(data: LmdbWorkerData): BatchWriter {
  return new LmdbBatchWriter(data, openEnvironment(data.path, data))
}

if (parentPort !== null) new StorageWorker(parentPort, createBatchWriter(workerData), workerData)
