/** Civil time in simulated clusters that lose power, and whose wall clocks are wrong. */

import { describe, expect, test, vi } from 'vitest'
import { civilNow, civilOfTimestamp, toCivil } from '../../../src/base/time/civil-time.ts'
import { ALL_GATES } from '../../../src/cluster/feature-gates.ts'
import { messageEnvelope } from '../../../src/connectors/envelope.ts'
import { outboundMapping } from '../../../src/connectors/kafka/mapping.ts'
import { InboxConnectorQueues } from '../../../src/connectors/queue/queues.ts'
import { civilDueTime } from '../../../src/delayed/index.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { ApiPublisher } from '../../../src/features/messages/publisher.ts'
import { FeatureGateAdmin } from '../../../src/features/ranges/feature-gates.ts'
import { StreamHistory } from '../../../src/features/stream/history.ts'
import { TIMELINE_SETTING } from '../../../src/kv/meta/coprocessor.ts'
import { MetaState } from '../../../src/kv/meta/state.ts'
import { REASON } from '../../../src/mqtt/codec/index.ts'
import type { FilterRequest } from '../../../src/mqtt/session/effects.ts'
import { locateStream } from '../../../src/mqtt/subscriptions/stream-requests.ts'
import type { Stream } from '../../../src/stream/index.ts'
import { kafkaConnector } from '../../modules/connectors/kafka/fixtures.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, TENANT } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { BrokerWorld } from './world.ts'

const HOUR_MS = 3_600_000
const YEAR_MS = 365 * 24 * HOUR_MS
const OLDER_GATES = ALL_GATES.filter((gate) => gate !== 'civil-time')
const acme = TENANT as TenantId

async function cluster(nodes: number, gates = ALL_GATES): Promise<BrokerWorld> {
  const it = new BrokerWorld({ seed: 5, nodes, gates })
  if (nodes > 1) return settle(it)
  it.start(it.machines[0]!)
  await it.untilReady()
  await it.world.run(1_000)
  return it
}

/** A cluster that was founded without the gate `civil-time`, and was then upgraded with its gates held. */
async function heldCluster(nodes: number): Promise<BrokerWorld> {
  const it = await cluster(nodes, OLDER_GATES)
  await holdGates(it, true)
  it.declare(ALL_GATES)
  return it
}

function holdGates(it: BrokerWorld, held: boolean): Promise<unknown> {
  const { ranges, clock } = it.up[0]!.node!
  const gates = new FeatureGateAdmin({ meta: ranges.metaRanges, local: ranges.meta, clock, names: { of: (id) => id } })
  return it.world.resolve(gates.hold(held))
}

/** Creates the stream `s`, which keeps the messages of the topic `t` for 3 minutes. */
async function createStream(it: BrokerWorld): Promise<Stream> {
  const { catalog } = it.up[0]!.node!.dataPlane.parts.streams
  const definition = { name: 's', filters: ['t'], retentionMs: 180_000, retentionBytes: 1 << 20, partitions: 1 }
  await it.world.resolve(catalog.create({ tenant: acme, ...definition }))
  await it.world.run(2_000)
  return (await it.world.resolve(catalog.find(acme, 's')))!
}

async function readStream(it: BrokerWorld, stream: Stream, machine = it.up[0]!): Promise<string[]> {
  const { clock, dataPlane } = machine.node!
  const history = new StreamHistory(dataPlane.parts.streams.store, clock)
  const { messages } = await it.world.resolve(history.read(stream, { reverse: false, limit: 10 }, async () => {}))
  return messages.map(({ time }) => time)
}

