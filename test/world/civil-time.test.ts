/** Civil time in simulated clusters that lose power, and whose wall clocks are wrong. */
import { describe, expect, test } from 'vitest'
import { CIVIL_TIME_GATE, civilNow, civilOfTimestamp, toCivil } from '../../src/base/civil-time.ts'
import type { TenantId } from '../../src/base/ids.ts'
import { civilDueTime } from '../../src/delayed/index.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, TENANT } from './scripted-client.ts'
import { settledCluster } from './settled-cluster.ts'
import { BrokerWorld } from './world.ts'

const HOUR_MS = 3_600_000
const YEAR_MS = 365 * 24 * HOUR_MS
const acme = TENANT as TenantId

async function cluster(nodes: number): Promise<BrokerWorld> {
  if (nodes > 1) return settledCluster(5, nodes)
  const it = new BrokerWorld({ seed: 5, nodes })
  it.start(it.machines[0]!)
  await it.untilReady()
  await it.world.run(1_000)
  return it
}

function trueMs({ machines: [first] }: BrokerWorld): number {
  return first!.process.clock().now() - first!.process.skewMs
}

async function powerCut(it: BrokerWorld, offMs: number, skewsMs: readonly number[] = []): Promise<void> {
  for (const machine of it.machines) it.crash(machine, { powerLoss: true })
  await it.world.run(offMs)
  for (const machine of it.machines) {
    machine.process.skewMs = skewsMs[machine.index] ?? 0
    it.start(machine)
  }
  await it.untilReady()
}

/** Records events, and checks that every node reports for each the time that was first reported. */
class Events {
  readonly #it: BrokerWorld
  readonly #events: { timeMs: number; civilMs: number }[] = []

  constructor(it: BrokerWorld) {
    this.#it = it
  }

