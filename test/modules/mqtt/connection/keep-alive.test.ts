import { expect, test, vi } from 'vitest'
import { SlotList } from '../../../../src/base/collections/slot-list.ts'
import { Scheduler } from '../../../../src/base/scheduling/scheduler.ts'
import { Connection } from '../../../../src/mqtt/connection/connection.ts'
import { ConnectionSweep, type SweepDependencies, type SweptClient } from '../../../../src/mqtt/lifecycle/keep-alive.ts'
import { SessionMemory } from '../../../../src/mqtt/lifecycle/session-memory.ts'
import { TrafficCounters } from '../../../../src/mqtt/metrics/traffic-counters.ts'
import { TenantQuotaUsage } from '../../../../src/tenant/quota/tenant-usage.ts'
import { Loop } from '../../../support/scheduler.ts'
import { tenant } from '../../plugin/helpers.ts'
import { Harness } from './harness.ts'

/** The time of one check, at which 128 connections exceed the shortest background slice. */
const CHECK_MS = 0.25 / 127.5

/** Sweeps connections that buffer one byte each. Live work takes `liveMs` in each turn, and `between` is called then. */
function sweep(count: number, liveMs: number, between = (_add: () => void, _removes: (() => void)[]) => {}) {
  const connections = new SlotList<SweptClient>()
  const perTurn = [0]
  let nowMs = 0
  const connection = {
    heldBytes: 1,
    traffic: new TrafficCounters(),
    inFlight: 0,
    deadlineMs: Infinity,
    quota: new TenantQuotaUsage(tenant('t')),
    checkOutput: () => {
      perTurn[perTurn.length - 1]!++
      nowMs += CHECK_MS
    },
  } as unknown as SweptClient
  const removes = Array.from({ length: count }, () => connections.add(connection))
  const loop = new Loop()
  const clock = { monotonic: () => nowMs, after: () => () => {} }
  const services = { clock, scheduler: new Scheduler({ clock, defer: loop.defer }) } as unknown as SweepDependencies
  const told: number[] = []
  const memory = new SessionMemory()
  new ConnectionSweep(connections, services, memory).run(() =>
    told.push(connection.quota.totals.sessionMemoryBytes.own),
  )
  while (told.length === 0) {
    between(() => connections.add(connection), removes)
    perTurn.push(0)
    nowMs += liveMs
    loop.turn()
  }
  return { perTurn, told, nowMs, memory, quota: connection.quota }
}

test("a tenant's buffered bytes count until a sweep finds none", () => {
  const { memory, quota } = sweep(300, 0)
  expect(quota.totals.sessionMemoryBytes.own).toBe(300)
  memory.endSweep()
  expect(quota.totals.sessionMemoryBytes.own).toBe(0)
})

test('a few connections are swept synchronously', () => {
  expect(sweep(0, 0)).toMatchObject({ perTurn: [0], told: [0] })
  expect(sweep(127, 0)).toMatchObject({ perTurn: [127], told: [127] })
})

test('the sweep yields to an idle event loop after the shortest background slice', () => {
  const { perTurn, told } = sweep(100_000, 0.1)
  expect([Math.max(...perTurn), told]).toEqual([128, [100_000]])
})

test('on a busy event loop the sweep uses larger slices, and 40 ms of checks finish before the next tick', () => {
  const { perTurn, told, nowMs } = sweep(20_000, 10)
  expect([Math.round(Math.max(...perTurn) * CHECK_MS * 10), told]).toEqual([25, [20_000]])
  expect(nowMs).toBeLessThanOrEqual(200)
})

test('the sweep ends even if connections are added or all are removed meanwhile', () => {
  const crowd = (add: () => void) => Array.from({ length: 200 }, add)
  expect(sweep(1_000, 0, crowd).told).toEqual([1_000])
  const leave = (_: unknown, removes: (() => void)[]) => removes.map((remove) => remove())
  expect(sweep(1_000, 0, leave).told).toEqual([128])
})

test('with many clients, the last one also times out, and buffered bytes are counted once', async () => {
  const harness = await new Harness().start()
  const clients = Array.from({ length: 300 }, () => harness.begin({ keepAliveSeconds: 2 }))
  const run = (ms: number) => harness.pass(ms)
  await run(500)
  for (const client of clients) await client.expect('connack')
  // The beginning of a packet.
  for (const { transport } of clients) transport.send(Buffer.from([0x30, 10, 0]))
  await run(1_000)
  const held = harness.metric('flockmq_mqtt_held_bytes')
  expect(held).toBeGreaterThanOrEqual(300 * 3)
  expect(harness.metric('flockmq_tenant_held_bytes')).toBe(held)
  expect(clients.filter(({ closed }) => closed)).toHaveLength(0)
  await run(2_500)
  expect(clients.filter(({ closed }) => closed)).toHaveLength(300)
})

test('an idle connection is skipped until its next input, output or deadline', async () => {
  const harness = await new Harness().start()
  const subscriber = await harness.subscriber('a', 1, { keepAliveSeconds: 10 })
  const publisher = await harness.connect({ keepAliveSeconds: 0 })
  const checks = vi.spyOn(Connection.prototype, 'checkOutput')
  const checksIn = async (ms: number) => {
    checks.mockClear()
    await harness.run(ms)
    return checks.mock.calls.length
  }
  await checksIn(1_000)
  expect(await checksIn(5_000)).toBe(0)

  // The publisher has input and becomes idle again. The subscriber has output, which stays in flight.
  publisher.publish('a', 'x', { qos: 1, packetId: 1 })
  const { packetId } = await subscriber.expect('publish')
  expect(await checksIn(1_000)).toBe(1 + 4)
  subscriber.send({ type: 'puback', packetId, reasonCode: 0, properties: {} })
  expect(await checksIn(14_500)).toBe(1)
  expect(subscriber.closed).toBe(false)
  expect(await checksIn(1_000)).toBe(1)
  expect([subscriber.closed, publisher.closed]).toEqual([true, false])
  checks.mockRestore()
})

test('after a stall of the broker, the packets that wait unread count for keep-alive', async () => {
  const harness = await new Harness().start()
  const pinging = await harness.connect({ keepAliveSeconds: 2 })
  const silent = await harness.connect({ keepAliveSeconds: 2 })
  harness.world.spend(10_010)
  await harness.run(1)
  pinging.send({ type: 'pingreq' })
  await harness.run(1_000)
  expect([pinging.closed, silent.closed]).toEqual([false, true])
})
