import { once } from 'node:events'
import { connect } from 'node:net'
import type { Duplex } from 'node:stream'
import type { ConnectionOptions } from 'node:tls'
import { BrokerError } from '../base/errors.ts'
import type { ClientTls } from '../base/net/client-tls.ts'
import { dial, startTls } from '../base/net/dial.ts'

const CONNECT_MS_MAX = 10_000
/** Maximum size of a received WebSocket message. It may hold several packets of at most 16 MiB. */
const WEBSOCKET_BYTES_MAX = 32 * 1024 * 1024

/** Default port of each URL scheme. */
const PORTS: Readonly<Record<string, number>> = { 'mqtt:': 1883, 'mqtts:': 8883, 'ws:': 8083, 'wss:': 8084 }
/** The ports that the URL standard omits from a parsed URL, even if the text has them. */
const OMITTED_PORTS: Readonly<Record<string, number>> = { 'ws:': 80, 'wss:': 443 }
/** The WebSocket URLs that were written without a port. They are shown as they were written. */
const withDefaultPort = new WeakSet<URL>()

export interface TransportOptions {
  /** The local IP address to connect from. */
  localAddress?: string | undefined
  /**
   * TLS options for `mqtts://` and `wss://` URLs. SNI defaults to the URL's host name. For `mqtts://`, ALPN defaults to
   * `mqtt`.
   */
  tls: Pick<ConnectionOptions, 'ca' | 'cert' | 'key' | 'ALPNProtocols' | keyof ClientTls>
  /** The flag or configuration key that sets the trusted CA. Errors about an untrusted certificate name it. */
  caSetting: string
  /** Maximum size of a received WebSocket message. Default: 32 MiB. */
  webSocketBytesMax?: number
}

/**
 * Parses a broker URL such as `mqtt://127.0.0.1:1883` or `mqtt+unix:///run/flockmq.sock`. A WebSocket URL without a port
 * gets MQTT's default port, so that an empty `port` in the result always stands for 80 or 443.
 */
export function parseAddress(text: string): URL {
  const url = URL.canParse(text) ? new URL(text) : null
  if (url !== null && url.protocol in OMITTED_PORTS && url.port === '') {
    // The other WebSocket scheme omits a different port, so it reveals whether the text has one.
    const other = new URL(text.replace(/^[^:]*/, url.protocol === 'ws:' ? 'wss' : 'ws'))
    if (other.port === '') {
      url.port = String(PORTS[url.protocol])
      withDefaultPort.add(url)
    }
  }
  if (url !== null && (url.protocol in PORTS || url.protocol === 'mqtt+unix:')) return url
  const known = [...Object.keys(PORTS), 'mqtt+unix:'].map((scheme) => `${scheme}//`).join(', ')
  const shown = text.replace(/^(\w+:\/\/)?.*@/s, '$1')
  throw new BrokerError('INVALID_ARGUMENT', `Invalid broker URL "${shown}": it must start with one of ${known}`)
}

/** Formats a URL without its user name, password and query, which may hold secrets. */
export function formatAddress(url: URL): string {
  if (withDefaultPort.has(url)) return `${url.protocol}//${url.hostname}${url.pathname}`
  const host = url.protocol in OMITTED_PORTS ? `${url.hostname}:${hostAndPort(url).port}` : url.host
  return `${url.protocol}//${host}${url.pathname}`
}

export function hostAndPort(url: URL): { host: string; port: number } {
  const port = url.port === '' ? (OMITTED_PORTS[url.protocol] ?? PORTS[url.protocol] ?? 0) : Number(url.port)
  return { host: url.hostname.replace(/^\[(.*)\]$/, '$1'), port }
}

