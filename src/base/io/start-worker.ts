import { Worker } from 'node:worker_threads'

/** Starts a worker thread. Write `program` as `new URL('./NAME.ts', import.meta.url)`, which the build rewrites. */
export function startWorker(program: URL, name: string, workerData: object): Worker {
  // A worker thread inherits the flags of the process, and cannot run a file if they include `--input-type` (used with
  // `node -e`). In that case, start the thread without flags.
  const flags = process.execArgv.some((flag) => flag.startsWith('--input-type')) ? { execArgv: [] } : {}
  return new Worker(program, { name, workerData, ...flags })
}
