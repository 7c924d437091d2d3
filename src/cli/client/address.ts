import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { connect as connectSocket, isIP } from 'node:net'
import type { Duplex } from 'node:stream'
import { connect as connectTls } from 'node:tls'
import { CommandError, EXIT } from '../exit.ts'

const CONNECT_MS_MAX = 10_000

/** Scheme -> the port where the URL names none. */
const PORTS: Readonly<Record<string, number>> = { 'mqtt:': 1883, 'mqtts:': 8883, 'ws:': 8083, 'wss:': 8084 }

export interface TlsFlags {
  /** File of certificates to trust, instead of the system's. */
  ca?: string
  cert?: string
  key?: string
  /** Any certificate is taken. */
  insecure?: boolean
}

/** `mqtt://127.0.0.1:1883`, or `mqtt+unix:///run/flockmq.sock`. */
export function parseAddress(text: string): URL {
  const url = URL.canParse(text) ? new URL(text) : null
  if (url !== null && (url.protocol in PORTS || url.protocol === 'mqtt+unix:')) return url
  const known = [...Object.keys(PORTS), 'mqtt+unix:'].map((scheme) => `${scheme}//`).join(', ')
  throw new CommandError(EXIT.usage, `"${text}" is no address of a broker: it begins with one of ${known}`)
}

/** An open connection to the broker; fails in one line that says why. */
export async function openSocket(url: URL, flags: TlsFlags): Promise<Duplex> {
  const { socket, opened } = await begin(url, flags)
  const signal = AbortSignal.timeout(CONNECT_MS_MAX)
  try {
    await once(socket, opened, { signal })
    return socket
  } catch (error) {
    socket.destroy()
    const why = signal.aborted
      ? `no answer within ${CONNECT_MS_MAX / 1000} s`
      : reasonOf(error as NodeJS.ErrnoException)
    throw new CommandError(EXIT.failed, `Cannot connect to ${url.protocol}//${url.host}${url.pathname}: ${why}`, {
      cause: error,
    })
  }
}

/** `opened`: the event after which it may be written to. */
async function begin(url: URL, flags: TlsFlags): Promise<{ socket: Duplex; opened: string }> {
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
  ECONNREFUSED: 'nothing listens there; is the broker running?',
  ENOTFOUND: 'there is no such host name',
  ENOENT: 'there is no such socket',
  ECONNRESET: 'it was closed at once; is it a port for TLS, or another program?',
  DEPTH_ZERO_SELF_SIGNED_CERT: 'its certificate is self-signed; give it with --ca',
  SELF_SIGNED_CERT_IN_CHAIN: 'its certificate is signed by nobody whom this machine trusts; give the signer with --ca',
  UNABLE_TO_VERIFY_LEAF_SIGNATURE:
    'its certificate is signed by nobody whom this machine trusts; give the signer with --ca',
}

function reasonOf(error: NodeJS.ErrnoException): string {
  return REASONS[error.code ?? ''] ?? error.message
}
