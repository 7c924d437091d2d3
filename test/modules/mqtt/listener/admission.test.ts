/** Admission control on real sockets: connections that wait as bare handles, and a listener that falls behind. */
import { connect as connectTls } from 'node:tls'
import { afterAll, expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { QueueingDelay } from '../../../../src/base/scheduling/queueing-delay.ts'
import { Scheduler } from '../../../../src/base/scheduling/scheduler.ts'
import { systemClock } from '../../../../src/base/time/clock.ts'
import { AdmissionControl } from '../../../../src/mqtt/admission/index.ts'
import { LIMIT_INITIAL } from '../../../../src/mqtt/admission/limit.ts'
import { encodePacket } from '../../../../src/mqtt/codec/index.ts'
import type { AcceptedConnection } from '../../../../src/mqtt/listener/index.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { until } from '../../../support/wait.ts'
import { connectOf } from '../session/values.ts'
import { Authority, Client, cleanup, dial, NO_TLS, open } from './harness.ts'

const authority = new Authority()
afterAll(() => authority.remove())
const CONNECT = encodePacket(connectOf(), 5)
const DISCONNECT = Buffer.from([0xe0, 0])

/** Admission control in which no lane has a place left, until `free` is called. Its clock stands still. */
function saturated() {
  const world = new World({ seed: 1 })
  const admissionControl = new AdmissionControl({
    clock: world.clock,
    fillingConsumers: async () => [{ inbox: 'billing', address: null }],
    log: silentLogger,
    delay: new QueueingDelay(),
    schedule: setImmediate,
    freeConnections: () => 10_000,
  })
  const applicant = { onAdmitted: () => true, onRefused: () => {} }
  const tickets = Array.from({ length: 2 * LIMIT_INITIAL + 1 }, (_, i) =>
    admissionControl.enter(applicant, { name: `t${i}`, isVerified: true }, 0),
  )
  const free = () => tickets.reverse().map((ticket) => admissionControl.end(ticket))
  const metric = (name: string, outcome?: string) => {
    let found = 0
    const note = (metric: string, _help: string, value: number, labels?: { outcome?: string }) => {
      if (metric === `flockmq_mqtt_admission_${name}` && labels?.outcome === outcome) found = value
    }
    admissionControl.collect({ gauge: note, counter: note, histogram: () => {} })
    return found
  }
  // The listener reads a connection once when it accepts it, so give the client's first bytes time to arrive.
  const pace = (accept: () => void) => void setTimeout(accept, 50)
  return { world, context: { admissionControl, pace }, free, waiting: () => metric('waiting') - 1, metric }
}

test('a plain connection waits without a transport, and is not served if its client has given up', async () => {
  const { context, free, waiting } = saturated()
  const { listener, seen } = await open({}, context)
  const [patient, gone, pipelined] = [dial(listener), dial(listener), dial(listener)]
  patient.socket.write(CONNECT)
  gone.socket.end(CONNECT)
  pipelined.socket.end(Buffer.concat([CONNECT, DISCONNECT]))
  await until(() => waiting() === 3)
  expect(seen).toEqual([])
  free()
  await until(() => gone.closed && seen.length === 2)
  expect(seen.map(({ bytes }) => bytes).sort()).toEqual([CONNECT.length, CONNECT.length + DISCONNECT.length])
  await until(() => listener.counters.open === 1)
})

test('a waiting connection that is refused gets a CONNACK in MQTT 5, and a close in 3.1.1', async () => {
  const { context, waiting } = saturated()
  const { listener } = await open({}, context)
  const [five, four] = [dial(listener), dial(listener)]
  five.socket.write(CONNECT)
  four.socket.write(encodePacket(connectOf({ version: 4 }), 4))
  await until(() => waiting() === 2)
  context.admissionControl.close()
  await until(() => five.closed && four.closed)
  expect([five.received, four.received]).toEqual(['\x20\x03\x00\x89\x00', ''])
  expect(listener.counters.open).toBe(0)
})

test('a TLS connection waits before its handshake, which is skipped if its client has given up', async () => {
  const { context, free, waiting, metric } = saturated()
  const tls = { ...NO_TLS, ...authority.issue('server', '/CN=localhost') }
  const { listener, seen } = await open({ type: 'tls', tls }, context)
  const [patient, gone] = [0, 1].map(
    () => new Client(connectTls({ host: '127.0.0.1', port: listener.port, rejectUnauthorized: false })),
  )
  patient!.socket.write('hello')
  await until(() => waiting() === 2)
  gone!.socket.destroy()
  await until(() => gone!.closed)
  expect(listener.counters.handshaking).toBe(0)
  free()
  await until(() => seen[0]?.text() === 'hello' && listener.counters.open === 1)
  expect([metric('waits_total', 'admitted'), listener.counters.handshakeAborted]).toEqual([1, 0])
})

test('a TLS handshake counts against the limit while it waits for the broker, but not for a silent client', async () => {
  const { world, context, free, waiting, metric } = saturated()
  const turns: (() => void)[] = []
  const scheduler = new Scheduler({ clock: world.clock, defer: (turn) => turns.push(turn) })
  const tls = { ...NO_TLS, ...authority.issue('server', '/CN=localhost') }
  const { listener, seen } = await open({ type: 'tls', tls }, { ...context, scheduler })
  const client = new Client(connectTls({ host: '127.0.0.1', port: listener.port, rejectUnauthorized: false }))
  client.socket.write('hello')
  dial(listener)
  await until(() => waiting() === 2)
  free()
  await until(() => listener.counters.handshaking === 2 && turns.length > 0)
  expect(metric('in_progress')).toBe(2)
  await world.run(2_000)
  expect(metric('in_progress')).toBe(1)
  for (const turn of turns.splice(0)) turn()
  await until(() => seen[0]?.text() === 'hello')
})

test.each([
  ['off', CONNECT],
  ['required', Buffer.concat([Buffer.from('PROXY TCP4 192.0.2.7 192.0.2.1 1 2\r\n'), CONNECT])],
] as const)(
  'a connection waits for a worker, which gets what was read from it (PROXY %s)',
  async (proxyProtocol, bytes) => {
    const { context, free, waiting, metric } = saturated()
    const worker = await open({ proxyProtocol }, { handoff: { role: 'adopts', register: () => {}, notify: () => {} } })
    const dispatch = ({ handle, received, sent }: AcceptedConnection) => {
      worker.listener.adopt(handle, received)
      sent()
    }
    const main = await open(
      { proxyProtocol },
      { ...context, handoff: { role: 'accepts', dispatch, isFull: () => false, share: () => {} } },
    )
    const client = dial(main.listener)
    client.socket.write(bytes)
    await until(() => waiting() === 1)
    free()
    await until(() => worker.seen[0]?.bytes === CONNECT.length)
    client.socket.write('more')
    await until(() => worker.seen[0]!.text() === `${CONNECT.toString('latin1')}more`)
    expect(metric('in_progress')).toBe(0)
  },
)

test('a consumer whose CONNECT arrives while it waits for a worker goes first', async () => {
  const { world, context, free, waiting } = saturated()
  const passed: boolean[] = []
  const dispatch = ({ handle, received, sent }: AcceptedConnection) => {
    passed.push(received?.includes('billing') === true)
    handle.close()
    sent()
  }
  const handoff = { role: 'accepts', dispatch, isFull: () => false, share: () => {} } as const
  const { listener } = await open({}, { ...context, handoff })
  const clients = [dial(listener), dial(listener), dial(listener)]
  await until(() => waiting() === 3)
  await new Promise((written) => clients[1]!.socket.write(encodePacket(connectOf({ clientId: 'billing' }), 5), written))
  await world.run(400)
  free()
  await until(() => passed.length === 3)
  expect(passed).toEqual([true, false, false])
})

test.skipIf(process.platform === 'win32')(
  'a listener that falls behind accepts many connections per turn',
  async () => {
    let [turn, isRunning, skewMs] = [0, true, 0]
    const acceptedByTurn = new Map<number, number>()
    // Every turn seems to take 100 ms.
    const clock = { ...systemClock, monotonic: () => systemClock.monotonic() + skewMs }
    const count = () => {
      turn++
      skewMs += 100
      if (isRunning) setImmediate(count)
    }
    count()
    cleanup(() => (isRunning = false))
    const { listener, seen } = await open({}, { clock, connectionRatePerSecond: 1e6 }, ({ transport }) => {
      acceptedByTurn.set(turn, (acceptedByTurn.get(turn) ?? 0) + 1)
      transport.destroy()
    })
    let dialed = 0
    const burst = async () => {
      for (let i = 0; i < 20; i++) dial(listener)
      dialed += 20
      await until(() => seen.length === dialed)
      expect(Math.max(...acceptedByTurn.values())).toBeGreaterThanOrEqual(10)
    }
    await until(burst)
    await listener.close()
    const late = dial(listener)
    await until(() => late.closed)
    expect(late.error?.code).toBe('ECONNREFUSED')
  },
)
