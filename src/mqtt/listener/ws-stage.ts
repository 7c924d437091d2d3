import { createServer, type IncomingMessage, type Server } from 'node:http'
import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import type { ServerOptions, WebSocket, WebSocketServer } from 'ws'
import { errorMessage } from '../../base/errors.ts'
import { ws } from '../../base/io/libraries.ts'
import { PIPELINE_OPTIONS, pipelineOf, RequestPipeline } from '../../base/net/http-pipelining.ts'
import { incompleteHeadBytes } from '../../rpc/access/input-meter.ts'
import { LINGER_MS, type ListenerOptions, type StageContext } from './contract.ts'
import { fail, type Handshake, quoted, recordFailure } from './handshake.ts'
import { TrustedProxies } from './trusted-proxies.ts'
import { mayOpenWebSocket, type PagePolicy, pagePolicyOf } from './web-pages.ts'

/** A browser sends all cookies of the domain. By default, nginx passes on 32 KiB of headers, and Envoy 60 KiB. */
const HEADER_BYTES_MAX = 64 * 1024
/**
 * Accepted subprotocols in order of preference: the standard one (MQTT 5.0 6.0), and the one that MQTT 3.1 clients
 * send.
 */
const SUBPROTOCOLS = ['mqtt', 'mqttv3.1']

const BAD_REQUEST = '400 Bad Request'
/**
 * Recognizes clients that speak the wrong protocol to a WebSocket listener by their first byte: that of a TLS
 * ClientHello or of an MQTT CONNECT.
 */
const OTHER_PROTOCOLS = new Map([
  [0x16, 'TLS'],
  [0x10, 'MQTT without WebSocket'],
])

type ParseError = NodeJS.ErrnoException & { rawPacket?: Buffer }
type Next = (handshake: Handshake, ws: WebSocket, socket: Socket) => void

/**
 * Handles the HTTP upgrade to WebSocket. Any other request is refused and its connection closed. The HTTP server never
 * listens: sockets are injected, and the listener enforces the timeout.
 */
export class WsStage {
  readonly #server: Server
  /** Created by the first upgrade, so that a node without WebSocket clients does not load `ws`. */
  #sockets: WebSocketServer | null = null
  readonly #handshakes = new WeakMap<Duplex, Handshake>()
  /** The function that ends the charge for the headers of each handshake. */
  readonly #releases = new WeakMap<Duplex, () => void>()
  readonly #memory: StageContext['callerMemory']
  readonly #path: string
  readonly #pages: PagePolicy
  readonly #proxies: TrustedProxies
  readonly #next: Next

