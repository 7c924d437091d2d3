import { afterAll, expect, test, vi } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { QueueingDelay } from '../../../../src/base/scheduling/queueing-delay.ts'
import { AdmissionControl } from '../../../../src/mqtt/admission/index.ts'
import type { ListenerType } from '../../../../src/mqtt/listener/index.ts'
import { until } from '../../../support/wait.ts'
import { ManualClock } from '../../plugin/helpers.ts'
import { Authority, dial, NO_TLS, open } from './harness.ts'
import { stalledHandshake, visit } from './tls-clients.ts'

const authority = new Authority()
const tls = { ...NO_TLS, ...authority.issue('server', '/CN=broker') }
afterAll(() => authority.remove())
const UPGRADE =
  'GET /mqtt HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n' +
  `Sec-WebSocket-Protocol: mqtt\r\nSec-WebSocket-Key: ${Buffer.alloc(16).toString('base64')}\r\n\r\n`

async function start(type: ListenerType, handshakesMax = 100) {
  const clock = new ManualClock()
  const delay = new QueueingDelay()
  const admissionControl = new AdmissionControl({
    clock,
    log: silentLogger,
    delay,
    schedule: setImmediate,
    freeConnections: () => 10_000,
  })
  const context = { clock, admissionControl, handshakesMax, handshakeTimeoutMs: 10_000 }
  const opened = await open({ type, tls }, context, ({ transport }) => transport.write(Buffer.of(1)))
  const pass = (seconds: number) => {
    for (let i = 0; i < seconds; i++) clock.advance(1_000)
  }
  return { ...opened, pass, reportedDelays: vi.spyOn(delay, 'record') }
}

test.each(['tls', 'wss', 'https'] as const)('%s: only a complete ClientHello gives a client 60 s', async (type) => {
  const { listener, seen, pass } = await start(type)
  const [silent, partial] = [dial(listener), dial(listener)]
  partial.socket.write(Buffer.of(0x16, 3, 1, 2, 0, 1))
  const [slow, stuck] = [await stalledHandshake(listener.port), await stalledHandshake(listener.port)]
  await until(() => listener.counters.handshaking === 4)
  pass(10)
  await until(() => silent.closed && partial.closed)
  pass(49)
  slow.proceed()
  slow.client.socket.write(UPGRADE)
  await until(() => seen.length === 1 || slow.client.closed)
  expect(seen[0]?.info.handshakeMs).toBe(59_000)
  pass(1)
  await until(() => stuck.client.closed && listener.counters.handshaking === 0)
  expect(listener.counters).toMatchObject({ handshakeTimeouts: 3, open: 1 })
})

test('the WebSocket upgrade gets the timeout plus the time of the TLS handshake', async () => {
  const { listener, seen, pass } = await start('wss')
  const [slow, silent] = [await stalledHandshake(listener.port), await stalledHandshake(listener.port)]
  pass(55)
  for (const { client, proceed } of [slow, silent]) {
    proceed()
    await new Promise((resolve) => client.socket.once('session', resolve))
  }
  pass(64)
  slow.client.socket.write(UPGRADE)
  await until(() => seen.length === 1 || slow.client.closed)
  pass(1)
  await until(() => listener.counters.handshaking === 0)
  expect(listener.counters).toMatchObject({ handshakeTimeouts: 1, open: 1 })
})

test('slow handshakes are limited in number, keep no client out, and do not count as a delay', async () => {
  const { listener, seen, pass, reportedDelays } = await start('tls', 1)
  const stalled = []
  for (let i = 0; i < 20; i++) {
    stalled.push(await stalledHandshake(listener.port))
    pass(1)
  }
  pass(10)
  await until(() => listener.counters.handshakeTimeouts === 4)
  expect((await visit(listener.port)).served).toBe(true)
  for (const { proceed } of stalled) proceed()
  await until(() => seen.length === 17)
  expect(new Set(reportedDelays.mock.calls.map(([name, ms]) => `${name} ${ms}`))).toEqual(new Set(['handshake 0']))
})
