import { type ChildProcess, fork } from 'node:child_process'
import type { Socket } from 'node:net'
import { Fifo } from '../../../base/collections/fifo.ts'
import { type Handle, peerOf } from '../../../base/io/node-internals/handles.ts'
import { pipelinedSender, type SendToChild } from '../../../base/io/node-internals/ipc.ts'
import type { Clock } from '../../../base/time/clock.ts'
import { type HandshakeFailure, type Outcome, plainAddress, postponementMs, TLS_MS_MAX } from '../handshake.ts'
import { LINGER_MS, SocketTransport } from '../socket-transport.ts'
import { Channel } from './channel.ts'
import {
  CHANNEL_FD,
  encodePort,
  machineMs,
  type Port,
  type TlsControlMessage,
  type TlsProcessCommand,
} from './messages.ts'
import { KIND } from './stream.ts'

const CHECK_MS = 5_000
/**
 * The number of unanswered pings after which the TLS child process counts as stuck. Pings are counted instead of timed,
 * because the node itself may have stalled.
 */
const MISSED_PINGS_MAX = 4
/** Number of consecutive periodic checks without any client after which a TLS child process is stopped. */
const IDLE_CHECKS_MAX = 12
const ID_MAX = 0xffff_ffff
/** Overrides the node's heap sizes. A TLS process creates little garbage, and should release closed sockets early. */
const HEAP_FLAGS = ['--max-semi-space-size=4', '--initial-heap-size=0']

/** A newly accepted client connection that is to be passed to a TLS child process. */
export interface Handover {
  port: Port
  handle: Handle
  /** The bytes that were already read from the handle, if any. */
  received: Buffer | null
  outcome: Outcome
  /** Called when the client's connection closes, even if its TLS handshake never finished. */
  released(): void
}

interface Pending extends Omit<Handover, 'handle'> {
  /** The handle of the client's socket. Null once it is being sent to the TLS child process. */
  handle: Handle | null
  acceptedAtMs: number
  /** The client's address, kept for the log in case the TLS child process never reports the result of the handshake. */
  address: string
}

/**
 * Controls one child process that terminates TLS for the node: starts it, passes client connections to it, monitors it
 * and stops it. The child's own code is in `main.ts`.
 */
export class TlsProcess {
  /** Resolves when the TLS child process has exited: with null after a requested stop, and otherwise with the error. */
  readonly ended: Promise<Error | null>
  /** Unreclaimable resident memory of the TLS child process in bytes, as of its last response to a ping. */
  residentBytes = 0
  readonly #clock: Clock
  readonly #child: ChildProcess
  readonly #pipe = new SocketTransport()
  readonly #channel: Channel
  /** The client connections whose TLS handshake has not finished yet, by id, oldest first. */
  readonly #pending = new Map<number, Pending>()
  /** The listener configurations that were last sent to the TLS child process. */
  readonly #ports = new Map<string, Port>()
  #lastId = 0
  /** The ids of the sockets that wait to be sent to the TLS child process, oldest first. Some may have timed out. */
  readonly #unsent = new Fifo<number>()
  readonly #send: SendToChild
  /** The handle that is being sent. */
  #sending: Handle | null = null
  #missedPings = 0
  #idleChecks = 0
  #state: 'serves' | 'retires' | 'gone' = 'serves'
  #cancelTimer = () => {}
  #resolve: (error: Error | null) => void = () => {}

