import { Worker } from 'node:worker_threads'

/**
 * Starts a worker thread from the URL of its built JavaScript file.
 *
 * That file does not exist when the test runner executes the TypeScript sources directly, and a thread on Node 20 cannot
 * load TypeScript. The thread then starts from a script that bundles the worker's source first.
 */
export function startWorker(program: URL, name: string, workerData: object): Worker {
  // A worker thread inherits the flags of the process, and cannot run a file if they include `--input-type` (used with
  // `node -e`). In that case, start the thread without flags.
  const flags = process.execArgv.some((flag) => flag.startsWith('--input-type')) ? { execArgv: [] } : {}
  if (!import.meta.url.endsWith('.ts')) return new Worker(program, { name, workerData, ...flags })
  const bundler = new URL('../../../../test/bundle-worker.js', import.meta.url)
  return new Worker(bundler, { name, workerData, argv: [program.href] })
}
