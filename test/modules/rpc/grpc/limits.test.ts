import { once } from 'node:events'
import { type ClientHttp2Session, connect as connectHttp2 } from 'node:http2'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { gzipSync } from 'node:zlib'
import { afterEach, expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import { CallerMemory } from '../../../../src/rpc/access/caller-memory.ts'
import { CONNECTION_BYTES, SOCKET_BYTES } from '../../../../src/rpc/grpc/call-memory.ts'
import { CONNECT, WINDOW_BYTES } from '../../../../src/rpc/grpc/connect.ts'
import { Dialer } from '../../../../src/rpc/grpc/dialer.ts'
import { REFLECTION, reflectionMethods } from '../../../../src/rpc/grpc/reflection.ts'
import { GrpcServer } from '../../../../src/rpc/grpc/server.ts'
import { GrpcTransport } from '../../../../src/rpc/grpc/transport.ts'
import type { WireEvents } from '../../../../src/rpc/link/transport.ts'
import { BASE_SERVICES } from '../../../../src/rpc/node.ts'
import { until } from '../../../support/wait.ts'

const closers: (() => void)[] = []
afterEach(() => {
  for (const close of closers.splice(0)) close()
})

async function listen(
  connectionsMax = 64,
  memory = new CallerMemory(),
): Promise<{ server: GrpcServer; packets: Buffer[]; ends: string[] }> {
  const packets: Buffer[] = []
  const ends: string[] = []
  const events: WireEvents = {
    packet: (bytes) => void packets.push(bytes),
    closed: (reason) => void ends.push(reason),
  }
  const server = await GrpcServer.listen({
    log: silentLogger,
    host: '127.0.0.1',
    port: 0,
    tls: null,
    secrets: ['secret'],
    accept: () => events,
    methods: new Map([[REFLECTION, reflectionMethods(() => BASE_SERVICES, 3)]]),
    connectionsMax,
    unauthenticatedMax: connectionsMax,
    memory,
  })
  closers.push(() => server.close())
  return { server, packets, ends }
}

function http2(server: GrpcServer): ClientHttp2Session {
  const session = connectHttp2(`http://127.0.0.1:${server.port}`, { settings: { initialWindowSize: 1_000 } })
  session.on('error', () => {})
  closers.push(() => session.destroy())
  return session
}

function request(session: ClientHttp2Session, path: string, encoding = 'identity') {
  const headers = { 'content-type': 'application/grpc', 'grpc-encoding': encoding }
  const stream = session.request({ ':method': 'POST', ':path': path, ...headers })
  stream.on('error', () => {})
  const end = { status: '' }
  const read = (headers: object) => {
    if ('grpc-status' in headers) end.status = String(headers['grpc-status'])
  }
  stream.on('response', read)
  stream.on('trailers', read)
  return { stream, end }
}

/** Compressed u8 | length u32 BE | message. */
function framed(message: Buffer, compressed = 0, length = message.length): Buffer {
  const prefix = Buffer.from([compressed, 0, 0, 0, 0])
  prefix.writeUInt32BE(length, 1)
  return Buffer.concat([prefix, message])
}

test('the HTTP/2 window does not limit a link, and streams are limited', async () => {
  const { server } = await listen()
  const session = http2(server)
  const [settings] = await once(session, 'remoteSettings')
  expect(settings).toMatchObject({ initialWindowSize: WINDOW_BYTES, maxConcurrentStreams: 64 })
  await until('the window of the connection', () => (session.state.remoteWindowSize ?? 0) >= WINDOW_BYTES)
})

test.each([
  ['too large', 'identity', framed(Buffer.alloc(0), 0, 128 * 1024 + 1), '8'],
  ['too large when inflated', 'gzip', framed(gzipSync(Buffer.alloc(1024 * 1024)), 1), '8'],
  ['compressed with an unknown encoding', 'rot13', framed(Buffer.from('x'), 1), '12'],
])('a packet that is %s ends its call', async (_name, encoding, bytes, status) => {
  const { server, packets, ends } = await listen()
  const { stream, end } = request(http2(server), CONNECT.path, encoding)
  stream.resume()
  stream.write(framed(Buffer.from('fine')))
  await until('the first packet', () => packets.length === 1)
  stream.write(bytes)
  await until('the end', () => end.status !== '')
  expect(end.status).toBe(status)
  await until('the link is notified', () => ends.length === 1)
  expect(packets.map(String)).toEqual(['fine'])
})

test('connections beyond the limit are closed immediately', async () => {
  const { server } = await listen(2)
  const sockets: Socket[] = []
  let closed = 0
  for (let i = 0; i < 5; i++) {
    const socket = connect(server.port, '127.0.0.1')
    sockets.push(socket)
    socket.on('error', () => {})
    socket.on('close', () => closed++)
    await once(socket, 'connect')
  }
  for (const socket of sockets) socket.resume()
  await until('three are closed', () => closed === 3)
  server.close()
  await until('and all of them with the server', () => closed === 5)
})

test('a connection carries only one link', async () => {
  const { server, packets } = await listen()
  const session = http2(server)
  const first = request(session, CONNECT.path)
  first.stream.write(framed(Buffer.from('one')))
  await until('the first link', () => packets.length === 1)
  const second = request(session, CONNECT.path)
  second.stream.resume()
  second.stream.write(framed(Buffer.from('two')))
  await until('the end of the second', () => second.end.status !== '')
  first.stream.write(framed(Buffer.from('three')))
  await until('the first link keeps working', () => packets.length === 2)
  expect(packets.map(String)).toEqual(['one', 'three'])
})

test('a client that does not read its reflection responses is cut off', async () => {
  const { server } = await listen()
  const path = '/grpc.reflection.v1.ServerReflection/ServerReflectionInfo'
  const { stream, end } = request(http2(server), path)
  stream.pause()
  // listServices (7): ""
  for (let i = 0; i < 300; i++) stream.write(framed(Buffer.from([0x3a, 0])))
  await until('the first answers', () => stream.readableLength > 0)
  stream.end(() => stream.resume())
  await until('the end', () => end.status !== '')
  expect(end.status).toBe('8')
})

test('concurrent reflection calls are limited, so that connections remain for nodes', async () => {
  const { server } = await listen()
  const path = '/grpc.reflection.v1.ServerReflection/ServerReflectionInfo'
  const openCall = async () => {
    const call = request(http2(server), path)
    call.stream.resume()
    call.stream.write(framed(Buffer.from([0x3a, 0])))
    let hasResponse = false
    call.stream.once('data', () => (hasResponse = true))
    await until('a response or a refusal', () => hasResponse || call.end.status !== '')
    return call
  }
  const open = [await openCall(), await openCall(), await openCall()]
  expect((await openCall()).end.status).toBe('8')
  open[0]!.stream.close()
  await until('the end', () => open[0]!.stream.closed)
  let status = '8'
  for (let i = 0; i < 50 && status === '8'; i++) status = (await openCall()).end.status
  expect([status, ...open.map(({ end }) => end.status)]).toEqual(['', '', '', ''])
})

test('an abandoned connection to a frozen peer is closed', async () => {
  const peer = createServer({ allowHalfOpen: true }, (socket) => {
    // Only a fully closed socket responds to further bytes with a reset.
    socket.on('end', () => {
      const timer = setInterval(() => socket.write('x'), 2)
      socket.on('close', () => clearInterval(timer))
    })
    socket.on('error', () => resets++)
    socket.on('data', () => wire.close())
  })
  let resets = 0
  peer.listen(0, '127.0.0.1')
  await once(peer, 'listening')
  closers.push(() => peer.close())
  const { port } = peer.address() as AddressInfo
  const target = { node: 'frozen' as NodeId, address: `127.0.0.1:${port}`, kind: 'raft' } as const
  const wire = new GrpcTransport(new Dialer({ secrets: [], tls: null })).dial(target, {
    connected() {},
    packet() {},
    closed() {},
  })
  await until('the connection is gone', () => resets === 1)
})

test('a socket is charged for an HTTP/2 session only once it has one', async () => {
  const memory = new CallerMemory()
  const { server } = await listen(64, memory)
  const socket = connect(server.port, '127.0.0.1').on('error', () => {})
  await until(() => expect(memory.heldBytes).toBe(SOCKET_BYTES))
  socket.write('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n')
  await until(() => expect(memory.heldBytes).toBe(CONNECTION_BYTES))
  socket.destroy()
  await until(() => expect(memory.heldBytes).toBe(0))
})