  /**
   * Starts the TLS child process, or throws if the system cannot create a process. `program` is the path of its
   * compiled entry point, `main.ts`.
   */
  constructor(program: string, clock: Clock) {
    this.#clock = clock
    this.ended = new Promise((resolve) => {
      this.#resolve = resolve
    })
    const onControl = (id: number, note: unknown) => this.#onControlMessage(id, note as TlsControlMessage)
    this.#channel = new Channel({ pipe: this.#pipe, clock, defer: setImmediate, onControl })
    this.#child = fork(program, {
      execArgv: [...process.execArgv, ...HEAP_FLAGS],
      stdio: ['ignore', 'ignore', 'inherit', 'ipc', 'pipe'],
    })
    this.#child.on('error', (error) => this.#end(error))
    if (this.#child.pid === undefined) throw new Error('The operating system could not create a TLS offload process')
    this.#child.on('exit', (code, signal) =>
      this.#end(new Error(`The process exited with ${signal ?? `exit code ${code}`}`)),
    )
    this.#child.on('close', () => this.#sending?.close())
    this.#send = pipelinedSender(this.#child)
    this.#pipe.attach(this.#child.stdio[CHANNEL_FD] as Socket)
    this.#pipe.start()
    this.#scheduleCheck()
  }

  get pid(): number {
    return this.#child.pid!
  }

  /** Number of connections in this TLS child process, including unfinished handshakes. */
  get connections(): number {
    return this.#pending.size + this.#channel.streams
  }

  /** Whether the TLS child process accepts more connections. */
  get takes(): boolean {
    return this.#state === 'serves' && this.#lastId < ID_MAX
  }

  /** Transfers an accepted connection to the TLS child process. */
  take(handover: Handover): void {
    const id = ++this.#lastId
    this.#idleChecks = 0
    const address = plainAddress(peerOf(handover.handle).address)
    this.#pending.set(id, { address, acceptedAtMs: this.#clock.monotonic(), ...handover })
    this.#unsent.push(id)
    if (this.#sending === null) this.#sendNext()
  }

  /**
   * Shuts down the TLS child process gracefully. Unfinished handshakes are dropped, and the process is stopped once its
   * closing connections have sent their last bytes.
   */
  retire(): void {
    if (this.#state !== 'serves') return
    this.#state = 'retires'
    for (const id of this.#pending.keys()) this.#fail(id, 'handshakeAborted', null)
    this.#cancelTimer()
    this.#cancelTimer = this.#clock.after(LINGER_MS, () => this.#end(null))
    this.#endIfDone()
  }

  /**
   * Sends the next client socket to the TLS child process. The others stay here, where they can still be closed.
   * A failed send means that the child has died, which the 'exit' event reports.
   */
  #sendNext(): void {
    let id = this.#unsent.shift()
    while (id !== undefined && !this.#pending.has(id)) id = this.#unsent.shift()
    if (id === undefined) return
    const pending = this.#pending.get(id)!
    const { port, handle, acceptedAtMs } = pending
    const listener = port.options.name
    if (this.#ports.get(listener) !== port) {
      this.#ports.set(listener, port)
      this.#send({ type: 'port', port: encodePort(port) } satisfies TlsProcessCommand, undefined, () => {})
    }
    const acceptedAt = machineMs() - (this.#clock.monotonic() - acceptedAtMs)
    const received = pending.received?.toString('base64') ?? ''
    const order: TlsProcessCommand = { type: 'client', id, listener, acceptedAt, received }
    pending.handle = null
    this.#sending = handle
    this.#send(order, handle!, () => {
      handle!.close()
      this.#sending = null
      this.#sendNext()
    })
  }

  #onControlMessage(id: number, note: TlsControlMessage): void {
    this.#missedPings = 0
    if (note.type === 'pong') this.residentBytes = note.residentBytes
    else if (note.type === 'started') this.#pending.get(id)?.outcome.started?.()
    else if (note.type === 'failed') this.#fail(id, note.failure, note.reason, note.remoteAddress)
    else if (note.type === 'opened') this.#opened(id, note)
  }

  #opened(
    id: number,
    { remoteAddress, remotePort, ignoresForwardedFor, certificate }: Extract<TlsControlMessage, { type: 'opened' }>,
  ): void {
    const pending = this.#pending.get(id)
    if (pending === undefined) return this.#channel.put(id, KIND.RESET)
    this.#pending.delete(id)
    const { outcome, released, acceptedAtMs } = pending
    const stream = this.#channel.open(id, () => {
      released()
      this.#endIfDone()
    })
    outcome.opened(stream, { acceptedAtMs, remoteAddress, remotePort, ignoresForwardedFor, certificate })
  }

  #fail(id: number, failure: HandshakeFailure, reason: string | null, remoteAddress?: string): void {
    const pending = this.#pending.get(id)
    if (pending === undefined) return
    this.#pending.delete(id)
    pending.handle?.close()
    pending.released()
    pending.outcome.failed(failure, remoteAddress ?? pending.address, reason)
  }

  #scheduleCheck(): void {
    this.#cancelTimer = this.#clock.after(CHECK_MS, () => {
      if (++this.#missedPings > MISSED_PINGS_MAX)
        return this.#end(new Error('The TLS offload process does not respond to pings'))
      if (this.connections === 0 && ++this.#idleChecks > IDLE_CHECKS_MAX) return this.retire()
      this.#channel.note(0, { type: 'ping' } satisfies TlsControlMessage)
      this.#failOverdue()
      this.#scheduleCheck()
    })
  }

  /** Times out the sockets that never reached the TLS child process, once the child's latest deadline has passed. */
  #failOverdue(): void {
    const beforeMs = this.#clock.monotonic() - CHECK_MS
    for (const [id, { acceptedAtMs, port }] of this.#pending) {
      const { handshakeTimeoutMs } = port.context
      if (acceptedAtMs + handshakeTimeoutMs + postponementMs(Math.max(TLS_MS_MAX, handshakeTimeoutMs)) > beforeMs)
        return
      this.#fail(
        id,
        'handshakeTimeouts',
        'the TLS offload process did not accept the connection within the handshake timeout',
      )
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
    this.#channel.fail(error ?? new Error('The node is shutting down'))
    this.#resolve(error)
  }
}