/** Connects to the broker. Throws UNAVAILABLE with a one-line reason on failure. */
export async function openSocket(
  url: URL,
  { tls, caSetting, localAddress, webSocketBytesMax }: TransportOptions,
  abort?: AbortSignal,
): Promise<Duplex> {
  const timeout = AbortSignal.timeout(CONNECT_MS_MAX)
  const signal = abort === undefined ? timeout : AbortSignal.any([timeout, abort])
  let socket: Duplex | undefined
  try {
    if (url.protocol === 'mqtt+unix:') {
      socket = connect(decodeURIComponent(url.pathname))
      await once(socket, 'connect', { signal })
    } else if (url.protocol in OMITTED_PORTS) {
      socket = await startWebSocket(url, tls, localAddress, webSocketBytesMax)
      await once(socket, 'open', { signal })
    } else {
      socket = await dialBroker(url, { ALPNProtocols: ['mqtt'], ...tls }, localAddress, signal)
      if (url.protocol === 'mqtts:') await once(socket, 'secureConnect', { signal })
    }
    return socket
  } catch (error) {
    // Destroying a WebSocket during its handshake emits another error event. Ignore it, because the first error is
    // reported below.
    socket?.on('error', () => {}).destroy()
    const why = signal.aborted
      ? `timed out${timeout.aborted ? ` after ${CONNECT_MS_MAX / 1000} s` : ''}`
      : reasonOf(error as NodeJS.ErrnoException, caSetting)
    throw new BrokerError('UNAVAILABLE', `Cannot connect to ${formatAddress(url)}: ${why}`, { cause: error })
  }
}

/** Opens the TCP connection, and starts the TLS handshake if the URL asks for one. */
async function dialBroker(
  url: URL,
  tls: TransportOptions['tls'],
  localAddress: string | undefined,
  signal: AbortSignal,
): Promise<Duplex> {
  const { host, port } = hostAndPort(url)
  const socket = await dial({ host, port, localAddress }, signal)
  return url.protocol === 'mqtts:' || url.protocol === 'wss:' ? startTls(socket, host, tls) : socket
}

/** Starts connecting to a `ws://` or `wss://` URL. The stream emits `open` once it is writable. */
export async function startWebSocket(
  url: URL,
  tls: TransportOptions['tls'],
  localAddress?: string,
  maxPayload: number = WEBSOCKET_BYTES_MAX,
): Promise<Duplex> {
  const { port } = hostAndPort(url)
  const closed = new AbortController()
  const { createWebSocketStream, WebSocket } = await import('ws')
  const address = `${url.protocol}//${url.hostname}:${port}${url.pathname === '/' ? '/mqtt' : url.pathname}${url.search}`
  const socket = new WebSocket(address, 'mqtt', {
    createConnection: ((_options: unknown, done: (error: Error | null, socket?: Duplex) => void) => {
      dialBroker(url, tls, localAddress, closed.signal).then((opened) => done(null, opened), done)
    }) as never,
    maxPayload,
    perMessageDeflate: false,
    // ws would fail the handshake on an interim response, such as a proxy's 103, which HTTP clients must pass over.
    finishRequest: (request) => request.removeAllListeners('information').end(),
  })
  const stream = createWebSocketStream(socket)
  socket.once('open', () => stream.emit('open')).once('close', () => closed.abort())
  return stream
}

const REASONS: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused; is the broker running?',
  ENOTFOUND: 'host name not found',
  ENOENT: 'socket file not found',
  ECONNRESET: 'connection reset; check that this is an MQTT port, and whether it requires TLS',
}

function reasonOf({ code = '', message }: NodeJS.ErrnoException, caSetting: string): string {
  if (code === 'DEPTH_ZERO_SELF_SIGNED_CERT')
    return `the broker's certificate is self-signed; pass it with ${caSetting}`
  if (code === 'SELF_SIGNED_CERT_IN_CHAIN' || code === 'UNABLE_TO_VERIFY_LEAF_SIGNATURE') {
    return `the broker's certificate is signed by an untrusted CA; pass the CA with ${caSetting}`
  }
  // Trim the error message, because OpenSSL ends it with a line feed.
  return REASONS[code] ?? (message.trim() || code)
}