  constructor(options: ListenerOptions, memory: StageContext['callerMemory'], next: Next) {
    this.#memory = memory
    this.#path = options.path ?? '/mqtt'
    this.#pages = pagePolicyOf(options)
    this.#proxies = new TrustedProxies(options.name, options.trustedProxies ?? [])
    this.#next = next
    this.#server = createServer({ maxHeaderSize: HEADER_BYTES_MAX, ...PIPELINE_OPTIONS })
    this.#server.on('request', (request, response) => {
      this.#readForwardedFor(request)
      this.#recordFailure(request.socket, 'the HTTP request is not a WebSocket upgrade')
      response.writeHead(426, { Connection: 'close', Upgrade: 'websocket' }).end()
    })
    this.#server.on('upgrade', (request, stream, head) => {
      const { socket } = request
      if (stream === socket)
        return this.#onUpgrade(request, socket, Buffer.concat([head, pipelineOf(socket)!.detach()]))
      // Node.js wraps the socket while the request's body is pending. The wrapper repeats the socket's errors.
      stream.on('error', () => {})
      this.#readForwardedFor(request)
      this.#refuse(socket, BAD_REQUEST, 'the upgrade request has a body')
    })
    this.#server.on('clientError', (error, socket) => this.#onClientError(error, socket))
  }

  start(handshake: Handshake, socket: Socket): void {
    handshake.stage = 'WebSocket'
    this.#handshakes.set(socket, handshake)
    this.#server.emit('connection', socket)
    new RequestPipeline(socket)
    this.#chargeHeaders(handshake, socket)
    socket.resume()
  }

  /** Charges each chunk after the parser has had it. A request that arrives in one read is thus never charged or evicted. */
  #chargeHeaders(handshake: Handshake, socket: Socket): void {
    const reason =
      "the memory for connections that have not logged in is in use, and this client's address holds most of it"
    const hold = this.#memory?.unauthenticated(handshake.remoteAddress, {
      destroy: () => fail(handshake, 'httpRefused', reason),
    })
    if (hold === undefined) return
    let bytes = 0
    const charge = (chunk: Buffer) => {
      if (this.#releases.has(socket) && socket.writable) hold((bytes += incompleteHeadBytes(chunk)))
    }
    const release = () => {
      this.#releases.delete(socket)
      socket.off('data', charge).off('close', release)
      hold(0)
    }
    this.#releases.set(socket, release)
    socket.on('data', charge).on('close', release)
  }

  #onUpgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    const handshake = this.#handshakes.get(socket)
    if (handshake === undefined || handshake.done) {
      socket.destroy()
      return
    }
    this.#readForwardedFor(request)
    const refusal = this.#check(request)
    if (refusal !== null) return this.#refuse(socket, refusal.status, refusal.reason)
    try {
      this.#sockets ??= this.#createSockets()
    } catch (error) {
      return this.#refuse(socket, '503 Service Unavailable', `cannot load the ws library: ${errorMessage(error)}`)
    }
    this.#releases.get(socket)?.()
    this.#sockets.handleUpgrade(request, socket, head, (opened) => this.#next(handshake, opened, socket as Socket))
  }

  #createSockets(): WebSocketServer {
    // `ws` supports `closeTimeout`, but its type declarations lack the option.
    const socketOptions: ServerOptions & { closeTimeout: number } = {
      noServer: true,
      clientTracking: false,
      perMessageDeflate: false,
      autoPong: false,
      // Skip UTF-8 validation. It applies to WebSocket text messages, which the broker refuses anyway.
      skipUTF8Validation: true,
      handleProtocols: (offered) => SUBPROTOCOLS.find((name) => offered.has(name)) ?? false,
      closeTimeout: LINGER_MS,
    }
    const sockets = new (ws().WebSocketServer)(socketOptions)
    sockets.on('wsClientError', (error, socket) => this.#refuse(socket, BAD_REQUEST, error.message))
    return sockets
  }

  #readForwardedFor({ socket, headers }: IncomingMessage): void {
    const handshake = this.#handshakes.get(socket)
    const forwardedFor = headers['x-forwarded-for']
    if (handshake === undefined || typeof forwardedFor !== 'string') return
    handshake.ignoresForwardedFor = this.#proxies.ignores(handshake.remoteAddress, forwardedFor)
    const address = this.#proxies.clientAddress(handshake.remoteAddress, forwardedFor)
    if (address === handshake.remoteAddress) return
    handshake.remoteAddress = address
    handshake.remotePort = 0
  }

  /**
   * Validates a WebSocket upgrade request. Returns null if it is acceptable, and otherwise the HTTP status and the
   * reason for refusing it.
   */
  #check(request: IncomingMessage): { status: string; reason: string } | null {
    // Strip the query string from the URL. It may hold a token, so it must not appear in the logged reason for a
    // refusal.
    const path = request.url?.split('?', 1)[0] ?? ''
    if (path !== this.#path && this.#path !== '*')
      return {
        status: '404 Not Found',
        reason: `the client requested the URL path ${quoted(path)}, but the listener serves "${this.#path}"`,
      }
    const { origin } = request.headers
    if (origin !== undefined && !mayOpenWebSocket(this.#pages, origin)) {
      return { status: '403 Forbidden', reason: `the origin ${quoted(origin)} is not in the listener option "origins"` }
    }
    const offered = request.headers['sec-websocket-protocol']?.split(',').map((name) => name.trim()) ?? []
    // The client must offer the MQTT WebSocket subprotocol [MQTT-6.0.0-3].
    if (offered.some((name) => SUBPROTOCOLS.includes(name))) return null
    return { status: BAD_REQUEST, reason: 'the client did not offer the subprotocol "mqtt"' }
  }

  #onClientError(error: ParseError, socket: Duplex): void {
    // Do not report a TCP reset as a refused HTTP request. The socket's close handler reports the reset instead,
    // because that handler can recognize health checks.
    if (error.code === 'ECONNRESET') socket.destroy()
    else this.#refuse(socket, BAD_REQUEST, describeParseError(error))
  }

  #refuse(socket: Duplex, status: string, reason: string): void {
    this.#recordFailure(socket, reason)
    if (!socket.writable) {
      socket.destroy()
      return
    }
    socket.on('error', () => {})
    socket.end(`HTTP/1.1 ${status}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n`, () => socket.destroy())
    // A TLS socket may never finish that write if its peer has gone.
    setTimeout(() => socket.destroy(), LINGER_MS).unref()
  }

  #recordFailure(socket: Duplex, reason: string): void {
    const handshake = this.#handshakes.get(socket)
    if (handshake !== undefined) recordFailure(handshake, 'httpRefused', reason)
  }
}

function describeParseError({ code, message, rawPacket }: ParseError): string {
  if (code === 'HPE_HEADER_OVERFLOW') return `the HTTP header is larger than ${HEADER_BYTES_MAX} bytes`
  const protocol = code === 'HPE_INVALID_METHOD' ? OTHER_PROTOCOLS.get(rawPacket?.[0] ?? 0) : undefined
  return protocol === undefined
    ? `the HTTP request is invalid (${message})`
    : `the client sent ${protocol} instead of HTTP`
}