/** Publishes to the topic `t`, and returns the true time of that. */
async function publish(it: BrokerWorld): Promise<number> {
  const publisher = await connected(it, it.up[0]!, { id: 'publisher' })
  const atMs = trueMs(it)
  expect((await it.world.resolve(publisher.publish('t', 'payload'))).code).toBe(0)
  return atMs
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
    expect(it.up[0]!.node!.ranges.meta.state.isFormed).toBe(true)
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

  test('a wrong wall clock expires no stream early', async () => {
    const it = await cluster(nodes)
    const stream = await createStream(it)
    await publish(it)
    const times = await readStream(it, stream)
    expect(times).toHaveLength(1)
    for (const skewMs of [YEAR_MS, -YEAR_MS]) {
      for (const { process } of it.machines) process.skewMs = skewMs
      await it.world.run(20_000)
      expect(await readStream(it, stream)).toEqual(times)
    }
    await powerCut(it, HOUR_MS, [YEAR_MS, YEAR_MS, YEAR_MS])
    await it.world.run(60_000)
    expect(await readStream(it, stream)).toEqual(times)
    await it.world.run(150_000)
    expect(await readStream(it, stream)).toEqual([])
  })

  test('events of a release without a stored timeline have their true times after an outage, and keep them', async () => {
    const it = await cluster(nodes, OLDER_GATES)
    const formed = vi.spyOn(MetaState.prototype, 'isFormed', 'get').mockReturnValue(true)
    const stream = await createStream(it)
    formed.mockRestore()
    await it.world.resolve(
      it.up[0]!.node!.ranges.metaSettings.write('timeline', [{ ...TIMELINE_SETTING, value: null, expected: null }]),
    )
    const trueTimes = [await publish(it)]
    await powerCut(it, 12 * HOUR_MS)
    await it.world.run(5_000)
    trueTimes.push(await publish(it))
    for (const isOpen of [false, true]) {
      if (isOpen) {
        for (const machine of it.machines) await it.stop(machine)
        it.declare(ALL_GATES)
        for (const machine of it.machines) it.start(machine)
        await it.untilReady()
        await it.world.runUntil(() => it.machines.every(({ node }) => node!.ranges.meta.state.isFormed))
      }
      await it.world.run(2_000)
      for (const machine of it.machines) {
        expect(machine.node!.ranges.meta.state.isFormed).toBe(isOpen)
        const times = (await readStream(it, stream, machine)).map((time) => Date.parse(time))
        expect(times).toEqual(trueTimes.map((ms) => expect.closeTo(ms, -2)))
      }
    }
  })

  test("the HTTP envelope and Kafka's timestamp have the true time, in every attempt", async () => {
    const it = await cluster(nodes)
    const connector = kafkaConnector({ tenant: acme, partitions: 1, out: [{ filter: 't', topic: 'lake' }] })
    const toRecords = outboundMapping(connector.definition)
    const queues = () => {
      const { dataPlane, settings, clock, events } = it.up.at(-1)!.node!
      const { parts } = dataPlane
      const publisher = new ApiPublisher({
        ...parts,
        settings,
        clock,
        packetBytesMax: 1_024,
      })
      return new InboxConnectorQueues({ ...parts, publisher, events, clock, random: it.world.random })
    }
    await it.world.resolve(queues().ensure(connector))
    let earlier: number[] = []
    for (let outages = 0; outages < 3; outages++) {
      if (outages > 0) await powerCut(it, 12 * HOUR_MS)
      const atMs = await publish(it)
      const queue = await it.world.resolve(queues().open(connector, 0, () => {}))
      const messages = []
      while (messages.length <= outages) messages.push(...(await it.world.resolve(queue.read(10, 1e6))))
      const times = messages.map((each) => messageEnvelope(acme, each).timeMs)
      expect(times).toEqual([...earlier, expect.closeTo(atMs, -3)])
      expect(messages.flatMap(toRecords).map(({ timeMs }) => timeMs)).toEqual(times)
      earlier = times
    }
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
    const { clock, dataPlane } = it.up[0]!.node!
    const device = await connected(it, it.up[0]!, { id: 'device', ...PERSISTENT_SESSION })
    await it.world.run(dueSeconds * 1_000 - trueMs(it) - 20)
    expect(device.got).toEqual(['during'])
    const listed = []
    let after: string | null = null
    do {
      const page = await it.world.resolve(dataPlane.parts.delayed.list(acme, { filter: null, after, limit: 1 }))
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
  const { clock, dataPlane } = it.up[0]!.node!
  const { inboxes } = await it.world.resolve(dataPlane.parts.inbox.exporter.page('sessions', acme, null))
  const times = inboxes[0]!.entries.map(({ entry }) => civilOfTimestamp(clock, entry.message!.timestamp) - sentMs)
  expect(
    times.map((ms) => ms > -600 && ms < trueMs(it) - sentMs + 600),
    String(times),
  ).toEqual([true, true, true])
})

test('without a quorum after an outage, stream requests fail instead of waiting', async () => {
  const it = await cluster(3)
  const stream = await createStream(it)
  await publish(it)
  const times = await readStream(it, stream)
  for (const machine of it.machines) it.crash(machine, { powerLoss: true })
  await it.world.run(HOUR_MS)
  it.start(it.machines[0]!)
  await it.world.run(2_000)
  await expect(readStream(it, stream)).rejects.toThrow('Civil time is not yet known')
  const { clock, dataPlane } = it.up[0]!.node!
  const request = { filter: '$stream/s@earliest' } as FilterRequest
  const located = locateStream({ clock, streams: dataPlane.parts.streams }, acme, request, null, false)
  expect(await it.world.resolve(located)).toEqual({
    refusal: REASON.SERVER_UNAVAILABLE,
    reason: expect.stringContaining('Civil time is not yet known'),
  })
  for (const machine of it.machines) it.start(machine)
  await it.untilReady()
  expect(await readStream(it, stream)).toEqual(times)
})

test('with the gate held, a node with a wrong clock waits for the other clocks after an outage', async () => {
  const it = await heldCluster(3)
  for (const machine of it.machines) it.crash(machine, { powerLoss: true })
  await it.world.run(HOUR_MS)
  const [right, wrong] = it.machines as [Machine, Machine]
  wrong.process.skewMs = YEAR_MS
  for (const machine of [right, wrong]) it.start(machine)
  const { clock } = wrong.node!
  await it.world.runUntil(() => clock.rank % 2 === 0)
  await it.world.resolve(clock.civil.settling ?? Promise.resolve())
  expect(Math.abs(civilNow(clock) - trueMs(it))).toBeLessThan(600)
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
