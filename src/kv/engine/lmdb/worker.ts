import { parentPort, workerData } from 'node:worker_threads'
import { type BatchWriter, StorageWorker, type StorageWorkerData } from '../disk/storage-worker.ts'
import { LmdbBatchWriter } from './batch-writer.ts'
import { openEnvironment } from './environment.ts'

interface LmdbWorkerData extends StorageWorkerData {
  path: string
  mapBytes: number
}

/** Creates the batch writer of the LMDB storage worker. Opening the same path shares the main thread's environment. */
function createBatchWriter({ path, mapBytes, families }: LmdbWorkerData): BatchWriter {
  return new LmdbBatchWriter(path, openEnvironment(path, { mapBytes, families }))
}

if (parentPort !== null) new StorageWorker(parentPort, createBatchWriter(workerData), workerData)
