// @ts-check
import { parentPort, workerData } from 'node:worker_threads'
import { StorageWorker } from '../disk/storage-worker.js'
import { LmdbBatchWriter } from './batch-writer.js'
import { openEnvironment } from './environment.js'

/** @typedef {import('../disk/storage-worker.js').Setup & { path: string, mapBytes: number, families: string[] }} Setup */

/**
 * Creates the batch writer of the LMDB storage worker. Opening the same path shares the main thread's environment.
 * @param {Setup} setup
 */
function createBatchWriter({ path, mapBytes, families }) {
  return new LmdbBatchWriter(path, openEnvironment(path, { mapBytes, families }))
}

if (parentPort !== null) new StorageWorker(parentPort, createBatchWriter(workerData), workerData)
