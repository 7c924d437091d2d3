import type { Worker } from 'node:worker_threads'
import { Fifo } from '../../../base/collections/fifo.ts'
import { startWorker } from '../../../base/io/start-worker.ts'
import type { Family, Scan } from '../engine.ts'

/**
 * Maximum number of key range scans that wait for the thread that preloads RocksDB's block cache. Further scans run
 * without preloading.
 */
const WAITING_MAX = 4_096

/**
 * Warms RocksDB's block cache on a worker thread, so that the event loop does not block on disk reads. The thread
 * starts with the first scan. If the thread fails, reads continue without prefetching.
 *
 * Without prefetching, sessions that resumed with 10 GB of queued messages blocked the event loop two thirds of the
 * time (benchmark: `long`).
 */
export class Prefetcher {
  readonly #handle: bigint
  readonly #waiting = new Fifo<() => void>()
  #worker: Worker | null = null
  #exited: Promise<void> = Promise.resolve()
  #ended = false

  /** @param handle the native handle through which the prefetch thread attaches to the open RocksDB database */
  constructor(handle: bigint) {
    this.#handle = handle
  }

  /**
   * Preloads the keys that a scan will read into RocksDB's block cache. The promise never rejects. Returns null if the
   * prefetcher has stopped or too many scans are waiting.
   */
  prefetch(family: Family, scan: Scan): Promise<void> | null {
    if (this.#ended || this.#waiting.length >= WAITING_MAX) return null
    this.#worker ??= this.#start()
    // Copy the start and end keys. `postMessage` would otherwise clone the whole buffer of which each key is a small
    // view.
    this.#worker.postMessage({ family, ...scan, start: new Uint8Array(scan.start), end: new Uint8Array(scan.end) })
    return new Promise((resolve) => this.#waiting.push(resolve))
  }

  /** Stops the prefetch thread. Resolves when the thread no longer uses the database. */
  close(): Promise<void> {
    this.#ended = true
    this.#worker?.postMessage(null)
    return this.#exited
  }

  #start(): Worker {
    const worker = startWorker(new URL('./prefetch-worker.ts', import.meta.url), 'prefetch', { handle: this.#handle })
    worker.on('message', () => this.#waiting.shift()!())
    worker.on('error', (error: Error) =>
      process.emitWarning(
        `Storage prefetch thread failed, so session queues are read from disk without prefetching: ${error.message}`,
      ),
    )
    this.#exited = new Promise((resolve) => {
      worker.on('exit', () => {
        this.#ended = true
        while (this.#waiting.length > 0) this.#waiting.shift()!()
        resolve()
      })
    })
    return worker
  }
}
