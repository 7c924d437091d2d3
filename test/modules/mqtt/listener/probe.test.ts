import { connect as connectTls } from 'node:tls'
import { afterAll, expect, test } from 'vitest'
import { until } from '../../../support/wait.ts'
import { Authority, Client, dial, NO_TLS, open } from './harness.ts'

const authority = new Authority()
const server = authority.issue('server', '/CN=broker')
afterAll(() => authority.remove())

const UPGRADE =
  'GET /mqtt HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n' +
  'Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n'
/** The header of a masked binary frame of 1 MiB. */
const FRAME = '\x82\xff\0\0\0\0\0\x10\0\0\0\0\0\0'

test.each([
  ['tcp', true],
  ['tcp', false],
  ['tls', true],
  ['ws', true],
  ['wss', true],
] as const)(
  'a probe sends nothing, and finds a reset behind unread input (%s, bare: %s)',
  async (type, bareHandles) => {
    const isSecure = type === 'tls' || type === 'wss'
    const tls = isSecure ? { ...NO_TLS, ...server } : NO_TLS
    const { listener, seen } = await open({ type, tls }, { bareHandles }, ({ transport }) => transport.pause())
    const plain = dial(listener)
    const client = isSecure ? new Client(connectTls({ socket: plain.socket, rejectUnauthorized: false })) : plain
    if (type.startsWith('ws')) client.socket.write(UPGRADE + FRAME, 'latin1')
    client.socket.write(Buffer.alloc(1024 * 1024))
    await until(() => seen.length === 1)
    const { transport } = seen[0]!
    // Node.js reads a paused socket until its buffer is full.
    if (type !== 'tcp') await until(() => transport.nextInputBytes! >= 64 * 1024)
    transport.probe!()
    transport.write(Buffer.from('x'))
    await until(() => client.received.endsWith('x'))
    expect(client.received.split('\r\n\r\n').at(-1)).toBe(type.startsWith('ws') ? '\x82\x01x' : 'x')
    plain.socket.resetAndDestroy()
    await until(() => {
      transport.probe!()
      return seen[0]!.closed !== undefined
    })
  },
)
