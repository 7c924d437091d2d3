import { once } from 'node:events'
import type { Worker } from 'node:worker_threads'
import { startWorker } from '../../base/io/start-worker.ts'
import type { HashJob } from './derive.ts'

/** An idle hashing thread is terminated after this time, to free its memory. */
const IDLE_MS = 10_000

/** The idle worker threads, each with the timer that will terminate it. */
const idle = new Map<Worker, NodeJS.Timeout>()

/**
 * Computes a hash on a worker thread, so that it blocks neither the event loop nor libuv's pool, which the store needs.
 * Each concurrent call gets its own thread, so the caller must limit them (see `WorkPool`).
 */
export async function hashOnThread(job: HashJob): Promise<Uint8Array> {
  const worker = takeIdle() ?? startWorker(new URL('./worker.ts', import.meta.url), 'password-hash', {})
  worker.ref()
  worker.postMessage(job)
  // If the worker thread fails, this `await` throws. The thread has then ended, so it is not returned to the idle pool.
  const [hash] = await once(worker, 'message')
  worker.unref()
  const end = (): void => {
    idle.delete(worker)
    void worker.terminate()
  }
  idle.set(worker, setTimeout(end, IDLE_MS).unref())
  return hash
}

/** Takes the most recently used idle thread, so that surplus threads stay idle and time out. */
function takeIdle(): Worker | undefined {
  const worker = [...idle.keys()].at(-1)
  if (worker === undefined) return undefined
  clearTimeout(idle.get(worker))
  idle.delete(worker)
  return worker
}
