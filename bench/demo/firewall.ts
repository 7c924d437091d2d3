/**
 * A packet filter for one node that needs no root. Node.js loads it before the broker, with `--import`, and it wraps the
 * process's UDP and TCP sockets. Towards a blocked port it behaves like a cut cable: datagrams vanish, a new connection
 * hangs, and an open one carries nothing in either direction, not even its close, until the port is unblocked.
 *
 * The `rules` parameter of this module's URL names the file that `partition.ts` writes.
 */
import { Socket as UdpSocket } from 'node:dgram'
import { EventEmitter, once } from 'node:events'
import { readFileSync, watchFile } from 'node:fs'
import { type AddressInfo, createServer, Socket, type TcpNetConnectOpts } from 'node:net'
import type { Rules } from './partition.ts'

const POLL_MS = 50
const LOOPBACK = '127.0.0.1'

const rulesFile = new URL(import.meta.url).searchParams.get('rules')!
const changes = new EventEmitter().setMaxListeners(0)
let blocked: readonly number[] = []

function readRules(): void {
  blocked = (JSON.parse(readFileSync(rulesFile, 'utf8')) as Rules)[process.pid] ?? []
  changes.emit('change')
}

async function untilUnblocked(port: number): Promise<void> {
  while (blocked.includes(port)) await once(changes, 'change')
}

/** Copies one direction of a connection, and then its end. */
function forward(from: Socket, to: Socket, port: number): void {
  let queue = Promise.resolve()
  const enqueue = (action: () => void): void => {
    queue = queue.then(() => untilUnblocked(port)).then(action)
  }
  from.on('data', (chunk) => enqueue(() => to.write(chunk)))
  from.on('end', () => enqueue(() => to.end()))
  from.on('close', () => enqueue(() => to.destroySoon()))
  from.on('error', () => {})
}

/** Connects `socket` through a relay in this process, because HTTP/2 bypasses the methods of the socket that it uses. */
async function connectThroughRelay(socket: Socket, options: TcpNetConnectOpts): Promise<void> {
  await untilUnblocked(options.port)
  if (socket.destroyed) return
  const outside = new Socket({ allowHalfOpen: true }).setNoDelay()
  const relay = createServer({ allowHalfOpen: true, noDelay: true })
  const isClosed = new AbortController()
  socket.once('close', () => isClosed.abort())
  try {
    await once(connect.call(outside, options), 'connect', isClosed)
    outside.on('error', () => {})
    await once(relay.listen(0, LOOPBACK), 'listening', isClosed)
    connect.call(socket, { host: LOOPBACK, port: (relay.address() as AddressInfo).port })
    const [inside] = (await once(relay, 'connection', isClosed)) as [Socket]
    forward(inside, outside, options.port)
    forward(outside, inside, options.port)
  } catch (error) {
    outside.destroy()
    throw error
  } finally {
    relay.close()
  }
}

const connect: (this: Socket, options: TcpNetConnectOpts) => Socket = Socket.prototype.connect
Socket.prototype.connect = function (this: Socket, ...args: unknown[]): Socket {
  // `net.connect` passes its options and its listener as one array.
  const [options, listener] = args.flat() as [Partial<TcpNetConnectOpts>, (() => void) | null]
  if (options.port === undefined) return Reflect.apply(connect, this, args)
  if (listener) this.once('connect', listener)
  connectThroughRelay(this, { ...options, port: Number(options.port) }).catch((error) => this.destroy(error))
  return Object.assign(this, { connecting: true })
}

const { send } = UdpSocket.prototype
UdpSocket.prototype.send = function (this: UdpSocket, ...args: unknown[]): void {
  // Gossip calls `send(bytes, port, host, callback)`, and uses the callback only to count errors.
  if (!blocked.includes(args[1] as number)) Reflect.apply(send, this, args)
}

watchFile(rulesFile, { interval: POLL_MS, persistent: false }, ({ nlink }) => nlink > 0 && readRules())
