import { type ChildProcess, fork, type SendHandle } from 'node:child_process'
import type { Socket } from 'node:net'
import type { Clock } from '../../../base/clock.ts'
import { type HandshakeFailure, type Outcome, plainAddress } from '../handshake.ts'
import { type Handle, peerOf } from '../node-internals.ts'
import { LINGER_MS, SocketTransport } from '../socket-transport.ts'
import { Channel } from './channel.ts'
import { CHANNEL_FD, encodePort, machineMs, type Note, type Order, type Port } from './messages.ts'
import { KIND } from './stream.ts'

const LOOK_MS = 5_000
/** Looks without an answer until it counts as stuck. They are counted, not timed: it may be the node that stood still. */
const SILENT_LOOKS_MAX = 4
/** Looks without a client until it ends. */
const IDLE_LOOKS_MAX = 12
const ID_MAX = 0xffff_ffff

/** An accepted connection that nobody has read yet. */
export interface Handover {
  port: Port
  handle: Handle
  outcome: Outcome
  /** Called once the connection is closed, however far it came. */
  released(): void
}

interface Pending extends Omit<Handover, 'handle'> {
  /** Null: it has left, and is closed here. */
  handle: Handle | null
  acceptedAtMs: number
  /** The peer's address, for the log if the process never reports on this connection. */
  address: string
}

/** The node's hold on one TLS process (`main.ts`), from its start to its end. */
export class TlsProcess {
  /** Resolves when it is gone: with null where it was asked to. */
  readonly ended: Promise<Error | null>
  /** As of the last look. */
  residentBytes = 0
  readonly #clock: Clock
  readonly #child: ChildProcess
  readonly #pipe = new SocketTransport()
  readonly #channel: Channel
  /** By id, oldest first: those whose handshake is not over. */
  readonly #pending = new Map<number, Pending>()
  /** As it was told them. */
  readonly #ports = new Map<string, Port>()
  #lastId = 0
  /** Up to here, connections have left or failed. */
  #sentId = 0
  #sends = false
  #silentLooks = 0
  #idleLooks = 0
  #state: 'serves' | 'retires' | 'gone' = 'serves'
  #cancelTimer = () => {}
  #resolve: (error: Error | null) => void = () => {}

