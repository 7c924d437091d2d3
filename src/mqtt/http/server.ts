/**
 * Serves the listeners of type `http` and `https`: see docs/applications/http-devices.md. They accept connections like any other
 * listener, so limits, PROXY protocol, TLS and workers are the same. The server of `node:http` only parses.
 *
 *     transport -> HttpConnection -> DeviceHandler -> ConnectionLogin -+- POST -> DevicePublisher -> publish stage
 *                                                                      +- GET --> readRetained ----> retain
 *
 * A connection has no session, so it takes over no MQTT client, and has no will or presence.
 */

import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { Duplex } from 'node:stream'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { PIPELINE_OPTIONS } from '../../base/net/http-pipelining.ts'
import { wallClock } from '../../base/time/clock.ts'
import { CallerMemory } from '../../rpc/access/caller-memory.ts'
import { FairPool } from '../../rpc/access/fair-pool.ts'
import type { Ticket } from '../admission/index.ts'
import type { Dependencies } from '../dependencies.ts'
import type { ConnectionInfo, ListenerOptions, Transport } from '../listener/index.ts'
import { TrustedProxies } from '../listener/trusted-proxies.ts'
import { pagePolicyOf } from '../listener/web-pages.ts'
import type { Refusal } from '../session/effects.ts'
import { HttpConnection, type RequestHandler } from './connection.ts'
import { Downloads } from './downloads.ts'
import { Exchange } from './exchange.ts'
import { DeviceHandler, type HandlerDependencies, type Peer } from './handler.ts'
import { ConnectionLogin, type LoginDependencies } from './login.ts'
import { RequestRefused } from './responses.ts'

/** Maximum size of the URL and the headers together. It fits a large JWT. */
const HEADER_BYTES_MAX = 16 * 1024
/** Maximum payload bytes of all pending publishes of a process. Downloads get as much again. */
const PAYLOAD_BYTES_MAX = 128 * 1024 * 1024

type ParseError = NodeJS.ErrnoException & { reason?: string }

interface HttpListener extends Pick<Peer, 'pages' | 'publishByGet' | 'proxies'> {
  /** The number of responses by status. */
  readonly responses: Map<number, number>
}

export class HttpDeviceServer implements MetricSource {
  readonly #deps: HandlerDependencies & LoginDependencies
  readonly #handler: DeviceHandler
  readonly #parser: Server
  readonly #listeners = new Map<string, HttpListener>()
  readonly #connections = new Map<Duplex, HttpConnection>()
  readonly #payloads: FairPool
  readonly #memory: CallerMemory

  /**
   * @param heldBytesMax the process's budget for the buffers of clients, from which that for payloads is derived
   * @param unavailability returns why this process takes no requests, or null if it does
   */
  constructor(
    listeners: readonly ListenerOptions[],
    deps: HandlerDependencies & LoginDependencies & Dependencies<'callerMemory'>,
    heldBytesMax: number,
    unavailability: () => Refusal | null,
  ) {
    this.#deps = deps
    const capacity = Math.min(PAYLOAD_BYTES_MAX, Math.max(heldBytesMax / 2, 4 * deps.limits.packetBytesMax))
    this.#memory = deps.callerMemory ?? new CallerMemory()
    this.#payloads = new FairPool({ capacity, reserve: 0, refusal: 'Too many HTTP payloads are pending on this node' })
    this.#handler = new DeviceHandler(deps, new Downloads(capacity, deps.clock, this.#memory), unavailability)
    for (const listener of listeners) {
      const { name, publishByGet = false, trustedProxies = [] } = listener
      const proxies = new TrustedProxies(name, trustedProxies)
      this.#listeners.set(name, {
        pages: pagePolicyOf(listener),
        publishByGet,
        proxies,
        responses: new Map([[200, 0]]),
      })
    }
    // A device that writes its request by hand often omits the Host header, which has no use here.
    this.#parser = createServer({
      maxHeaderSize: HEADER_BYTES_MAX,
      requireHostHeader: false,
      ...PIPELINE_OPTIONS,
    })
    this.#parser.on('request', (request, response) => this.#serve(request, response, false))
    this.#parser.on('checkContinue', (request, response) => this.#serve(request, response, true))
    // Node.js would answer an unknown expectation itself, outside the connection's limits. RFC 9110 allows ignoring it.
    this.#parser.on('checkExpectation', (request, response) => this.#serve(request, response, false))
    this.#parser.on('clientError', (error, stream) => this.#connections.get(stream)?.refuse(refusalOfInput(error)))
  }

  accept(transport: Transport, socket: ConnectionInfo, ticket: Ticket | null): void {
    const { responses, ...options } = this.#listeners.get(socket.listener)!
    const login = new ConnectionLogin(this.#deps, ticket)
    const peer = { socket, login, ...options }
    const handler: RequestHandler = {
      get hasLoggedIn() {
        return login.hasLoggedIn
      },
      respond: (exchange) => this.#handler.respond(exchange, peer),
      refused: (refusal, exchange) => this.#handler.report(refusal, exchange, peer),
      responded: (status) => void responses.set(status, (responses.get(status) ?? 0) + 1),
      closed: () => {
        login.endArrival()
        this.#connections.delete(connection.stream)
      },
    }
    // The request takes the same link as the handshake, however slow that was.
    const connectTimeoutMs = this.#deps.limits.connectTimeoutMs + (socket.handshakeMs ?? 0)
    const timing = { clock: wallClock(this.#deps.clock), log: this.#deps.log, connectTimeoutMs }
    const connection = new HttpConnection(transport, handler, timing, (stream) =>
      this.#parser.emit('connection', stream),
    )
    connection.meterInput(this.#memory.unauthenticated(socket.remoteAddress, connection.stream))
    this.#connections.set(connection.stream, connection)
  }

  /** Closes all connections. The requests that have begun are answered, unless `overdue` resolves first. */
  async stop(overdue: Promise<unknown>): Promise<void> {
    const connections = [...this.#connections.values()]
    await Promise.race([Promise.all(connections.map((connection) => connection.stop())), overdue])
    for (const { stream } of connections) stream.destroy()
  }

  collect(sink: MetricSink): void {
    const help = 'Responses of http and https listeners, by status'
    for (const [listener, { responses }] of this.#listeners) {
      for (const [status, count] of responses) {
        sink.counter('flockmq_listener_http_responses_total', help, count, { listener, status: String(status) })
      }
    }
  }

  #serve(request: IncomingMessage, response: ServerResponse, expectsContinue: boolean): void {
    this.#connections
      .get(request.socket)
      ?.serve(new Exchange(request, response, expectsContinue, this.#payloads, this.#memory))
  }
}

function refusalOfInput({ code, reason }: ParseError): RequestRefused {
  if (code === 'HPE_HEADER_OVERFLOW') {
    return new RequestRefused(431, `The URL and the headers exceed ${HEADER_BYTES_MAX} bytes`)
  }
  return new RequestRefused(400, `The request is not valid HTTP/1.1: ${reason ?? code}`)
}
