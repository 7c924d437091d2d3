import type { Socket } from 'node:net'
import { wrapCloseSteps } from '../../base/io/node-internals/sockets.ts'
import { FaultBoundary } from '../../base/net/fault-boundary.ts'
import type { Scheduler } from '../../base/scheduling/scheduler.ts'
import { CLOSED_DURING_TLS } from '../../rpc/tls/tls-failure.ts'
import type { Credentials } from './certificates.ts'
import type { ListenerOptions, StageContext, Transport } from './contract.ts'
import {
  fail,
  type Handshake,
  type Origin,
  type Outcome,
  postponementMs,
  recordFailure,
  TLS_MS_MAX,
} from './handshake.ts'
import { proxyStage } from './proxy-stage.ts'
import { SocketTransport } from './socket-transport.ts'
import { TlsStage } from './tls-stage.ts'
import { WsStage } from './ws-stage.ts'
import { WsTransport } from './ws-transport.ts'

/** This many times `handshakesMax` handshakes may outlast the ordinary timeout, which bounds the memory that they hold. */
const PROLONGED_FACTOR = 16
const nothing = () => {}

/** Turns an accepted socket into a transport by running the listener's PROXY, TLS and WebSocket stages. */
export class Stages {
  readonly #proxy: (handshake: Handshake) => void
  readonly #context: StageContext
  readonly #listener: string
  readonly #tls: TlsStage | null
  readonly #ws: WsStage | null
  readonly #handshakes = new Set<Handshake>()
  /** The handshakes that have outlasted the ordinary timeout. */
  readonly #prolonged = new Set<Handshake>()

