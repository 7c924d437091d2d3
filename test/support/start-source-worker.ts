import { Worker } from 'node:worker_threads'

/**
 * Takes the place of src/base/io/start-worker.ts in tests, which run the TypeScript sources. The built file does not exist
 * there. A bundle loads faster than the sources, so the thread first bundles the worker's source.
 */
export function startWorker(program: URL, name: string, workerData: object): Worker {
  return new Worker(new URL('./bundle-worker.js', import.meta.url), { name, workerData, argv: [program.href] })
}
