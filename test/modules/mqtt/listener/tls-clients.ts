/** TLS clients for tests of resumption and of slow handshakes. They do not verify the server. */
import { once } from 'node:events'
import { Duplex } from 'node:stream'
import { type ConnectionOptions, connect } from 'node:tls'
import { until } from '../../../support/wait.ts'
import { Client, dial } from './harness.ts'

export interface Visit {
  /** Whether the server has sent data, instead of closing the connection. */
  served: boolean
  resumed: boolean
  /** The last session that the server issued. */
  session: Buffer | undefined
  alpn: string | false | null
  protocol: string | null
}

/** Connects, sends `request`, and waits for the first data, which follows the tickets. The connection stays open. */
export async function visit(port: number, options: ConnectionOptions = {}, request?: Buffer): Promise<Visit> {
  const socket = connect({ host: '127.0.0.1', port, rejectUnauthorized: false, ...options })
  const client = new Client(socket)
  const result: Visit = { served: false, resumed: false, session: undefined, alpn: null, protocol: null }
  socket.on('session', (session) => Object.assign(result, { session }))
  socket.on('secureConnect', () => {
    Object.assign(result, {
      resumed: socket.isSessionReused(),
      alpn: socket.alpnProtocol,
      protocol: socket.getProtocol(),
    })
    if (request !== undefined) socket.write(request)
  })
  await until(() => client.bytes > 0 || client.closed)
  return { ...result, served: client.bytes > 0 }
}

/** Sends a ClientHello, and resolves when the server has responded. The handshake continues only after `proceed`. */
export async function stalledHandshake(port: number): Promise<{ client: Client; proceed(): void }> {
  const { socket } = dial({ port })
  const link = new Duplex({ read: () => {}, write: (bytes, _encoding, done) => void socket.write(bytes, done) })
  socket.once('data', () => socket.cork())
  socket.on('data', (bytes) => link.push(bytes))
  socket.on('end', () => link.destroy())
  const client = new Client(connect({ socket: link, rejectUnauthorized: false }))
  await once(socket, 'data')
  return { client, proceed: () => socket.uncork() }
}
