import { once } from 'node:events'
import type { Worker } from 'node:worker_threads'
import { startWorker } from '../../../base/io/start-worker.ts'
import { FAMILIES } from '../engine.ts'
import type { GroupWriteResult, Opened, Reply } from './storage-worker.ts'
import type { WriteGroup } from './write-group.ts'

export interface WriterSetup {
  /** The URL of the built script that the storage thread runs. */
  worker: URL
  markerPath: string
  acceptLoss: boolean
  /** The `workerData` fields that only the RocksDB or only the LMDB storage thread needs. */
  data: object
  /** Receives what the storage thread reports besides its replies. */
  onNotice?(notice: unknown): void
}

/** Called once when the disk or the worker fails, even if no write is pending. */
export type OnFailure = (error: Error) => void

/**
 * The size of the memory shared with the storage thread. A larger group of write batches is copied with `postMessage`
 * instead.
 */
const SHARED_BUFFER_BYTES = 4 * 1024 * 1024

/**
 * Starts the storage worker thread and sends it groups of write batches to write.
 *
 * The groups are passed through shared memory. Buffers are never transferred, because once a thread has detached any
 * buffer, V8 checks for that on every typed array access, which slows byte loops by up to 50 %.
 */
export class WorkerWriter {
  readonly #worker: Worker
  readonly #sharedBuffer = new Uint8Array(new SharedArrayBuffer(SHARED_BUFFER_BYTES))
  #waiting: { resolve: (reply: Reply) => void; reject: (error: Error) => void } | null = null
  #failure: Error | null = null
  #closing = false
  readonly #onFailure: OnFailure

  private constructor(setup: WriterSetup, onFailure: OnFailure) {
    this.#onFailure = onFailure
    const { worker, data, markerPath, acceptLoss } = setup
    this.#worker = startWorker(worker, 'storage', {
      markerPath,
      acceptLoss,
      families: FAMILIES,
      sharedBuffer: this.#sharedBuffer,
      ...data,
    })
    this.#worker.on('message', (reply: Reply & { notices?: unknown[] }) => {
      for (const notice of reply.notices ?? []) setup.onNotice?.(notice)
      if (reply.type !== 'notices') this.#handleReply(reply)
    })
    this.#worker.on('error', (error: Error) => this.#fail(error))
    this.#worker.on('exit', () => this.#fail(new Error('the storage worker exited')))
  }

  /** Starts the storage thread. Rejects with the reason if the database cannot be used. */
  static async open(setup: WriterSetup, onFailure: OnFailure): Promise<{ writer: WorkerWriter; opened: Opened }> {
    const writer = new WorkerWriter(setup, onFailure)
    const opened = await writer.#reply('opened')
    return { writer, opened }
  }

  /**
   * Passes a copy of several write batches to the storage thread, which writes them to the database. Resolves once they
   * are readable. If any batch requests a sync, it also waits until they are durable. Rejects if the disk fails. Only
   * one call may be pending at a time.
   */
  writeGroup(group: WriteGroup, first: number): Promise<GroupWriteResult> {
    const { bytes, used, batches, sync } = group
    const written = this.#reply('written')
    if (this.#failure === null) {
      const inline = used > SHARED_BUFFER_BYTES ? bytes.slice(0, used) : null
      if (inline === null) this.#sharedBuffer.set(bytes.subarray(0, used))
      this.#worker.postMessage({ type: 'group', inline, bytes: used, first, count: batches.length, sync })
    }
    return written
  }

  async close(): Promise<void> {
    this.#closing = true
    if (this.#failure === null) {
      const closed = this.#reply('closed')
      const exited = once(this.#worker, 'exit')
      this.#worker.postMessage({ type: 'close' })
      await closed.catch(async (error: unknown) => {
        await this.#worker.terminate()
        throw error
      })
      await exited
    }
    await this.#worker.terminate()
  }

  async #reply<Type extends Reply['type']>(type: Type): Promise<Reply & { type: Type }> {
    const reply = await new Promise<Reply>((resolve, reject) => {
      if (this.#failure === null) this.#waiting = { resolve, reject }
      else reject(this.#failure)
    })
    if (reply.type !== type) throw new Error(`the storage worker replied "${reply.type}" instead of "${type}"`)
    return reply as Reply & { type: Type }
  }

  #handleReply(reply: Reply): void {
    const waiting = this.#waiting
    this.#waiting = null
    if (reply.type === 'failed') this.#fail(Object.assign(new Error(reply.message), { kind: reply.kind }), waiting)
    else waiting?.resolve(reply)
  }

  #fail(cause: Error, waiting = this.#waiting): void {
    this.#waiting = null
    const isFirst = this.#failure === null
    this.#failure ??= cause
    waiting?.reject(this.#failure)
    if (isFirst && !this.#closing) this.#onFailure(cause)
  }
}
