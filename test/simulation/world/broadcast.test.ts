/** A message to many sessions delays only its publisher. The sizes are lowered, so that 60 devices need 30 slices. */

import { afterEach, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import type { Step } from '../../../src/base/scheduling/scheduler.ts'
import { StoredSessionWalk } from '../../../src/dist/match/session-walk.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { NO_BYTES, NO_EXPIRY } from '../../../src/domain/message.ts'
import { THRESHOLD_TABLE } from '../../../src/domain/thresholds.ts'
import { Connection } from '../../../src/mqtt/connection/connection.ts'
import { SessionBroadcasts } from '../../../src/mqtt/routing/broadcast/session-broadcasts.ts'
import type { TenantSettings } from '../../../src/plugin/index.ts'
import type { Machine } from './node.ts'
import { saveRules } from './save-rules.ts'
import { connected, PERSISTENT_SESSION, type ScriptedClient } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { BrokerWorld } from './world.ts'

const DEVICES = 60
const ALL = 'fleet/all'
const range = (length: number) => Array.from({ length }, (_, i) => i)
const nameOf = (index: number) => `d${String(index).padStart(2, '0')}`
let tenants = 0

afterEach(() => void vi.restoreAllMocks())

function cluster(): Promise<BrokerWorld> {
  const it = new BrokerWorld({ seed: 1, nodes: 3 })
  it.broadcastSizes = { sessionsMax: 5, cleanSessionsMax: 5, slice: 2 }
  return settle(it)
}

interface FleetOptions {
  settings?: Partial<TenantSettings>
  session?: object
  qos?: 0 | 1 | 2
  machines?: Machine[]
}

/** Connects the devices of a new tenant. */
async function fleetOn(it: BrokerWorld, options: FleetOptions = {}) {
  const { settings = {}, session = PERSISTENT_SESSION, qos = 2, machines = it.machines } = options
  const tenant = `t${tenants++}` as TenantId
  for (const { node } of it.up) node!.settings.set(tenant, settings)
  const client = (machine: Machine, id: string, fields: Partial<Parameters<typeof connected>[2]> = {}) =>
    connected(it, machine, { id, username: `${tenant}/u`, ...fields })
  const devices: ScriptedClient[] = []
  for (const i of range(DEVICES)) devices.push(await client(machines[i % machines.length]!, nameOf(i), session))
  await it.world.resolve(Promise.all(devices.map((device) => device.subscribe(ALL, qos))))
  await it.world.run(1_100)
  const reached = () => devices.filter(({ got }) => got.length > 0).length
  return {
    tenant,
    devices,
    client,
    reached,
    /** Runs until the broadcast has begun, and is far from its end. */
    async midway() {
      await it.world.runUntil(() => reached() >= 4)
      expect(reached()).toBeLessThan(DEVICES / 2)
    },
    async expectAll(...payloads: string[]) {
      await it.world.run(3_000)
      expect(devices.map(({ got }) => got)).toEqual(devices.map(() => payloads))
      expect(devices.filter(({ closed }) => closed)).toEqual([])
    },
  }
}

function publishQos0(client: ScriptedClient, topic: string, payload: string): void {
  client.send({ cmd: 'publish', topic, payload, qos: 0, retain: false, dup: false })
}

function delayInserts({ node }: Machine, ms: number): void {
  const { inbox } = node!.dataPlane.parts
  const insert = inbox.insert.bind(inbox)
  vi.spyOn(inbox, 'insert').mockImplementation((...call) => void node!.clock.after(ms, () => insert(...call)))
}

describe('on a healthy cluster', () => {
  let it: BrokerWorld
  let first: Machine
  const resolve = <Result>(promise: Promise<Result>) => it.world.resolve(promise)
  const viaApi = (tenant: TenantId, topic: string, payload: string, qos: 0 | 1 = 1) => {
    const { router, hlc } = first.node!.dataPlane.parts
    const fields = { qos, retain: false, properties: NO_BYTES, expirySeconds: NO_EXPIRY, publisher: '' } as const
    const timestamp = hlc.next(first.node!.clock.now())
    return router.publish('api', tenant, { ...fields, topic, payload: Buffer.from(payload), timestamp })
  }

  beforeAll(async () => {
    it = await cluster()
    first = it.machines[0]!
  })

  test.each([false, true])('waiting messages to the fleet share a walk (queueQos0: %s)', async (queueQos0) => {
    const fleet = await fleetOn(it, { settings: { queueQos0 } })
    const last = fleet.devices.at(-1)!
    await resolve(last.subscribe('own'))
    const backEnd = await fleet.client(first, 'back-end')
    const start = vi.spyOn(SessionBroadcasts.prototype, 'start')
    const burst = range(40).map(String)
    for (const payload of burst) publishQos0(backEnd, ALL, payload)
    publishQos0(backEnd, 'own', 'a')
    for (const payload of ['b', 'c']) publishQos0(backEnd, ALL, payload)
    const acknowledged = backEnd.publish(ALL, 'd')
    publishQos0(backEnd, ALL, 'e')
    await resolve(acknowledged)
    await it.world.run(3_000)
    expect(start.mock.calls.map(([{ messages }]) => messages.length)).toEqual([1, 32, 7, 4])
    // The QoS 1 message may change places with unacknowledged ones at QoS 0.
    for (const { got } of fleet.devices) expect(got.splice(got.indexOf('d'), 1)).toEqual(['d'])
    expect(last.got).toEqual([...burst, 'a', 'b', 'c', 'e'])
    fleet.devices.pop()
    await fleet.expectAll(...burst, 'b', 'c', 'e')
  })

  test.each([
    ['one message each', 30, 1, false],
    ['in turns', 3, 10, false],
    ['while the node is busy', 30, 1, true],
  ])('the waiting broadcasts of several publishers share a walk: %s', async (_, count, each, isBusy) => {
    const fleet = await fleetOn(it)
    const reader = await fleet.client(first, 'reader', { filters: [ALL] })
    const publishers: ScriptedClient[] = []
    for (const i of range(count)) publishers.push(await fleet.client(first, `back-end-${i}`))
    const start = vi.spyOn(SessionBroadcasts.prototype, 'start')
    delayInserts(first, 50)
    const acks = []
    for (const i of range(count * each)) {
      acks.push(publishers[i % count]!.publish(ALL, `${i}`))
      await it.world.run(5)
    }
    if (isBusy) vi.spyOn(first.node!.dataPlane.parts.scheduler, 'exhausted').mockReturnValue(true)
    await resolve(acks[0]!)
    await it.world.run(20)
    expect(reader.got).toEqual(range(30).map(String))
    expect((await resolve(Promise.all(acks))).filter(({ code }) => code !== 0)).toEqual([])
    expect(start.mock.calls.map(([{ messages }]) => messages.length)).toEqual([1, 29])
    await fleet.expectAll(...reader.got)
  })

  test('messages that are broadcasts because of their size share a walk, and a small one keeps its place', async () => {
    const fleet = await fleetOn(it, { qos: 1 })
    const few = fleet.devices.slice(0, 4)
    await resolve(Promise.all(few.map((device) => device.subscribe('firmware'))))
    const publishers = [await fleet.client(first, 'one'), await fleet.client(first, 'two')]
    const { broadcastBytesMax } = THRESHOLD_TABLE.values
    THRESHOLD_TABLE.values.broadcastBytesMax = 1_000
    onTestFinished(() => void Object.assign(THRESHOLD_TABLE.values, { broadcastBytesMax }))
    const start = vi.spyOn(SessionBroadcasts.prototype, 'start')
    delayInserts(first, 50)
    const payloads = range(10).map((i) => `${i}`.repeat(i === 7 ? 1 : 500))
    const acks = []
    for (const [i, payload] of payloads.entries()) {
      acks.push(publishers[i % 2]!.publish('firmware', payload))
      await it.world.run(3)
    }
    await resolve(Promise.all(acks))
    await it.world.run(500)
    expect(start.mock.calls.map(([{ messages }]) => messages.length)).toEqual([1, 6, 2])
    expect(few.map(({ got }) => got)).toEqual(few.map(() => payloads))
  })

  test('the publishers of a shared walk go on in the order in which their next messages arrived', async () => {
    const fleet = await fleetOn(it)
    const [one, two] = [await fleet.client(first, 'one'), await fleet.client(first, 'two')]
    delayInserts(first, 20)
    const publish = async (client: ScriptedClient, payload: string) => {
      void client.publish(ALL, payload)
      await it.world.run(10)
    }
    const started = one.publish(ALL, 'a')
    await publish(one, 'b')
    await publish(two, 'c')
    await resolve(started)
    await publish(two, 'd')
    await publish(one, 'e')
    await fleet.expectAll('a', 'b', 'c', 'd', 'e')
  })

  test("a walk that publishers share takes no other topic, which would delay the others' acknowledgements", async () => {
    const fleet = await fleetOn(it)
    await resolve(Promise.all(fleet.devices.map((device) => device.subscribe('other'))))
    const [one, two] = [await fleet.client(first, 'one'), await fleet.client(first, 'two')]
    const start = vi.spyOn(SessionBroadcasts.prototype, 'start')
    const acks = [one.publish(ALL, 'a'), one.publish(ALL, 'b')]
    await fleet.midway()
    await resolve(Promise.all([...acks, two.publish(ALL, 'c'), two.publish('other', 'd')]))
    expect(start.mock.calls.map(([{ messages }]) => messages.length)).toEqual([1, 2, 1])
    await fleet.expectAll('a', 'b', 'c', 'd')
  })

  describe.each([
    ['persistent', PERSISTENT_SESSION],
    ['clean', {}],
  ])('%s sessions', (_, session) => {
    test("get a publisher's messages once and in order, whatever their topic and QoS", async () => {
      const fleet = await fleetOn(it, { session })
      const last = fleet.devices.at(-1)!
      await resolve(last.subscribe('own'))
      const backEnd = await fleet.client(first, 'back-end')
      const acks = [backEnd.publish(ALL, 'a'), backEnd.publish('own', 'b'), backEnd.publish(ALL, 'c', { qos: 2 })]
      expect((await resolve(Promise.all(acks))).map(({ code }) => code)).toEqual([0, 0, 0])
      publishQos0(backEnd, ALL, 'd')
      publishQos0(backEnd, 'own', 'e')
      await it.world.run(3_000)
      expect(last.got).toEqual(['a', 'b', 'c', 'd', 'e'])
      fleet.devices.pop()
      await fleet.expectAll('a', 'c', 'd')
    })

    test('get one copy for overlapping subscriptions, and none after they have unsubscribed', async () => {
      const fleet = await fleetOn(it, { session })
      await resolve(Promise.all(fleet.devices.slice(20).map((device) => device.subscribe('fleet/+'))))
      const left = fleet.devices.shift()!
      await resolve(left.unsubscribe(ALL))
      await resolve(viaApi(fleet.tenant, ALL, 'a'))
      await fleet.expectAll('a')
      expect(left.got).toEqual([])
    })

    test('get a will, a delayed message and a retained message', async () => {
      const fleet = await fleetOn(it, { session, settings: { delayedPublish: true } })
      const will = { topic: ALL, payload: Buffer.from('offline'), qos: 1 } as const
      const backEnd = await fleet.client(first, 'back-end', { will })
      await resolve(backEnd.publish(`$delayed/1/${ALL}`, 'delayed'))
      await fleet.expectAll('delayed')
      await resolve(backEnd.publish(ALL, 'retained', { retain: true }))
      backEnd.leave('cut')
      await fleet.expectAll('delayed', 'retained', 'offline')
    })
  })

  test("a rule's outputs keep their order", async () => {
    const fleet = await fleetOn(it)
    const rules = ['a', 'b'].map((name) => ({ name, filter: 'command', publish: { topic: ALL, payload: `'${name}'` } }))
    await resolve(saveRules(it, rules, fleet.tenant))
    const backEnd = await fleet.client(first, 'back-end')
    expect((await resolve(backEnd.publish('command', 'c'))).code).toBe(0)
    await fleet.expectAll('a', 'b')
  })

  test('the PUBACK follows the last slice, while pings and other publishers pass', async () => {
    const fleet = await fleetOn(it)
    const [backEnd, other] = [await fleet.client(first, 'back-end'), await fleet.client(first, 'other')]
    const reader = await fleet.client(first, 'reader', { ...PERSISTENT_SESSION, filters: ['other'] })
    let isAcknowledged = false
    const ack = backEnd.publish(ALL, 'a').then(() => (isAcknowledged = true))
    void backEnd.publish('other', 'behind')
    await fleet.midway()
    backEnd.send({ cmd: 'pingreq' })
    await resolve(other.publish('other', 'passes'))
    await it.world.runUntil(() => backEnd.pingResponses > 0)
    expect(isAcknowledged).toBe(false)
    await resolve(ack)
    const stored = first.node!.dataPlane.parts.traffic.of(fleet.tenant).queued
    expect(stored).toBeGreaterThanOrEqual(DEVICES + 1)
    await fleet.expectAll('a')
    expect(reader.got).toEqual(['passes', 'behind'])
  })

  test("a publisher's subscription changes on other topics pass its broadcasts", async () => {
    const fleet = await fleetOn(it)
    const backEnd = await fleet.client(first, 'back-end', { ...PERSISTENT_SESSION, filters: ['old'] })
    delayInserts(first, 50)
    const payloads = range(20).map(String)
    const acks = Promise.all(payloads.map((payload) => backEnd.publish(ALL, payload)))
    await resolve(Promise.all([backEnd.unsubscribe('old'), backEnd.subscribe('new')]))
    expect(fleet.reached()).toBeLessThan(DEVICES / 2)
    await resolve(acks)
    await fleet.expectAll(...payloads)
  })

  test('a batch of broadcasts at alternating QoS takes as few walks as a sorted one', async () => {
    const fleet = await fleetOn(it)
    const start = vi.spyOn(SessionBroadcasts.prototype, 'start')
    const publishAll = () => range(20).map((i) => viaApi(fleet.tenant, ALL, `${i}`, i % 2 === 0 ? 1 : 0))
    await resolve(Promise.all(first.node!.dataPlane.parts.router.asBatch(fleet.tenant, publishAll)))
    await it.world.run(3_000)
    expect(start.mock.calls.map(([{ messages }]) => messages.length)).toEqual([1, 19])
    const byQos = (numbers: number[]) => numbers.toSorted((a, b) => (a % 2) - (b % 2))
    for (const { got } of fleet.devices) expect(byQos(got.map(Number))).toEqual(byQos(range(20)))
  })

  test('API calls without a client id wait only for a broadcast on their own topic', async () => {
    const fleet = await fleetOn(it)
    await fleet.client(first, 'reader', { ...PERSISTENT_SESSION, filters: ['other'] })
    const ended: string[] = []
    const topics = [ALL, ALL, 'other']
    await resolve(
      Promise.all(topics.map((topic, i) => viaApi(fleet.tenant, topic, `${i}`).then(() => ended.push(`${i}`)))),
    )
    expect(ended).toEqual(['2', '0', '1'])
    await fleet.expectAll('0', '1')
  })

  test('the writes in flight are bounded, and tenants take turns', async () => {
    const [busy, quiet] = [await fleetOn(it), await fleetOn(it)]
    await resolve(Promise.all(busy.devices.map((device) => device.subscribe('part/+'))))
    const publishers = []
    for (const i of range(8)) publishers.push(await busy.client(first, `back-end-${i}`))
    const single = await quiet.client(first, 'back-end')
    const { inbox } = first.node!.dataPlane.parts
    const insert = inbox.insert.bind(inbox)
    let inFlight = 0
    let most = 0
    vi.spyOn(inbox, 'insert').mockImplementation((tenant, given, done) => {
      most = Math.max(most, (inFlight += given.targets.length))
      insert(tenant, given, (...outcome) => {
        inFlight -= given.targets.length
        done(...outcome)
      })
    })
    const acks = publishers.map((publisher, i) => publisher.publish(`part/${i}`, 'a'))
    await resolve(single.publish(ALL, 'a'))
    expect(busy.devices.flatMap(({ got }) => got).length).toBeLessThan(2 * DEVICES)
    await resolve(Promise.all(acks))
    expect(most).toBe(12)
    await busy.expectAll(...publishers.map(() => 'a'))
  })

  test.each([
    ['queueFanoutMax', DEVICES],
    ['queueFanoutBytesMax', DEVICES * 1_000],
    ['persistentSessionBytesMax', DEVICES * 1_000],
  ])('%s refuses before the first slice, and counts overlapping subscriptions once', async (name, exact) => {
    const fleet = await fleetOn(it, { settings: { [name]: exact - 1 } })
    await resolve(Promise.all(fleet.devices.map((device) => device.subscribe('fleet/+'))))
    const backEnd = await fleet.client(first, 'back-end')
    const payload = 'x'.repeat(1_000)
    expect((await resolve(backEnd.publish(ALL, payload))).code).toBe(0x97)
    await fleet.expectAll()
    for (const { node } of it.up) node!.settings.set(fleet.tenant, { [name]: exact })
    await it.world.run(1_100)
    expect((await resolve(backEnd.publish(ALL, payload))).code).toBe(0)
    await fleet.expectAll(payload)
  })

  test('each message of a broadcast reserves its storage', async () => {
    const fleet = await fleetOn(it, { settings: { persistentSessionBytesMax: DEVICES * 2_500 } })
    const backEnd = await fleet.client(first, 'back-end')
    for (const device of fleet.devices) device.acknowledges = false
    // The first is stored when the others begin together.
    const payloads = ['a', 'b', 'c'].map((letter) => letter.repeat(1_000))
    const acks = await resolve(Promise.all(payloads.map((payload) => backEnd.publish(ALL, payload))))
    expect(acks.map(({ code }) => code)).toEqual([0, 0, 0x97])
    await fleet.expectAll(...payloads.slice(0, 2))
  })

  test('waiting broadcasts respect a queue that refuses', async () => {
    const fleet = await fleetOn(it, { settings: { queueDropPolicy: 'refuse', queueMessagesMax: 3 } })
    const stuck = fleet.devices.pop()!
    stuck.leave('disconnect')
    const backEnd = await fleet.client(first, 'back-end')
    const acks = await resolve(Promise.all(range(8).map((i) => backEnd.publish(ALL, `${i}`))))
    expect(acks.map(({ code }) => code)).toEqual([0, 0, 0, ...range(5).map(() => 0x97)])
    await fleet.expectAll('0', '1', '2')
  })

  test('a session that subscribes meanwhile gets the retained message once, and the later ones in order', async () => {
    const fleet = await fleetOn(it)
    const late = await fleet.client(first, 'z-late', PERSISTENT_SESSION)
    const backEnd = await fleet.client(first, 'back-end')
    for (const payload of ['1', '2', '3']) void backEnd.publish(ALL, payload, { retain: true })
    await fleet.midway()
    await resolve(late.subscribe(ALL))
    await fleet.expectAll('1', '2', '3')
    expect(late.got).toEqual(['1', '2', '3'])
  })

  test('a will waits for a broadcast that outlasts its connection by seconds', async () => {
    const fleet = await fleetOn(it)
    const machine = it.machines.find(({ node }) => node!.ranges.led('inbox').length === 0)!
    const will = { topic: ALL, payload: Buffer.from('offline'), qos: 1 } as const
    const backEnd = await fleet.client(machine, 'back-end', { will })
    delayInserts(machine, 250)
    void backEnd.publish(ALL, 'online')
    await fleet.midway()
    backEnd.leave('cut')
    await it.world.run(3_000)
    await fleet.expectAll('online', 'offline')
  })

  test.each([
    ['persistent', PERSISTENT_SESSION],
    ['clean', {}],
  ])('a broadcast to %s sessions waits behind a crowd of connections', async (_kind, session) => {
    const fleet = await fleetOn(it, { session, machines: [first] })
    const backEnd = await fleet.client(first, 'back-end')
    const { scheduler } = first.node!.dataPlane.parts
    const add = scheduler.add.bind(scheduler)
    const behindCrowd: Step[] = []
    vi.spyOn(scheduler, 'isCrowded').mockReturnValue(true)
    vi.spyOn(scheduler, 'add').mockImplementation((workClass, step) => {
      if (step.tenant === fleet.tenant && !(step instanceof Connection)) behindCrowd.push(step)
      else add(workClass, step)
    })
    void backEnd.publish(ALL, 'a')
    await it.world.run(1_000)
    expect(fleet.reached()).toBeLessThanOrEqual(2)
    vi.restoreAllMocks()
    for (const step of behindCrowd) add('live', step)
    await fleet.expectAll('a')
  })

  test('a publisher needs no ping while its broadcasts are acknowledged', async () => {
    const fleet = await fleetOn(it)
    const backEnd = await fleet.client(first, 'back-end', { keepalive: 1 })
    delayInserts(first, 150)
    const acks = await resolve(Promise.all(range(6).map(() => backEnd.publish(ALL, 'a'))))
    expect(acks.map(({ code }) => code)).toEqual(range(6).map(() => 0))
    expect(acks.at(-1)!.tookMs).toBeGreaterThan(3_000)
  })

  test.each([0, 1])("a publisher's QoS 2 retry on node %i adds no copy", async (index) => {
    const fleet = await fleetOn(it)
    const backEnd = await fleet.client(first, 'back-end', PERSISTENT_SESSION)
    void backEnd.publish(ALL, 'a', { qos: 2, messageId: 7 })
    await fleet.midway()
    backEnd.leave('cut')
    const again = await fleet.client(it.machines[index]!, 'back-end', PERSISTENT_SESSION)
    const acks = [again.publish(ALL, 'a', { qos: 2, messageId: 7, dup: true }), again.publish(ALL, 'b', { qos: 2 })]
    expect((await resolve(Promise.all(acks))).map(({ code }) => code)).toEqual([0, 0])
    await fleet.expectAll('a', 'b')
  })

  test('a broadcast finishes without its publisher, and its QoS 1 retry reaches every session again', async () => {
    const fleet = await fleetOn(it)
    const backEnd = await fleet.client(first, 'back-end')
    void backEnd.publish(ALL, 'a')
    await fleet.midway()
    backEnd.leave('cut')
    const again = await fleet.client(first, 'back-end')
    await resolve(Promise.all([again.publish(ALL, 'a', { dup: true }), again.publish(ALL, 'b')]))
    await fleet.expectAll('a', 'a', 'b')
  })

  test('clean sessions get an earlier broadcast before an ordinary message', async () => {
    const fleet = await fleetOn(it, { session: {}, machines: [first] })
    const last = fleet.devices.at(-1)!
    await resolve(last.subscribe('own'))
    const { table } = first.node!.dataPlane.parts
    const published = [viaApi(fleet.tenant, ALL, 'a'), viaApi(fleet.tenant, 'own', 'b')]
    expect(table.broadcasts!.isPending(fleet.tenant)).toBe(true)
    await resolve(Promise.all(published))
    await it.world.run(100)
    expect(last.got).toEqual(['a', 'b'])
    expect(table.broadcasts!.isPending(fleet.tenant)).toBe(false)
  })
})

describe('in mid-broadcast', () => {
  /** The fleet and its publisher avoid the node that leads their range. */
  async function running() {
    const it = await cluster()
    const leader = it.machines.find(({ node }) => node!.ranges.led('inbox').length > 0)!
    const machines = it.machines.filter((machine) => machine !== leader)
    const fleet = await fleetOn(it, { machines })
    const backEnd = await fleet.client(machines[0]!, 'back-end')
    const acks = Promise.all([backEnd.publish(ALL, 'a'), backEnd.publish(ALL, 'b')])
    await fleet.midway()
    return { it, leader, machines, fleet, codes: async () => (await it.world.resolve(acks)).map(({ code }) => code) }
  }

  test('a split of the sessions or of the routes loses and repeats nothing', async () => {
    const { it, fleet, codes } = await running()
    const cuts = { inbox: `${fleet.tenant}\0${nameOf(40)}\0`, dist: `${fleet.tenant}\0${ALL}\0\x02${nameOf(50)}` }
    const splits = Object.entries(cuts).map(([service, key]) => {
      const { ranges } = it.machines.find(({ node }) => node!.ranges.led(service).length > 0)!.node!
      return ranges.store.split(service, ranges.splitKeyNear(service, Buffer.from(key))!)
    })
    await it.world.resolve(Promise.all(splits))
    expect(fleet.devices.at(-1)!.got).not.toContain('b')
    expect(await codes()).toEqual([0, 0])
    await fleet.expectAll('a', 'b')
  })

  test("a leader's death loses and repeats nothing", async () => {
    const { it, leader, fleet, codes } = await running()
    it.crash(leader, { powerLoss: true })
    expect(await codes()).toEqual([0, 0])
    await fleet.expectAll('a', 'b')
  })

  test('a lasting loss of the quorum fails the broadcast and the messages behind it', async () => {
    const next = vi.spyOn(StoredSessionWalk.prototype, 'next')
    const { it, machines, fleet, codes } = await running()
    it.isolate(machines[0]!)
    expect((await codes()).every((code) => code >= 0x80)).toBe(true)
    const slices = next.mock.calls.length
    it.heal()
    await it.world.run(15_000)
    expect(next.mock.calls.length).toBe(slices)
    expect(fleet.devices.flatMap(({ got }) => got)).not.toContain('b')
  })
})