  /** Returns how far the new event's civil time is from the true time. */
  async add(machine: Machine = this.#it.up.at(-1)!): Promise<number> {
    const { clock } = machine.node!
    for (const { node } of this.#it.up) await this.#it.world.resolve(node!.clock.civil.settling ?? Promise.resolve())
    const [timeMs, atMs] = [clock.now(), trueMs(this.#it)]
    this.#events.push({ timeMs, civilMs: toCivil(clock, timeMs) })
    const reported = this.#events.map(({ civilMs }) => civilMs)
    expect(reported).toEqual(reported.toSorted((a, b) => a - b))
    for (const { node } of this.#it.up) {
      expect(this.#events.map((each) => toCivil(node!.clock, each.timeMs))).toEqual(reported)
    }
    return Math.abs(reported.at(-1)! - atMs)
  }
}

describe.each([1, 3])('on %i nodes', (nodes) => {
  test('events keep their true times through outages, short reboots and restarts', async () => {
    const it = await cluster(nodes)
    const events = new Events(it)
    expect(it.up[0]!.node!.ranges.isOpen(CIVIL_TIME_GATE)).toBe(true)
    expect(await events.add()).toBeLessThan(600)
    for (const offMs of [12 * HOUR_MS, 2_000, 3 * HOUR_MS]) {
      await powerCut(it, offMs)
      expect(await events.add()).toBeLessThan(600)
      for (const machine of it.machines) it.kill(machine)
      for (const machine of it.machines) it.start(machine)
      await it.untilReady()
      expect(await events.add()).toBeLessThan(600)
    }
  })

  test('a boot with an old date reverses no order and expires nothing, and its correction is followed', async () => {
    const it = await cluster(nodes)
    const events = new Events(it)
    ;(await connected(it, it.up[0]!, { id: 'device', filters: ['t'], ...PERSISTENT_SESSION })).line.cut()
    const publisher = await connected(it, it.up[0]!, { id: 'publisher' })
    await it.world.resolve(publisher.publish('t', 'kept', { properties: { messageExpiryInterval: 600 } }))
    await events.add()
    await powerCut(it, 12 * HOUR_MS, [-YEAR_MS, -YEAR_MS, -YEAR_MS])
    expect(await events.add()).toBeLessThan(12 * HOUR_MS)
    for (const { process } of it.machines) process.skewMs = 0
    await it.world.run(4_000)
    expect(await events.add()).toBeLessThan(600)
    const device = await connected(it, it.up[0]!, { id: 'device', ...PERSISTENT_SESSION })
    await it.world.run(500)
    expect(device.got).toEqual(['kept'])
  })

  test('civil time returns from a future date', async () => {
    const it = await cluster(nodes)
    const events = new Events(it)
    await events.add()
    for (const skewMs of [YEAR_MS, 0]) {
      for (const { process } of it.machines) process.skewMs = skewMs
      await it.world.run(4_000)
      expect(Math.abs(civilNow(it.up[0]!.node!.clock) - trueMs(it) - skewMs)).toBeLessThan(600)
    }
    expect(await events.add()).toBeLessThan(600)
  })

  test('a delayed message for a Unix time is on time after an outage, and a delay does not count it', async () => {
    const it = await cluster(nodes)
    ;(await connected(it, it.up[0]!, { id: 'device', filters: ['t'], ...PERSISTENT_SESSION })).line.cut()
    const publisher = await connected(it, it.up[0]!, { id: 'publisher' })
    const startSeconds = Math.ceil(trueMs(it) / 1_000)
    const dueSeconds = startSeconds + 12 * 3_600 + 30
    const delays = { delay: 60, after: dueSeconds, during: startSeconds + 3_600, later: dueSeconds + 600 }
    for (const [payload, seconds] of Object.entries(delays)) {
      expect((await it.world.resolve(publisher.publish(`$delayed/${seconds}/t`, payload))).code).toBeLessThan(0x80)
    }
    await powerCut(it, 12 * HOUR_MS)
    const { clock, services } = it.up[0]!.node!
    const device = await connected(it, it.up[0]!, { id: 'device', ...PERSISTENT_SESSION })
    await it.world.run(dueSeconds * 1_000 - trueMs(it) - 20)
    expect(device.got).toEqual(['during'])
    const listed = []
    let after: string | null = null
    do {
      const page = await it.world.resolve(services.parts.delayed.list(acme, { filter: null, after, limit: 1 }))
      listed.push(...page.messages)
      after = page.next
    } while (after !== null)
    const dueTimes = listed.map((each) => civilDueTime(clock, each) / 1_000 - dueSeconds)
    expect(dueTimes).toEqual([0, expect.closeTo(20, -1.5), 600])
    expect(civilOfTimestamp(clock, listed[0]!.message.timestamp) / 1_000).toBeCloseTo(startSeconds, -1)
    await it.world.run(1_000)
    expect(device.got).toEqual(['during', 'after'])
    await it.world.run(40_000)
    expect(device.got).toEqual(['during', 'after', 'delay'])
  })
})

test.each([YEAR_MS, -YEAR_MS])(
  'one clock that is off by %i ms changes no time, whichever node has it',
  async (skewMs) => {
    const it = await cluster(3)
    const events = new Events(it)
    for (const wrong of it.machines) {
      const skewsMs = it.machines.map((machine) => (machine === wrong ? skewMs : 0))
      for (const { process, index } of it.machines) process.skewMs = skewsMs[index]!
      await it.world.run(4_000)
      expect(await events.add(wrong)).toBeLessThan(600)
      await powerCut(it, 12 * HOUR_MS, skewsMs)
      expect(await events.add(wrong)).toBeLessThan(600)
    }
  },
)

test('a message that waits for the quorum after an outage has the time of its arrival', async () => {
  const it = await cluster(3)
  ;(await connected(it, it.up[0]!, { id: 'device', filters: ['t'], ...PERSISTENT_SESSION })).line.cut()
  for (const machine of it.machines) it.crash(machine, { powerLoss: true })
  await it.world.run(12 * HOUR_MS)
  const sentMs = trueMs(it)
  const published = []
  for (const machine of it.machines) {
    it.start(machine)
    const publisher = await connected(it, machine, { id: machine.name })
    published.push(publisher.publish('t', machine.name))
  }
  expect((await it.world.resolve(Promise.all(published))).map(({ code }) => code)).toEqual([0, 0, 0])
  await new Events(it).add()
  const { clock, services } = it.up[0]!.node!
  const { inboxes } = await it.world.resolve(services.parts.inbox.exporter.page('sessions', acme, null))
  const times = inboxes[0]!.entries.map(({ entry }) => civilOfTimestamp(clock, entry.message!.timestamp) - sentMs)
  expect(
    times.map((ms) => ms > -600 && ms < trueMs(it) - sentMs + 600),
    String(times),
  ).toEqual([true, true, true])
})

test('machines that lose power one after another keep the times of the last events', async () => {
  const it = await cluster(3)
  const events = new Events(it)
  for (const first of it.machines) {
    it.crash(first, { powerLoss: true })
    await it.world.run(30_000)
    await events.add()
    await powerCut(it, HOUR_MS)
    expect(await events.add()).toBeLessThan(600)
  }
})

test('a node that has lost its clock checkpoint takes the timeline from the metadata', async () => {
  const it = await cluster(1)
  const events = new Events(it)
  await events.add()
  await powerCut(it, 12 * HOUR_MS)
  await it.world.run(2_000)
  await events.add()
  const only = it.machines[0]!
  it.kill(only)
  only.time.checkpoint = null
  await it.world.run(5_000)
  it.start(only)
  await it.untilReady()
  expect(await events.add()).toBeLessThan(600)
})
