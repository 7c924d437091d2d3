import { Worker } from 'node:worker_threads'
import { Fifo } from '../../../base/fifo.ts'
import type { Family, Scan } from '../engine.ts'

/** Scans that wait: those beyond are not prefetched. */
const WAITING_MAX = 4_096

/**
 * A thread that waits for the disk in place of the event loop. It begins with the first scan.
 *
 * Without it, sessions that came back to 10 GB of queues blocked the loop for two thirds of its time (bench: `long`). It only warms
 * caches: where it fails, reads go on without it.
 */
export class Prefetcher {
  readonly #handle: bigint
  readonly #waiting = new Fifo<() => void>()
  #worker: Worker | null = null
  #exited: Promise<void> = Promise.resolve()
  #ended = false

  /** @param handle of the open database */
  constructor(handle: bigint) {
    this.#handle = handle
  }

  /** Never rejects. Null: it is not done. */
  prefetch(family: Family, scan: Scan): Promise<void> | null {
    if (this.#ended || this.#waiting.length >= WAITING_MAX) return null
    this.#worker ??= this.#start()
    // A view would take all of its memory along.
    this.#worker.postMessage({ ...scan, family, start: new Uint8Array(scan.start), end: new Uint8Array(scan.end) })
    return new Promise((resolve) => this.#waiting.push(resolve))
  }

  /** Resolves when the database is used no more. */
  close(): Promise<void> {
    this.#ended = true
    this.#worker?.postMessage(null)
    return this.#exited
  }

  #start(): Worker {
    const workerData = { handle: this.#handle }
    const worker = new Worker(new URL('./prefetch-worker.js', import.meta.url), { name: 'prefetch', workerData })
    worker.on('message', () => this.#waiting.shift()!())
    worker.on('error', (error) => process.emitWarning(`Queues are read without prefetching: ${error.message}`))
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
