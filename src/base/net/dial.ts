/**
 * Opens outgoing TCP connections, with Happy Eyeballs (RFC 8305). Node.js's own version ends an attempt when it starts the
 * next one, after 500 ms. It therefore never connects over a longer round trip, unless the last address works.
 */
import { addAbortListener } from 'node:events'
import { connect, isIP, type Socket } from 'node:net'
import { type ConnectionOptions, connect as connectTls, type TLSSocket } from 'node:tls'
import { resolveHost } from './resolve-host.ts'

/** The head start of an attempt before the next address is also tried. */
const ATTEMPT_DELAY_MS = 250
/** Maximum addresses of one name that are tried. */
const ATTEMPTS_MAX = 32

export interface DialTarget {
  host: string
  port: number
  localAddress?: string | undefined
}

/**
 * Connects to the first address of the host that accepts, and switches Nagle's algorithm off. If all fail, it rejects with
 * the error of one. It has no time limit: `signal` ends it, and has no effect once it has resolved.
 */
export async function dial({ host, ...target }: DialTarget, signal: AbortSignal): Promise<Socket> {
  signal.throwIfAborted()
  const aborted = Promise.withResolvers<never>()
  using _listener = addAbortListener(signal, () => aborted.reject(signal.reason))
  const addresses = alternateFamilies(await Promise.race([aborted.promise, resolveHost(host)]))
  const sockets: Socket[] = []
  const connected = Promise.withResolvers<Socket>()
  const errors: NodeJS.ErrnoException[] = []
  const failures: Promise<void>[] = []
  let winner: Socket | undefined
  let timer: NodeJS.Timeout | undefined
  try {
    for (const [index, address] of addresses.entries()) {
      const socket = connect({ ...target, host: address, noDelay: true } as DialTarget & { localAddress?: string })
      sockets.push(socket.once('connect', () => connected.resolve(socket)))
      const failed = new Promise<void>((resolve) => socket.on('error', (error) => resolve(void errors.push(error))))
      failures.push(failed)
      const next =
        index === addresses.length - 1
          ? Promise.all(failures).then(() => {})
          : Promise.race([failed, new Promise<void>((resolve) => (timer = setTimeout(resolve, ATTEMPT_DELAY_MS)))])
      winner = (await Promise.race([aborted.promise, connected.promise, next])) ?? undefined
      clearTimeout(timer)
      if (winner !== undefined) return winner
    }
    // A refusal says more than the missing route of the other address family.
    throw errors.find(({ code }) => code === 'ECONNREFUSED') ?? errors[0]
  } finally {
    clearTimeout(timer)
    for (const socket of sockets) if (socket !== winner) socket.destroy()
  }
}

/**
 * Returns the address of the host to connect to, for a library that opens its sockets itself. If there are several,
 * finding it costs one connection.
 */
export async function reachableAddress(target: DialTarget, signal: AbortSignal): Promise<string> {
  const addresses = await resolveHost(target.host)
  if (addresses.length === 1) return addresses[0]!
  const socket = await dial(target, signal)
  const address = socket.remoteAddress ?? addresses[0]!
  socket.destroy()
  return address
}

/** Starts the client's TLS handshake on a connection to `host`. */
export function startTls(socket: Socket, host: string, options: ConnectionOptions = {}): TLSSocket {
  return connectTls({ socket: asConnecting(socket), host, servername: serverNameOf(host), ...options })
}

/**
 * Makes a connection report that it is still connecting until the next turn of the event loop, which postpones a TLS
 * handshake on it. `node:http` fails a request whose socket has unread input, such as a quick server's part of the handshake.
 */
export function asConnecting(socket: Socket): Socket {
  setImmediate(() => socket.destroyed || Object.assign(socket, { connecting: false }).emit('connect'))
  return Object.assign(socket, { connecting: true })
}

/** SNI must not carry an IP address. */
export function serverNameOf(host: string): string {
  return isIP(host) === 0 ? host : ''
}

function alternateFamilies(addresses: readonly string[]): string[] {
  const [first = [], second = []] = Map.groupBy(addresses, isIP).values()
  const turns = Array.from(addresses, (_, index) => [first[index] ?? [], second[index] ?? []])
  return turns.flat(2).slice(0, ATTEMPTS_MAX)
}
