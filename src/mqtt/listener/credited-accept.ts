import type { ServerHandle } from '../../base/io/node-internals/handles.ts'
import type { Clock } from '../../base/time/clock.ts'
import { BACKLOG_MAX, DUPLICATES } from './parallel-accept.ts'

/** A worker is behind if each of its handles has had a connection in every turn for this long. */
const BEHIND_MS = 50

/** What a worker has done with one listener's connections since its last update. */
export interface AcceptUpdate {
  listener: string
  /** Connections that it has accepted itself. Each used one credit. */
  accepted: number
  /** Credit that it returns, because the main process has recalled it. */
  unused: number
  /** Connections that have closed, whichever process accepted them. */
  released: number
  /** Whether it needs a further handle of the listening socket. */
  wantsHandle: boolean
}

export interface CreditedAcceptOptions {
  name: string
  backlog: number
  clock: Clock
  /** Accepts connections on a handle, and calls {@link CreditedAccept.accepted} for each. */
  listen(handle: ServerHandle, backlog: number): void
  /** Called when the main process should get an update soon. */
  notify(): void
}

/**
 * A worker's side of a listening socket. It accepts as many connections as the main process has given it credit for, and
 * closes its handles when the credit is used up. `runtime/workers/accept-credit.ts` describes the protocol.
 *
 * libuv accepts one connection per handle and event loop turn, so a worker that is behind requests further handles.
 */
export class CreditedAccept {
  readonly #options: CreditedAcceptOptions
  readonly #handles: ServerHandle[] = []
  #credit = 0
  #accepted = 0
  #unused = 0
  #released = 0
  #acceptedInTurn = 0
  /** The first of the consecutive turns with a connection, or null if the last turn had none. */
  #busySinceMs: number | null = null
  #isBehind = false
  #isClosed = false
  readonly #onTurn = this.#endTurn.bind(this)

  constructor(options: CreditedAcceptOptions) {
    this.#options = options
  }

  /** Adds credit, and a handle of the listening socket if the worker has requested one. */
  grant(credit: number, handle?: ServerHandle): void {
    this.#credit += credit
    if (handle !== undefined) this.#use(handle)
    if (this.#isClosed) this.recall()
    else if (this.#credit > 0 && this.#handles.length === 0) this.#options.notify()
  }

  /** Stops accepting, and returns the remaining credit. */
  recall(): void {
    this.#unused += this.#credit
    this.#credit = 0
    this.#closeHandles(0)
    this.#options.notify()
  }

  accepted(): void {
    this.#accepted++
    this.#acceptedInTurn++
    if (--this.#credit === 0) this.#closeHandles(0)
    // New credit is requested when half is used, so that it normally arrives in time.
    if (this.#accepted >= this.#credit) this.#options.notify()
    if (this.#busySinceMs !== null) return
    this.#busySinceMs = this.#options.clock.monotonic()
    setImmediate(this.#onTurn)
  }

  /** Counts a closed connection. While the worker has credit, that is reported with the next update or poll. */
  released(): void {
    this.#released++
    if (this.#credit === 0) this.#options.notify()
  }

  /** Returns what has changed since the last call, or null if nothing has. */
  takeUpdate(): AcceptUpdate | null {
    const wantsHandle = this.#wantsHandle
    const [accepted, unused, released] = [this.#accepted, this.#unused, this.#released]
    if (accepted + unused + released === 0 && !(wantsHandle && this.#credit > 0)) return null
    this.#accepted = this.#unused = this.#released = 0
    return { listener: this.#options.name, accepted, unused, released, wantsHandle }
  }

  close(): void {
    this.#isClosed = true
    this.recall()
  }

  get #wantsHandle(): boolean {
    return this.#handles.length === 0 || (this.#isBehind && this.#handles.length <= DUPLICATES)
  }

  #use(handle: ServerHandle): void {
    if (this.#isClosed || this.#credit === 0 || !this.#wantsHandle) return handle.close()
    const { backlog, listen } = this.#options
    this.#handles.push(handle)
    listen(handle, this.#isBehind ? Math.min(BACKLOG_MAX, backlog) : backlog)
  }

  #endTurn(): void {
    const { clock, notify } = this.#options
    const accepted = this.#acceptedInTurn
    const handles = this.#handles.length
    const nowMs = clock.monotonic()
    this.#acceptedInTurn = 0
    this.#isBehind &&= accepted >= handles && accepted > 0
    // An unneeded handle costs a failed system call in every turn with a new connection.
    if (2 * accepted < handles) this.#closeHandles(Math.max(1, handles - 1))
    if (accepted === 0) return void (this.#busySinceMs = null)
    setImmediate(this.#onTurn)
    if (accepted < handles) this.#busySinceMs = nowMs
    if (nowMs - this.#busySinceMs! < BEHIND_MS) return
    this.#busySinceMs = nowMs
    this.#isBehind = true
    if (this.#wantsHandle) notify()
  }

  #closeHandles(keep: number): void {
    for (const handle of this.#handles.splice(keep)) handle.close()
  }
}