  /** Throws where the system has no room for another process. @param program path of the built `main.ts` */
  constructor(program: string, clock: Clock) {
    this.#clock = clock
    this.ended = new Promise((resolve) => {
      this.#resolve = resolve
    })
    const noted = (id: number, note: unknown) => this.#noted(id, note as Note)
    this.#channel = new Channel({ pipe: this.#pipe, clock, defer: setImmediate, noted })
    this.#child = fork(program, { stdio: ['ignore', 'ignore', 'inherit', 'ipc', 'pipe'] })
    this.#child.on('error', (error) => this.#end(error))
    if (this.#child.pid === undefined) throw new Error('The system has no room for another process')
    this.#child.on('exit', (code, signal) => this.#end(new Error(`It ended with ${signal ?? `exit code ${code}`}`)))
    this.#pipe.attach(this.#child.stdio[CHANNEL_FD] as Socket)
    this.#pipe.start()
    this.#lookLater()
  }

  get pid(): number {
    return this.#child.pid!
  }

  /** Handshakes included. */
  get connections(): number {
    return this.#pending.size + this.#channel.streams
  }

  /** False: it is to get no more. */
  get takes(): boolean {
    return this.#state === 'serves' && this.#lastId < ID_MAX
  }

  /** The connection is the process's from now on. */
  take({ port, handle, outcome, released }: Handover): void {
    const id = ++this.#lastId
    this.#idleLooks = 0
    const address = plainAddress(peerOf(handle).address)
    this.#pending.set(id, { port, handle, outcome, released, address, acceptedAtMs: this.#clock.monotonic() })
    if (!this.#sends) this.#sendNext()
  }

  /** Drops unfinished handshakes, and ends it once the connections that were ended have got their last bytes. */
  retire(): void {
    if (this.#state !== 'serves') return
    this.#state = 'retires'
    for (const id of this.#pending.keys()) this.#fail(id, 'handshakeAborted', null)
    this.#cancelTimer()
    this.#cancelTimer = this.#clock.after(LINGER_MS, () => this.#end(null))
    this.#endIfDone()
  }

  /**
   * One at a time: Node goes through all that wait in its own queue for each one that leaves. Where an order fails the process is
   * gone, which is told by itself.
   */
  #sendNext(): void {
    let pending: Pending | undefined
    while (pending === undefined && this.#sentId < this.#lastId) pending = this.#pending.get(++this.#sentId)
    this.#sends = pending !== undefined
    if (pending === undefined) return
    const { port, handle, acceptedAtMs } = pending
    const listener = port.options.name
    if (this.#ports.get(listener) !== port) {
      this.#ports.set(listener, port)
      this.#child.send({ type: 'port', port: encodePort(port) } satisfies Order, () => {})
    }
    const acceptedAt = machineMs() - (this.#clock.monotonic() - acceptedAtMs)
    const order: Order = { type: 'client', id: this.#sentId, listener, acceptedAt }
    this.#child.send(order, handle as unknown as SendHandle, () => {
      letGo(pending)
      this.#sendNext()
    })
  }

  #noted(id: number, note: Note): void {
    this.#silentLooks = 0
    if (note.type === 'pong') this.residentBytes = note.residentBytes
    else if (note.type === 'failed') this.#fail(id, note.failure, note.reason, note.remoteAddress)
    else if (note.type === 'opened') this.#opened(id, note)
  }

  #opened(id: number, { remoteAddress, remotePort, certificate }: Extract<Note, { type: 'opened' }>): void {
    const pending = this.#pending.get(id)
    if (pending === undefined) return this.#channel.put(id, KIND.RESET)
    this.#pending.delete(id)
    const { outcome, released, acceptedAtMs } = pending
    const stream = this.#channel.open(id, () => {
      released()
      this.#endIfDone()
    })
    outcome.opened(stream, { acceptedAtMs, remoteAddress, remotePort, certificate })
  }

  #fail(id: number, failure: HandshakeFailure, reason: string | null, remoteAddress?: string): void {
    const pending = this.#pending.get(id)
    if (pending === undefined) return
    this.#pending.delete(id)
    letGo(pending)
    pending.released()
    pending.outcome.failed(failure, remoteAddress ?? pending.address, reason)
  }

  #lookLater(): void {
    this.#cancelTimer = this.#clock.after(LOOK_MS, () => {
      if (++this.#silentLooks > SILENT_LOOKS_MAX) return this.#end(new Error('It does not answer'))
      if (this.connections === 0 && ++this.#idleLooks > IDLE_LOOKS_MAX) return this.retire()
      this.#channel.note(0, { type: 'ping' } satisfies Note)
      this.#failOverdue()
      this.#lookLater()
    })
  }

  /** The process has the time in its own eye: these are sockets that never reached it. */
  #failOverdue(): void {
    const beforeMs = this.#clock.monotonic() - LOOK_MS
    for (const [id, { acceptedAtMs, port }] of this.#pending) {
      if (acceptedAtMs + port.limits.handshakeTimeoutMs > beforeMs) return
      this.#fail(id, 'handshakeTimeouts', 'the TLS process did not take the connection in time')
    }
  }

  #endIfDone(): void {
    if (this.#state === 'retires' && this.connections === 0) this.#end(null)
  }

  #end(error: Error | null): void {
    if (this.#state === 'gone') return
    this.#state = 'gone'
    this.#cancelTimer()
    if (this.#child.pid === undefined) return
    this.#child.kill('SIGKILL')
    this.#pipe.destroy()
    for (const id of this.#pending.keys()) this.#fail(id, 'handshakeAborted', error && 'the TLS process failed')
    this.#channel.fail(error ?? new Error('The node stops'))
    this.#resolve(error)
  }
}

function letGo(pending: Pending): void {
  pending.handle?.close()
  pending.handle = null
}
