import { assert } from '../../base/assert.ts'
import type { ServerHandle } from '../../base/io/node-internals/handles.ts'
import { ParallelAccept, type ParallelAcceptOptions } from './parallel-accept.ts'

/** One duplicate is sent to the workers and is never closed, so a pending send cannot fail. The other one resumes. */
const SPARES = 2

export interface ListeningSocketOptions extends ParallelAcceptOptions {
  /** Closes the original `handle`. */
  close(): void
}

/**
 * A listening TCP socket on which this process can stop accepting while its workers accept.
 *
 * libuv stops polling a listening handle only when it is closed, and Node.js can duplicate a descriptor only by receiving
 * it from another process. So pausing closes the handle, and resuming listens on a spare duplicate from a worker.
 */
export class ListeningSocket {
  readonly #options: ListeningSocketOptions
  readonly #spares: ServerHandle[] = []
  #active: { parallel: ParallelAccept; close(): void } | null
  #isClosed = false
  #stopped: Promise<void> = Promise.resolve()

  constructor(options: ListeningSocketOptions) {
    this.#options = options
    this.#active = { parallel: new ParallelAccept(options), close: options.close }
  }

  /** The handle to send to another process. */
  get handle(): ServerHandle {
    return this.#spares[0] ?? this.#options.handle
  }

  /** False until {@link addSpare} has supplied enough duplicates. */
  get canPause(): boolean {
    return this.#spares.length === SPARES
  }

  addSpare(handle: ServerHandle): void {
    if (this.#isClosed || this.canPause) handle.close()
    else this.#spares.push(handle)
  }

  /** Called for each connection that this process accepts. */
  accepted(): void {
    this.#active?.parallel.accepted()
  }

  /** Stops accepting in this process. The port stays open, and connections queue in the kernel's backlog. */
  pause(): void {
    assert(this.canPause, 'A listening socket pauses only if it can resume')
    this.#stop()
  }

  resume(): void {
    if (this.#isClosed || this.#active !== null) return
    const handle = this.#spares.pop()!
    this.#active = { parallel: new ParallelAccept({ ...this.#options, handle }), close: () => handle.close() }
    this.#options.listen(handle, this.#options.backlog)
  }

  /** Stops accepting immediately. Resolves when this process no longer holds the port. */
  close(): Promise<void> {
    this.#isClosed = true
    this.#stop()
    for (const spare of this.#spares.splice(0)) spare.close()
    return this.#stopped
  }

  #stop(): void {
    if (this.#active === null) return
    this.#active.close()
    this.#stopped = this.#active.parallel.close()
    this.#active = null
  }
}
