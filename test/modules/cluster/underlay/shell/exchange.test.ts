import { connect, createServer, type Server, type Socket } from 'node:net'
import { afterEach, expect, test } from 'vitest'
import { type Clock, systemClock } from '../../../../../src/base/time/clock.ts'
import { ShellCounters } from '../../../../../src/cluster/underlay/shell/counters.ts'
import { FrameReader, frameOf } from '../../../../../src/cluster/underlay/shell/frames.ts'
import { EXCHANGES_MAX, ExchangeClient } from '../../../../../src/cluster/underlay/shell/tcp-client.ts'
import {
  CONNECTIONS_MAX,
  CONNECTIONS_PER_ADDRESS_MAX,
  ExchangeServer,
} from '../../../../../src/cluster/underlay/shell/tcp-server.ts'
import { until } from '../../../../support/wait.ts'

const closing: (() => void)[] = []
afterEach(() => {
  for (const close of closing.splice(0)) close()
})

/** Starts a server that responds to each frame with the result of `answer`. The test fires its timers. */
async function serve(answer: (bytes: Buffer) => Uint8Array | null | 'later', frameBytesMax = 100_000) {
  const counters = new ShellCounters()
  const timers = new Set<() => void>()
  const clock: Clock = {
    ...systemClock,
    after: (_ms, callback) => {
      timers.add(callback)
      return () => timers.delete(callback)
    },
  }
  const tcp: Server = createServer()
  await new Promise<void>((resolve) => tcp.listen(0, () => resolve()))
  const port = (tcp.address() as { port: number }).port
  const server: ExchangeServer = new ExchangeServer(tcp, {
    clock,
    counters,
    frameBytesMax,
    onFrame: (request, bytes) => {
      const reply = answer(bytes)
      if (reply !== 'later') server.answer(request, reply)
    },
  })
  closing.push(() => {
    server.close()
    tcp.close()
  })
  return { counters, server, port, timers }
}

function client(frameBytesMax = 100_000): ExchangeClient {
  const made = new ExchangeClient({ clock: systemClock, frameBytesMax, localAddress: undefined })
  closing.push(() => made.close())
  return made
}

function sendRequest(port: number, bytes: Uint8Array, sender = client()): Promise<Buffer | null | 'oversized'> {
  return new Promise((resolve) => {
    sender.begin({ to: { host: '127.0.0.1', port }, bytes, answered: true, timeoutMs: 60_000 }, resolve)
  })
}

/** Opens a connection, which the server may close. */
function dial(port: number, from = '127.0.0.1'): Promise<Socket> {
  return new Promise((resolve) => {
    const socket = connect({ host: '127.0.0.1', port, localAddress: from })
    socket.on('error', () => {})
    socket.on('connect', () => resolve(socket))
    closing.push(() => socket.destroy())
  })
}

test.each([0, 1, 1_000, 100_000])('a round trip of %i bytes', async (size) => {
  const { port, counters } = await serve((bytes) => Buffer.from(bytes).reverse())
  const bytes = Buffer.from(Array.from({ length: size }, (_, i) => i % 251))
  expect(await sendRequest(port, bytes)).toEqual(Buffer.from(bytes).reverse())
  expect(counters).toMatchObject({ connections: 1, connectionsRefused: 0, connectionsBroken: 0, oversized: 0 })
})

test('a missing response, a closed port and an oversized response', async () => {
  const silent = await serve(() => null)
  expect(await sendRequest(silent.port, Buffer.from('x'))).toBeNull()
  expect(await sendRequest(1, Buffer.from('x'))).toBeNull()
  const long = await serve(() => new Uint8Array(1_000))
  expect(await sendRequest(long.port, Buffer.from('x'), client(999))).toBe('oversized')
})