  /** @param credentials null if the listener does not use TLS */
  constructor(options: ListenerOptions, context: StageContext, credentials: Credentials | null) {
    this.#proxy = proxyStage(options, (handshake) => this.#afterProxy(handshake))
    this.#context = context
    this.#listener = options.name
    this.#tls =
      credentials &&
      new TlsStage(options, context, credentials, (handshake, socket) => this.#afterTls(handshake, socket))
    this.#ws =
      options.type === 'ws' || options.type === 'wss'
        ? new WsStage(options, context.callerMemory, (handshake, ws, socket) => {
            paceClose(socket, context.scheduler)
            this.#complete(handshake, new WsTransport(ws, socket))
          })
        : null
  }

  /**
   * Starts the PROXY, TLS and WebSocket handshakes that the listener requires on a new socket. Reports the result by
   * calling exactly one method of `outcome`. The handshake timeout counts from when the socket was accepted.
   */
  begin(accepted: Origin & Pick<Handshake, 'socket' | 'transport'>, outcome: Outcome): void {
    const fields = { listener: this.#listener, address: accepted.remoteAddress }
    const boundary = new FaultBoundary(this.#context.logger, fields, () => fail(handshake, 'handshakeAborted', null))
    boundary.cover(accepted.socket)
    const handshake: Handshake = {
      outcome,
      boundary,
      ...accepted,
      secureSocket: null,
      failure: null,
      reason: null,
      stage: 'PROXY',
      proxyBytes: 0,
      hasStarted: false,
      done: false,
      tlsMs: 0,
      isOpenssl: false,
      cancelTimeout: nothing,
    }
    this.#setDeadline(handshake, this.#context.handshakeTimeoutMs)
    this.#handshakes.add(handshake)
    handshake.socket.once('close', () => {
      if (handshake.done) return
      this.#finish(handshake)
      recordFailure(handshake, 'handshakeAborted', describeClose(handshake))
      outcome.failed(handshake.failure!, handshake.remoteAddress, handshake.reason)
    })
    boundary.run(() => this.#proxy(handshake))
  }

  /** Uses new TLS credentials for all later handshakes. */
  use(credentials: Credentials): void {
    this.#tls?.use(credentials)
  }

  /** Closes all connections whose PROXY, TLS or WebSocket handshake is unfinished. */
  abort(): void {
    for (const handshake of this.#handshakes) fail(handshake, 'handshakeAborted', null)
  }

  #setDeadline(handshake: Handshake, allowedMs: number): void {
    const { clock } = this.#context
    const leftMs = Math.max(0, Math.ceil(handshake.acceptedAtMs + allowedMs - clock.monotonic()))
    handshake.cancelTimeout = clock.after(leftMs, () =>
      handshake.boundary.run(() => this.#onDeadline(handshake, allowedMs)),
    )
  }

  /** Gives a slow TLS client more time, and closes any other. A timely handshake thus needs only one timer. */
  #onDeadline(handshake: Handshake, allowedMs: number): void {
    const { handshakeTimeoutMs, handshakesMax } = this.#context
    const { stage, socket, tlsMs } = handshake
    // The server writes nothing before it has a complete ClientHello.
    const hasHello = stage === 'TLS' && socket.bytesWritten > 0
    const longerMs = hasHello ? TLS_MS_MAX : handshakeTimeoutMs + postponementMs(tlsMs)
    const reason = `the ${stage} handshake was not complete after ${allowedMs} ms`
    if (longerMs <= allowedMs) return fail(handshake, 'handshakeTimeouts', reason)
    if (!this.#prolonged.has(handshake) && this.#prolonged.size >= PROLONGED_FACTOR * handshakesMax) {
      const limit = `${this.#prolonged.size} others are slow too (${PROLONGED_FACTOR} times mqtt.limits.handshakesMax)`
      return fail(handshake, 'handshakeTimeouts', `${reason}, and ${limit}`)
    }
    this.#prolonged.add(handshake)
    this.#setDeadline(handshake, longerMs)
  }

  #afterProxy(handshake: Handshake): void {
    if (this.#tls !== null) this.#tls.start(handshake)
    else if (this.#ws !== null) this.#ws.start(handshake, handshake.socket)
    else this.#complete(handshake, handshake.transport!)
  }

  #afterTls(handshake: Handshake, socket: Socket): void {
    handshake.secureSocket = socket
    handshake.tlsMs = Math.round(this.#context.clock.monotonic() - handshake.acceptedAtMs)
    if (this.#ws !== null) return this.#ws.start(handshake, socket)
    paceClose(socket, this.#context.scheduler)
    const transport = new SocketTransport()
    transport.attach(socket)
    this.#complete(handshake, transport)
    transport.start()
  }

  #complete(handshake: Handshake, transport: Transport): void {
    transport.boundary = handshake.boundary
    handshake.outcome.opened(transport, handshake)
    // If that call throws, the handshake is still unfinished, so the socket's close reports its failure.
    this.#finish(handshake)
  }

  #finish(handshake: Handshake): void {
    handshake.done = true
    handshake.cancelTimeout()
    this.#handshakes.delete(handshake)
    this.#prolonged.delete(handshake)
  }
}

/**
 * Returns a log text for a client that closed its connection during a handshake. Null for a load balancer's health
 * check, which sends nothing beyond a PROXY header and a complete TLS handshake.
 */
function describeClose({ socket, secureSocket, proxyBytes, stage }: Handshake): string | null {
  if (socket.bytesRead <= proxyBytes || secureSocket?.bytesRead === 0) return null
  return stage === 'TLS' ? CLOSED_DURING_TLS : `the client closed the connection during the ${stage} handshake`
}

/**
 * Makes the closing of a TLS or WebSocket connection a departure of the scheduler if its peer has left. libuv reports up
 * to 49,000 sockets in one turn, and Node would close them all in that turn, in which the process renews no lease.
 */
export function paceClose(socket: Socket, scheduler: Scheduler): void {
  wrapCloseSteps(socket, ({ shutDown, destroy }) => ({
    shutDown: (done) => {
      if (!socket.readableEnded) return shutDown.call(socket, done)
      scheduler.depart(() => (socket.destroyed ? done() : shutDown.call(socket, done)))
    },
    destroy: (error: NodeJS.ErrnoException | null, done) => {
      // A socket that is still being read must be closed immediately, because Node cannot handle its input any more.
      if (!socket.readableEnded && error?.syscall !== 'read') return destroy.call(socket, error, done)
      scheduler.depart(() => destroy.call(socket, error, done))
    },
  }))
}
