import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import { afterEach, expect, test } from 'vitest'
import { type Clock, systemClock } from '../../../../../src/base/time/clock.ts'
import type { Address } from '../../../../../src/cluster/underlay/core/index.ts'
import { addressOf } from '../../../../../src/cluster/underlay/shell/addresses.ts'
import { ShellCounters } from '../../../../../src/cluster/underlay/shell/counters.ts'
import { Keyring } from '../../../../../src/cluster/underlay/shell/keyring.ts'
import { bindSockets, type Sockets } from '../../../../../src/cluster/underlay/shell/sockets.ts'
import { Transport } from '../../../../../src/cluster/underlay/shell/transport.ts'
import { until } from '../../../../support/wait.ts'

const open: Transport[] = []
afterEach(async () => {
  await Promise.all(open.splice(0).map((transport) => transport.close()))
})

interface Side {
  transport: Transport
  sockets: Sockets
  counters: ShellCounters
  address: Address
  received: string[]
}

/** Starts a transport that responds to each request with its bytes reversed. */
async function startTransport(ip = '127.0.0.1', secrets: string[] = [], clock: Clock = systemClock): Promise<Side> {
  const sockets = await bindSockets(ip, 0)
  const counters = new ShellCounters()
  const received: string[] = []
  const text = (bytes: Uint8Array | null) => (bytes === null ? 'nothing' : Buffer.from(bytes).toString())
  const transport: Transport = new Transport({
    clock,
    counters,
    sockets,
    keyring: await Keyring.derive(secrets),
    handlers: {
      datagram: (from, bytes) => received.push(`datagram ${text(bytes)} from ${from}`),
      request: (request, bytes, from) => {
        received.push(`request ${text(bytes)} from ${from}`)
        transport.answer({ request, bytes: Buffer.from(bytes).reverse() })
      },
      connected: (exchange) => received.push(`connected ${exchange}`),
      exchanged: (exchange, bytes) => received.push(`exchanged ${exchange} ${text(bytes)}`),
      refused: (fault, from) => received.push(`refused ${fault} from ${from}`),
    },
  })
  open.push(transport)
  return { transport, sockets, counters, received, address: addressOf(ip, sockets.port) }
}

const bytes = Buffer.from('abc')

test('datagrams and exchanges are sent from the listen address', async () => {
  const ip = process.platform === 'linux' ? '127.0.0.9' : '127.0.0.1'
  const [a, b] = [await startTransport(ip), await startTransport()]
  a.transport.send({ to: b.address, bytes })
  a.transport.exchange({ exchange: 7, to: b.address, bytes, answered: true, timeoutMs: 60_000 })
  a.transport.exchange({ exchange: 8, to: b.address, bytes, answered: false, timeoutMs: 60_000 })
  await until('all packets arrive', () => b.received.length === 3 && a.received.length === 1)
  expect(b.received.toSorted()).toEqual([
    `datagram abc from ${a.address}`,
    `request abc from ${ip}`,
    `request abc from ${ip}`,
  ])
  expect(a.received).toEqual(['exchanged 7 cba'])
})

test('an exchange with a grace period reports its connection, and outlasts one without', async () => {
  // The test fires the timers, because a real timeout could expire before the connection is established.
  const timers = new Set<() => void>()
  const after: Clock['after'] = (_ms, callback) => {
    timers.add(callback)
    return () => timers.delete(callback)
  }
  const { transport, received } = await startTransport('127.0.0.1', [], { ...systemClock, after })
  let requests = 0
  const silent = createServer((socket) => socket.once('data', () => requests++).on('error', () => {}))
  silent.listen(0, '127.0.0.1')
  await once(silent, 'listening')
  const to = addressOf('127.0.0.1', silent.address().port)
  transport.exchange({ exchange: 7, to, bytes, answered: true, timeoutMs: 500, graceMs: 60_000 })
  await until('the connection is reported', () => received.length === 1)
  transport.exchange({ exchange: 8, to, bytes, answered: true, timeoutMs: 600, graceMs: 0 })
  await until('both requests arrive', () => requests === 2)
  for (const fire of [...timers]) fire()
  await until('an exchange ends', () => received.length === 2)
  expect(received).toEqual(['connected 7', 'exchanged 8 nothing'])
  silent.close()
})

test('an invalid IP address is never resolved as a name', async () => {
  const { transport, counters, received } = await startTransport()
  for (const to of ['[:::::]:5', '01.2.3.4:5'] as Address[]) {
    transport.send({ to, bytes })
    transport.exchange({ exchange: 7, to, bytes, answered: true, timeoutMs: 60_000 })
  }
  expect(received).toEqual([])
  await until('both exchanges end', () => received.length === 2)
  expect(received).toEqual(['exchanged 7 nothing', 'exchanged 7 nothing'])
  expect(counters).toMatchObject({ sendFailures: 2, exchangesRefused: 2 })
})

test('a datagram from port 0 and an oversized one are dropped', async () => {
  const { sockets, received, counters } = await startTransport()
  const from = { address: '127.0.0.1', family: 'IPv4', size: 3 }
  sockets.udp.emit('message', bytes, { ...from, port: 0 })
  sockets.udp.emit('message', Buffer.alloc(1_401), { ...from, port: 5 })
  sockets.udp.emit('message', Buffer.from('x'.repeat(1_400)), { ...from, port: 5 })
  expect(received).toHaveLength(1)
  expect(counters.oversized).toBe(1)
})

test('requests and responses with the wrong encryption are refused', async () => {
  const [plain, sealed, other] = [
    await startTransport(),
    await startTransport('127.0.0.1', ['s']),
    await startTransport('127.0.0.1', ['t']),
  ]
  plain.transport.send({ to: sealed.address, bytes })
  other.transport.exchange({ exchange: 7, to: sealed.address, bytes, answered: true, timeoutMs: 60_000 })
  sealed.transport.send({ to: plain.address, bytes })
  await until(
    'all refused',
    () => sealed.received.length === 2 && plain.received.length === 1 && other.received.length === 2,
  )
  expect(sealed.received.toSorted()).toEqual([
    `refused plain from ${plain.address}`,
    'refused undecryptable from 127.0.0.1',
  ])
  expect(plain.received).toEqual([`refused encrypted from ${sealed.address}`])
  expect(other.received).toEqual([`refused undecryptable from ${sealed.address}`, 'exchanged 7 nothing'])
})

test('no handler is called after close', async () => {
  const [a, b] = [await startTransport(), await startTransport()]
  const idle = connect(b.sockets.port, '127.0.0.1')
  idle.on('error', () => {})
  await once(idle, 'connect')
  a.transport.exchange({ exchange: 7, to: '127.0.0.1:1' as Address, bytes, answered: true, timeoutMs: 60_000 })
  await Promise.all([a.transport.close(), b.transport.close()])
  open.splice(0)
  await until('connections are ended', () => idle.destroyed)
  expect(a.received).toEqual([])
})