test('a frame that arrives byte by byte, with trailing data', () => {
  const reader = new FrameReader(10)
  const frame = frameOf(Buffer.from('0123456789'))
  for (const byte of frame.subarray(0, -1)) expect(reader.push(Buffer.from([byte]))).toBeNull()
  expect(reader.push(Buffer.from('9and more'))).toEqual(Buffer.from('0123456789'))
  expect(new FrameReader(9).push(frame)).toBe('oversized')
  expect(new FrameReader(10).push(Buffer.from([0xff, 0xff, 0xff, 0xff]))).toBe('oversized')
})

test('memory grows with the bytes received, not with the announced length', () => {
  const reader = new FrameReader(1_000_000)
  const announced = Buffer.alloc(4)
  announced.writeUInt32BE(1_000_000)
  reader.push(announced)
  expect(reader.heldBytes).toBeLessThan(2_000)
  reader.push(Buffer.alloc(10_000))
  expect(reader.heldBytes).toBeLessThan(30_000)
})

test('oversized and truncated frames are counted', async () => {
  const { port, counters, server } = await serve(() => null, 100)
  const long = await dial(port)
  long.write(frameOf(new Uint8Array(101)))
  await until('it is refused', () => counters.oversized === 1 && server.connections === 0)
  const broken = await dial(port)
  broken.write(frameOf(new Uint8Array(100)).subarray(0, 50))
  await until('it is there', () => server.connections === 1)
  broken.destroy()
  await until('it is counted', () => counters.connectionsBroken === 2)
})

// Only Linux has all of 127.0.0.0/8.
test.runIf(process.platform === 'linux')('connections are limited per address and in total', async () => {
  const { port, counters, server } = await serve(() => 'later')
  for (let i = 0; i < CONNECTIONS_PER_ADDRESS_MAX + 3; i++) await dial(port)
  await until('the excess connections are refused', () => counters.connectionsRefused === 3)
  expect(server.connections).toBe(CONNECTIONS_PER_ADDRESS_MAX)
  for (let i = 0; i < CONNECTIONS_MAX + 4; i++) await dial(port, `127.0.0.${2 + (i % 10)}`)
  await until(
    'all packets arrive',
    () => counters.connections === CONNECTIONS_PER_ADDRESS_MAX + 3 + CONNECTIONS_MAX + 4,
  )
  expect(server.connections).toBe(CONNECTIONS_MAX)
  server.close()
  await until('all gone', () => server.connections === 0)
})

test('incomplete frames hold at most 16 MiB in total, which is released afterwards', async () => {
  const { port, counters, server } = await serve((bytes) => bytes.subarray(0, 1), 4 * 1_048_576)
  const begin = frameOf(new Uint8Array(3 * 1_048_576)).subarray(0, 1_200_000)
  const sockets = await Promise.all(Array.from({ length: 16 }, () => dial(port)))
  for (const socket of sockets) socket.write(begin)
  await until('some of them, which would hold 2 MiB each', () => counters.connectionsRefused >= 4)
  expect(server.connections).toBeGreaterThanOrEqual(6)
  for (const socket of sockets) socket.destroy()
  await until('all gone', () => server.connections === 0)
  expect(await sendRequest(port, new Uint8Array(2 * 1_048_576))).toHaveLength(1)
})

test('slow connections are closed', async () => {
  const { port, counters, server, timers } = await serve(() => 'later')
  const socket = await dial(port)
  socket.write('\0')
  await until('it has a deadline', () => timers.size === 1)
  for (const fire of timers) fire()
  await until('it is ended', () => server.connections === 0)
  expect(counters.connectionsOverdue).toBe(1)
})

test('the client limits its concurrent exchanges', async () => {
  const { port } = await serve(() => 'later')
  const busyClient = client()
  const exchange = { to: { host: '127.0.0.1', port }, bytes: new Uint8Array(1), answered: true, timeoutMs: 5_000 }
  for (let i = 0; i < EXCHANGES_MAX; i++) expect(busyClient.begin(exchange, () => {})).toBe(true)
  expect(busyClient.begin(exchange, () => expect.fail('It was not begun'))).toBe(false)
})
