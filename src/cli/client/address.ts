import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { connect as connectSocket, isIP } from 'node:net'
import type { Duplex } from 'node:stream'
import { connect as connectTls } from 'node:tls'
import { CommandError, EXIT } from '../exit.ts'

const CONNECT_MS_MAX = 10_000

/** Default port of each URL scheme. */
const PORTS: Readonly<Record<string, number>> = { 'mqtt:': 1883, 'mqtts:': 8883, 'ws:': 8083, 'wss:': 8084 }

export interface TlsFlags {
  /** CA file to trust instead of the system's certificates. */
  ca?: string
  cert?: string
  key?: string
  /** Skips verification of the broker's certificate. */
  insecure?: boolean
}

/** Parses a broker URL such as `mqtt://127.0.0.1:1883` or `mqtt+unix:///run/flockmq.sock`. */
export function parseAddress(text: string): URL {
  const url = URL.canParse(text) ? new URL(text) : null
  if (url !== null && (url.protocol in PORTS || url.protocol === 'mqtt+unix:')) return url
  const known = [...Object.keys(PORTS), 'mqtt+unix:'].map((scheme) => `${scheme}//`).join(', ')
  throw new CommandError(EXIT.usage, `Invalid broker URL "${text}": it must start with one of ${known}`)
}

/** Connects to the broker. Throws a {@link CommandError} with a one-line reason on failure. */
export async function openSocket(url: URL, flags: TlsFlags): Promise<Duplex> {
  const { socket, opened } = await startConnecting(url, flags)
  const signal = AbortSignal.timeout(CONNECT_MS_MAX)
  try {
    await once(socket, opened, { signal })
    return socket
  } catch (error) {
    socket.destroy()
    const why = signal.aborted ? `timed out after ${CONNECT_MS_MAX / 1000} s` : reasonOf(error as NodeJS.ErrnoException)
    throw new CommandError(EXIT.failed, `Cannot connect to ${url.protocol}//${url.host}${url.pathname}: ${why}`, {
      cause: error,
    })
  }
}

/** Starts connecting. `opened` is the name of the event that the socket emits once it is writable. */
async function startConnecting(url: URL, flags: TlsFlags): Promise<{ socket: Duplex; opened: string }> {
  const host = url.hostname.replace(/^\[(.*)\]$/, '$1')
  const port = Number(url.port) || PORTS[url.protocol]!
  if (url.protocol === 'mqtt+unix:')
    return { socket: connectSocket(decodeURIComponent(url.pathname)), opened: 'connect' }
  if (url.protocol === 'mqtt:') return { socket: connectSocket({ host, port, noDelay: true }), opened: 'connect' }
  const tls = tlsOptions(flags)
  if (url.protocol === 'mqtts:') {
    return {
      socket: connectTls({ host, port, servername: isIP(host) === 0 ? host : '', ALPNProtocols: ['mqtt'], ...tls }),
      opened: 'secureConnect',
    }
  }
  const { createWebSocketStream, WebSocket } = await import('ws')
  const address = `${url.protocol}//${url.hostname}:${port}${url.pathname === '/' ? '/mqtt' : url.pathname}`
  const socket = new WebSocket(address, 'mqtt', tls)
  const stream = createWebSocketStream(socket)
  socket.once('open', () => stream.emit('open'))
  return { socket: stream, opened: 'open' }
}

function tlsOptions({ ca, cert, key, insecure }: TlsFlags) {
  return {
    ...(ca === undefined ? {} : { ca: read(ca) }),
    ...(cert === undefined ? {} : { cert: read(cert) }),
    ...(key === undefined ? {} : { key: read(key) }),
    rejectUnauthorized: insecure !== true,
  }
}

function read(file: string): Buffer {
  try {
    return readFileSync(file)
  } catch (error) {
    throw new CommandError(EXIT.usage, `Cannot read "${file}": ${(error as Error).message}`, { cause: error })
  }
}

const REASONS: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused; is the broker running?',
  ENOTFOUND: 'host name not found',
  ENOENT: 'socket file not found',
  ECONNRESET: 'connection reset; check that this is an MQTT port, and whether it requires TLS',
  DEPTH_ZERO_SELF_SIGNED_CERT: "the broker's certificate is self-signed; pass it with --ca",
  SELF_SIGNED_CERT_IN_CHAIN: "the broker's certificate is signed by an untrusted CA; pass the CA with --ca",
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: "the broker's certificate is signed by an untrusted CA; pass the CA with --ca",
}

function reasonOf(error: NodeJS.ErrnoException): string {
  return REASONS[error.code ?? ''] ?? error.message
}
