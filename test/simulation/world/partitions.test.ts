/** A group whose queue is divided into partitions, on four simulated nodes. */
import type { IConnectPacket, IPublishPacket } from 'mqtt-packet'
import { beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import { MemberFeeds } from '../../../src/inbox/feed/member-feeds.ts'
import { type ExportPosition, encodeEntry, type RestoredEntry } from '../../../src/inbox/index.ts'
import { PartitionRouter } from '../../../src/inbox/partitions/router.ts'
import { parseStart } from '../../../src/inbox/store/schema.ts'
import type { TenantSettings } from '../../../src/plugin/index.ts'
import { seeds } from '../simulator/seeds.ts'
import { fixedScenario } from './consumer-scenario.ts'
import { checkDisk } from './disks.ts'
import { runConsumers } from './drop-check.ts'
import { divide, partitionKey, splitAt } from './partitions.ts'
import { run } from './run.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import { settledCluster } from './settled-cluster.ts'
import { setRule, until } from './spread-cluster.ts'
import { routeRetransmissionsAgain } from './unrecorded-routing.ts'
import type { BrokerWorld } from './world.ts'

let it: BrokerWorld
const tenants: Record<string, Partial<TenantSettings>> = {}

beforeAll(async () => {
  it = await settledCluster(1, 4)
})

/** One group, in a tenant of its own. */
class Group {
  readonly tenant = `t${Object.keys(tenants).length}` as TenantId
  readonly name: string
  /** The messages of all members as `topic payload member`, in the order of their arrival. */
  readonly arrivals: [topic: string, payload: string, member: string][] = []
  #clients = 0

  constructor(name: string, settings: Partial<TenantSettings> = {}) {
    this.name = name
    this.configure(settings)
  }

  configure(settings: Partial<TenantSettings>): void {
    tenants[this.tenant] = settings
    for (const { node } of it.up) node!.settings.set(this.tenant, settings)
  }

  connect(id: string, fields: Partial<IConnectPacket> = {}): Promise<ScriptedClient> {
    return connected(it, it.up[this.#clients++ % it.up.length]!, { id, username: `${this.tenant}/u`, ...fields })
  }

  async join(id: string, fields: Partial<IConnectPacket> = PERSISTENT_SESSION, qos: 1 | 2 = 1) {
    const member = new ScriptedClient(it, it.up[this.#clients++ % it.up.length]!)
    member.onPublish = ({ topic, payload }) => void this.arrivals.push([topic, String(payload), id])
    await it.world.resolve(member.connect(id, { username: `${this.tenant}/u`, ...fields }))
    expect((await it.world.resolve(member.subscribe(this.name, qos))).code).toBe(qos)
    return member
  }

  async devices(count: number, fields: Partial<IConnectPacket> = {}): Promise<ScriptedClient[]> {
    const devices: ScriptedClient[] = []
    while (devices.length < count) devices.push(await this.connect(`d${devices.length}`, fields))
    return devices
  }

  /** Each device publishes these numbers on a topic of its own, without waiting for acknowledgements. */
  async publish(devices: readonly ScriptedClient[], from: number, to: number, gapMs = 0): Promise<void> {
    const answers = []
    for (let number = from; number < to; number++) {
      answers.push(...devices.map((device, i) => device.publish(`j/${i}`, String(number))))
      if (gapMs > 0) await new Promise<void>((resolve) => it.world.clock.after(gapMs, resolve))
    }
    expect((await Promise.all(answers)).filter(({ code }) => code !== 0)).toEqual([])
  }

  async divide(partition: number, depth: number): Promise<void> {
    await divide(it.up[0]!.node!, this.tenant, this.name, partition, depth)
  }

  async intoFour(): Promise<void> {
    for (const [partition, depth] of [
      [0, 0],
      [0, 1],
      [1, 1],
    ])
      await it.world.resolve(this.divide(partition!, depth!))
    await it.world.run(300)
    expect((await this.report())!.partitions).toHaveLength(4)
  }

  report(partition = 0) {
    const key = parseStart(partitionKey(this.tenant, this.name, partition))
    return it.world.resolve(it.up[0]!.node!.dataPlane.parts.inbox.queues.report(key))
  }

  /** Returns the numbers that have arrived on each topic. */
  byTopic(): number[][] {
    const topics = [...new Set(this.arrivals.map(([topic]) => topic))]
    return topics.map((wanted) =>
      this.arrivals.flatMap(([topic, payload]) => (topic === wanted ? Number(payload) : [])),
    )
  }
}

const upTo = (count: number) => Array.from({ length: count }, (_, i) => i)
const withWindow = (receiveMaximum: number) => ({
  clean: false,
  properties: { sessionExpiryInterval: 3_600, receiveMaximum },
})

/** Divides a group three times while devices publish, behind a backlog. */
async function divideUnderLoad(name: string, members: number): Promise<Group> {
  const group = new Group(name)
  ;(await group.join('m0')).leave('disconnect')
  const devices = await group.devices(12)
  await it.world.resolve(group.publish(devices, 0, 20))
  const load = group.publish(devices, 20, 80, 25)
  await it.world.resolve(group.divide(0, 0))
  await it.world.resolve(splitAt(it, partitionKey(group.tenant, name, 1)))
  await it.world.resolve(group.divide(1, 1))
  for (let i = 0; i < members; i++) await group.join(`m${i}`, withWindow(5))
  await until(it, () => group.arrivals.length > 400)
  await it.world.resolve(group.divide(0, 1))
  await it.world.resolve(load)
  await until(it, () => group.arrivals.length >= 12 * 80)
  await it.world.run(500)
  return group
}

test.each([
  ['$oshare/g/j/#', 3],
  ['$share/g/j/#', 1],
])('%s keeps its backlog and its order through divisions', async (name, members) => {
  const group = await divideUnderLoad(name, members)
  expect(group.byTopic()).toEqual(upTo(12).map(() => upTo(80)))
  const { partitions, messages } = (await group.report())!
  expect(partitions.map(({ appended }) => appended > 0)).toEqual([true, true, true, true])
  expect(messages).toBe(0)
})

test('planted bug: members that read a child without waiting for its parent break the order', {
  tags: 'long',
}, async () => {
  onTestFinished(() => void vi.restoreAllMocks())
  const { opened } = MemberFeeds.prototype
  vi.spyOn(MemberFeeds.prototype, 'opened').mockImplementation(function (this: MemberFeeds, feed, response) {
    opened.call(
      this,
      feed,
      feed.parent === null && response.children?.length === 0 ? { ...response, children: [1] } : response,
    )
  })
  expect((await divideUnderLoad('$oshare/g/j/#', 3)).byTopic()).not.toEqual(upTo(12).map(() => upTo(80)))
})

/** Returns how often a member gets 12 QoS 2 messages that are retransmitted after a division. */
async function retransmitAfterDivision(): Promise<number> {
  routeRetransmissionsAgain()
  const group = new Group('$share/g/j/#')
  await group.join('m', PERSISTENT_SESSION, 2)
  const packetOf = (i: number, dup: boolean): IPublishPacket => {
    return { cmd: 'publish', messageId: 1, topic: `j/${i}`, payload: '0', qos: 2, retain: false, dup }
  }
  for (const [i, device] of (await group.devices(12, PERSISTENT_SESSION)).entries()) {
    device.onPacket = () => device.leave('cut')
    device.send(packetOf(i, false))
  }
  await until(it, () => group.arrivals.length === 12)
  await it.world.run(500)
  await group.intoFour()
  // Every node learns the partitions first.
  const others: ScriptedClient[] = []
  for (const i of upTo(4)) others.push(await group.connect(`other${i}`))
  await it.world.resolve(Promise.all(others.flatMap((other) => upTo(8).map((i) => other.publish(`j/x${i}`, '1')))))
  for (const [i, device] of (await group.devices(12, PERSISTENT_SESSION)).entries()) device.send(packetOf(i, true))
  await it.world.run(1_000)
  return group.arrivals.filter(([, payload]) => payload === '0').length
}

test('a QoS 2 message that is retransmitted after a division arrives once', async () => {
  expect(await retransmitAfterDivision()).toBe(12)
})

test('planted bug: a retransmission that skips the ancestors arrives twice', { tags: 'long' }, async () => {
  onTestFinished(() => void vi.restoreAllMocks())
  const { insert } = PartitionRouter.prototype
  vi.spyOn(PartitionRouter.prototype, 'insert').mockImplementation(function (this: PartitionRouter, command, ...rest) {
    insert.call(this, { ...command, dedup: command.dedup && { ...command.dedup, isFirstAttempt: true } }, ...rest)
  })
  expect(await retransmitAfterDivision()).toBeGreaterThan(12)
})

test('a restore that is interrupted and repeated adds only what no partition has', async () => {
  const group = new Group('$share/g/j/#')
  const member = await group.join('m')
  await group.intoFour()
  member.leave('disconnect')
  await it.world.resolve(group.publish(await group.devices(16), 0, 3))
  const { exporter, restorer, queues } = it.up[0]!.node!.dataPlane.parts.inbox
  const entries: RestoredEntry[] = []
  let position: ExportPosition | null = null
  do {
    const page: Awaited<ReturnType<typeof exporter.page>> = await it.world.resolve(
      exporter.page('shared', group.tenant, position),
    )
    for (const { entry } of page.inboxes.flatMap((each) => each.entries))
      entries.push({ sequence: entry.sequence, packetId: 0, member: '', value: encodeEntry(entry.message!, entry) })
    position = page.next
  } while (position !== null)
  const root = parseStart(partitionKey(group.tenant, group.name, 0))
  const { incarnation } = (await group.report())!
  expect(await it.world.resolve(queues.discard({ ...root, incarnation }, null))).toBeGreaterThan(0)
  const part = {
    backup: 'b',
    replace: true,
    isFirst: true,
    isLast: false,
    session: null,
    subscriptions: [],
    extension: { keepsPlaces: true },
  }
  await it.world.resolve(restorer.restore(root, { ...part, entries: [] }))
  for (const count of [2, 30, 48, 48])
    await it.world.resolve(restorer.merge(root, { ...part, entries: entries.slice(0, count) }))
  await group.join('m')
  await it.world.run(1_000)
  expect(group.byTopic()).toEqual(upTo(16).map(() => upTo(3)))
})

test('a member that hangs holds one window of all partitions together, and the others get the rest', async () => {
  const group = new Group('$share/g/j/#')
  const hanging = await group.join('hanging', withWindow(3))
  await group.join('working', { clean: true })
  await group.intoFour()
  hanging.acknowledges = false
  await it.world.resolve(group.publish(await group.devices(16), 0, 20, 20))
  await until(it, () => group.arrivals.length === 320)
  expect(hanging.got).toHaveLength(3)
  await it.world.run(500)
  expect(await group.report()).toMatchObject({ messages: 3, unacknowledged: 3, consumers: 2 })
})

test('a silent member of an ordered group leaves all partitions, and returns to all', async () => {
  const group = new Group('$oshare/g/j/#', { groupSilenceSecondsMax: 2 })
  const silent = await group.join('silent', withWindow(1))
  const other = await group.join('other')
  await group.intoFour()
  const devices = await group.devices(24)
  silent.acknowledges = false
  let messageId = 0
  silent.onPacket = (packet) => void (messageId = packet.messageId ?? 0)
  await it.world.resolve(group.publish(devices, 0, 3))
  await until(it, () => other.got.length === 72)
  silent.acknowledges = true
  silent.send({ cmd: 'puback', messageId })
  await it.world.run(1_000)
  const { partitions } = (await group.report())!
  expect(partitions.map(({ consumers }) => consumers)).toEqual([2, 2, 2, 2])
})

test('one key can use the limit of the whole group, and no more', async () => {
  const group = new Group('$oshare/g/j/#', { groupQueueMessagesMax: 400, groupQueueDropPolicy: 'newest' })
  const member = await group.join('m')
  await group.intoFour()
  member.leave('disconnect')
  const devices = await group.devices(1)
  await it.world.resolve(group.publish(devices, 0, 340, 100))
  expect(await group.report()).toMatchObject({ messages: 340, messagesMax: 400, dropped: 0 })
  await it.world.resolve(group.publish(devices, 340, 500, 100))
  const { messages, dropped } = (await group.report())!
  expect([messages, dropped]).toEqual([expect.toSatisfy((count) => count >= 390 && count <= 400), 500 - messages])
})

test('a full partition refuses publishers until its member has made space', async () => {
  const group = new Group('$share/g/j/#', { groupQueueMessagesMax: 40, groupQueueDropPolicy: 'refuse' })
  const member = await group.join('m')
  await group.intoFour()
  member.leave('disconnect')
  const [device] = await group.devices(1)
  const publish = async (i: number) => (await it.world.resolve(device!.publish(`j/${i % 16}`, String(i)))).code
  const accepted: string[] = []
  for (const i of upTo(60)) if ((await publish(i)) === 0) accepted.push(String(i))
  expect(accepted.length).toSatisfy((count) => count >= 10 && count <= 40)
  const returned = await group.join('m')
  await it.world.run(1_000)
  expect(returned.got.toSorted()).toEqual(accepted.toSorted())
  for (const i of upTo(16)) expect(await publish(i)).toBe(0)
})

test('members join and leave every partition, and the last one ends them all', async () => {
  const group = new Group('$share/g/j/#')
  const first = await group.join('first')
  await group.intoFour()
  first.leave('disconnect')
  ;(await group.join('second')).leave('disconnect')
  await it.world.resolve(group.publish(await group.devices(16), 0, 2))
  // A clean start ends the first session. The second keeps the backlog, which a clean member then drains.
  await group.connect('first')
  const clean = await group.join('clean', { clean: true })
  await until(it, () => clean.got.length === 32)
  await group.connect('second')
  await it.world.run(500)
  await it.world.resolve(group.publish(await group.devices(16), 2, 3))
  await until(it, () => clean.got.length === 48)
  clean.leave('disconnect')
  await it.world.run(500)
  for (const partition of upTo(4)) expect(await group.report(partition)).toBeNull()
  expect(it.up.map(checkDisk)).toEqual([null, null, null, null])
})

test('clean members drain a child that the last persistent member leaves before its release', async () => {
  const group = new Group('$share/g/j/#')
  ;(await group.join('persistent')).leave('disconnect')
  const clean = await group.join('clean', { clean: true, properties: { receiveMaximum: 1 } })
  const held: number[] = []
  clean.acknowledges = false
  clean.onPacket = ({ messageId }) => void held.push(messageId!)
  const devices = await group.devices(16)
  await it.world.resolve(group.publish(devices, 0, 2))
  await it.world.resolve(group.divide(0, 0))
  await it.world.resolve(group.publish(devices, 2, 4))
  await group.connect('persistent')
  await it.world.run(500)
  clean.acknowledges = true
  clean.send({ cmd: 'puback', messageId: held[0]! })
  await until(it, () => clean.got.length === 64)
  expect(new Set(group.arrivals.map(String)).size).toBe(64)
})

test('a partition that was never read ends with the group, and shares become equal once a backlog is gone', async () => {
  const group = new Group('$oshare/g/j/#', { groupQueueMessagesMax: 100 })
  ;(await group.join('m')).leave('disconnect')
  await it.world.resolve(group.divide(0, 0))
  const devices = await group.devices(8)
  await it.world.resolve(group.publish(devices, 0, 1))
  await group.connect('m')
  await it.world.run(500)
  expect([await group.report(0), await group.report(1)]).toEqual([null, null])

  const member = await group.join('m')
  await it.world.resolve(group.divide(0, 0))
  member.leave('disconnect')
  await it.world.resolve(group.publish(devices.slice(0, 1), 0, 80, 100))
  await group.join('m')
  await it.world.run(5_000)
  expect((await group.report())!.partitions.map(({ messagesMax }) => messagesMax)).toEqual([50, 50])
})

describe.each([
  ['with a queue', PERSISTENT_SESSION, false],
  ['with a divided queue', PERSISTENT_SESSION, true],
  ['without a queue', { clean: true }, false],
])('a group %s', (_, session, isDivided) => {
  test.each([
    ['topic', 24, (topic: string) => topic],
    ['level2', 8, (topic: string) => topic.split('/')[1]!],
  ])('spreads one gateway by its %s', { tags: 'long' }, async (by, keys, keyOf) => {
    const group = new Group('$share/g/j/#', { groupOrderKeys: [`g:${by}`] })
    for (const i of upTo(4)) await group.join(`m${i}`, session)
    if (isDivided) await group.intoFour()
    const [gateway] = await group.devices(1)
    for (const number of upTo(5)) for (const i of upTo(24)) void gateway!.publish(`j/${i % 8}/${i}`, String(number))
    await until(it, () => group.arrivals.length === 120)
    for (const i of upTo(24))
      gateway!.send({ cmd: 'publish', topic: `j/${i % 8}/${i}`, payload: '5', qos: 0, retain: false, dup: false })
    await until(it, () => group.arrivals.length === 144)
    expect(group.byTopic()).toEqual(upTo(24).map(() => upTo(6)))
    expect(new Set(group.arrivals.map(([topic, , member]) => `${keyOf(topic)} ${member}`)).size).toBe(keys)
    expect(new Set(group.arrivals.map(([, , member]) => member)).size).toBeGreaterThan(1)
  })
})

test('sustained load divides a large queue once for each set of voters, and no other queue', {
  tags: 'long',
}, async () => {
  await setRule(it, 'spreadLoad', '8')
  onTestFinished(() => setRule(it, 'spreadLoad', '0'))
  const settings = [{}, { groupPartitionsMax: 1 }, { groupQueueMessagesMax: 10_000 }, {}]
  const groups = settings.map((each) => new Group('$share/g/j/#', each))
  const devices = []
  for (const group of groups) {
    await group.join('m')
    devices.push(await group.devices(4))
  }
  const loads = groups.map((group, i) =>
    i < 3 ? group.publish(devices[i]!, 0, 100, 250) : group.publish(devices[i]!, 0, 20, 1_000),
  )
  await it.world.resolve(Promise.all(loads))
  const partitions = []
  for (const group of groups) partitions.push((await group.report())!.partitions.length)
  expect(partitions).toEqual([2, 1, 1, 1])
})

describe('a full divided group', () => {
  async function membersOf(group: Group): Promise<string[][]> {
    return (await group.report())!.partitions.map(({ members }) => members.map(({ client }) => client).sort())
  }

  test('keeps an offline member whose only QoS 2 delivery is in a child', async () => {
    const group = new Group('$share/g/j/#', { groupMembersMax: 2 })
    const owing = await group.join('owing', PERSISTENT_SESSION, 2)
    ;(await group.join('idle')).leave('disconnect')
    await it.world.resolve(group.divide(0, 0))
    owing.acknowledges = false
    const packets: IPublishPacket[] = []
    owing.onPublish = (packet) => void packets.push(packet)
    const device = await group.connect('device')
    for (let i = 0; ; i++) {
      await it.world.resolve(device.publish(`j/${i}`, 'job', { qos: 2 }))
      await until(it, () => packets.length > i)
      if ((await group.report())!.partitions[1]!.messages > 0) break
      owing.send({ cmd: 'pubrec', messageId: packets[i]!.messageId! })
    }
    await it.world.run(500)
    owing.leave('cut')
    await it.world.run(500)

    await group.join('new')
    expect(await membersOf(group)).toEqual(upTo(2).map(() => ['new', 'owing']))
    const surplus = await group.connect('surplus', PERSISTENT_SESSION)
    expect((await it.world.resolve(surplus.subscribe(group.name))).code).toBe(0x97)
    await group.join('owing', PERSISTENT_SESSION, 2)
    await it.world.run(1_000)
    expect(group.arrivals).toEqual([[packets.at(-1)!.topic, 'job', 'owing']])
    expect((await group.report())!.messages).toBe(0)
  })

  test('keeps a replaced session in every partition when all members leave together', async () => {
    const group = new Group('$share/g/j/#', { groupMembersMax: 4 })
    ;(await group.join('old')).leave('disconnect')
    await it.world.resolve(group.divide(0, 0))
    const clients: ScriptedClient[] = []
    for (const i of upTo(4)) clients.push(await group.join(`new${i}`))
    expect((await membersOf(group)).flat()).not.toContain('old')
    await it.world.resolve(Promise.all(clients.map((client) => client.unsubscribe(group.name))))
    await it.world.run(500)
    expect(await membersOf(group)).toEqual([['old'], ['old']])
  })

  test('replaces all its idle members by concurrent new ones, and one replaced before an upgrade restarts the ended group', async () => {
    const gates = it.up.map(({ node }) =>
      vi.spyOn(node!.ranges, 'isOpen').mockImplementation((gate) => gate !== 'offline-members'),
    )
    onTestFinished(() => {
      for (const spy of gates) spy.mockRestore()
    })
    const group = new Group('$share/g/j/#', { groupMembersMax: 8 })
    for (const i of upTo(8)) (await group.join(`old${i}`)).leave('disconnect')
    await it.world.resolve(group.divide(0, 0))
    const names = upTo(8).map((i) => `new${i}`)
    const clients: ScriptedClient[] = []
    for (const name of names) clients.push(await group.connect(name, PERSISTENT_SESSION))
    await it.world.resolve(Promise.all(clients.map((client) => client.subscribe(group.name))))
    expect(await membersOf(group)).toEqual([names, names])

    for (const client of clients) await it.world.resolve(client.unsubscribe(group.name))
    await it.world.run(500)
    expect([await group.report(), await group.report(1)]).toEqual([null, null])
    expect(it.up.map(checkDisk)).toEqual(it.up.map(() => null))
    const device = await group.connect('device')
    // One returns to each node. New settings make that node renew the group's limits too.
    for (const i of upTo(it.up.length)) {
      group.configure({ groupMembersMax: 9 + i })
      const returned = await group.connect(`old${i}`, PERSISTENT_SESSION)
      await it.world.resolve(device.publish('j/0', 'job'))
      await it.world.run(300)
      expect(returned.got).toEqual(['job'])
      await it.world.resolve(returned.unsubscribe(group.name))
    }
  })
})

test.each(seeds(1))('the guarantees hold while groups are divided under faults, seed=%i', async (seed) => {
  expect((await run(seed, { divides: true })).counts.divisions).toBeGreaterThan(0)
  const scenario = fixedScenario(['$share/qos2', '$oshare/ordered'])
  const plan = { ...scenario, divides: true, nodes: 4, patience: 1, meanMs: { crash: 3_000, transfer: 2_000 } }
  expect((await runConsumers(2 * seed, plan)).divisions).toBeGreaterThan(0)
})
