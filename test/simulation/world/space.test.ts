/**
 * When disk space is short, the largest queues and streams stop first. Only the third node has a small disk. Each test has
 * its own tenant on one simulated cluster.
 */

import { afterEach, beforeAll, expect, test } from 'vitest'
import { connectorInbox } from '../../../src/domain/connector-inbox.ts'
import { deadLetterInbox } from '../../../src/domain/dead-letter-inbox.ts'
import type { InboxId, TenantId } from '../../../src/domain/ids.ts'
import { parseStreamDefinition } from '../../../src/stream/definition.ts'
import { saveRules } from './save-rules.ts'
import { connected, PERSISTENT_SESSION, type ScriptedClient } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { BrokerWorld } from './world.ts'

/** A quarter of the small disk is its reserve. The node rejects all writes below one, and space is short below two. */
const RESERVE = 1_000_000
const PAYLOAD = 'x'.repeat(20_000)
const QUOTA_EXCEEDED = 0x97

let it: BrokerWorld
let tenants = 0
/** The space on the small disk above the level at which it rejects all writes. */
let spareBytes: () => number = () => 3 * RESERVE

const partsOf = (index: number) => it.machines[index]!.node!.dataPlane.parts
const resolve = <Result>(promise: Promise<Result>): Promise<Result> => it.world.resolve(promise)

beforeAll(async () => {
  it = new BrokerWorld({ seed: 1, nodes: 3 })
  // The balancer would place no replica on so small a disk.
  let isSettled = false
  for (const [index, machine] of it.machines.entries()) {
    const disk = machine.process.disk(machine.disk)
    const stats = disk.stats.bind(disk)
    const space = () =>
      index === 2 && isSettled
        ? { diskBytes: 4 * RESERVE, freeBytes: RESERVE + spareBytes() }
        : { diskBytes: 2 ** 40, freeBytes: 2 ** 39 }
    disk.stats = () => ({ ...stats(), ...space() })
  }
  await settle(it)
  isSettled = true
  await (await newTenant()).offline('bystander', 'nothing')
})

afterEach(() => setSpare(3))

async function setSpare(reserves: number): Promise<void> {
  spareBytes = () => reserves * RESERVE
  await it.world.run(3_000)
}

async function newTenant() {
  const tenant = `t${tenants++}` as TenantId
  const client = (index: number, id: string, fields: Partial<Parameters<typeof connected>[2]> = {}) =>
    connected(it, it.machines[index]!, { id, username: `${tenant}/u`, ...fields })
  const publisher = await client(0, 'publisher')
  let reason: string | undefined
  publisher.onPacket = (packet) => {
    if (packet.cmd === 'puback') reason = packet.properties?.reasonString
  }
  /** Returns `accepted`, or the reason string of the refusal. */
  const publish = async (topic: string, payload = PAYLOAD): Promise<string | undefined> => {
    const { code } = await resolve(publisher.publish(topic, payload))
    return code < 0x80 ? 'accepted' : code === QUOTA_EXCEEDED ? reason : String(code)
  }
  return {
    tenant,
    client,
    publisher,
    publish,
    async offline(id: string, filter: string): Promise<void> {
      ;(await client(1, id, { ...PERSISTENT_SESSION, filters: [filter] })).leave('disconnect')
    },
    async fill(topic: string, count = 60): Promise<void> {
      for (let i = 0; i < count; i++) expect(await publish(topic)).toBe('accepted')
    },
    /** A node learns of a stopped queue from the response to one more message. */
    async refusalOf(topic: string): Promise<string | undefined> {
      const first = await publish(topic)
      return first === 'accepted' ? publish(topic) : first
    },
    async end(id: string): Promise<void> {
      ;(await client(1, id)).leave('disconnect')
    },
    report: (id: string) => resolve(partsOf(0).inbox.queues.report({ tenant, inbox: id as InboxId })),
  }
}

function sendAtQos0(publisher: ScriptedClient, topic: string): Promise<void> {
  publisher.send({ cmd: 'publish', topic, payload: PAYLOAD, qos: 0, retain: false, dup: false })
  return it.world.run(300)
}

test('every node knows when space will be short on the smallest disk', async () => {
  const { offline, publish, end } = await newTenant()
  await offline('forgotten', 't')
  for (let i = 0; i < 8; i++) {
    expect(await publish('t')).toBe('accepted')
    await it.world.run(10_000)
  }
  for (const { node } of it.machines) {
    const { node: first, seconds } = node!.broker!.space.reports.soonest()!
    expect(first).toBe(it.machines[2]!.hostId)
    // 2 MB are left, and 20 KB arrive every 10 s.
    expect(seconds).toBeGreaterThan(900)
    expect(seconds).toBeLessThan(1_500)
  }
  await end('forgotten')
})

test('a forgotten session stops its topics, while smaller queues and other tenants keep working', async () => {
  const [own, other] = [await newTenant(), await newTenant()]
  await own.offline('forgotten', 'meters/#')
  await own.offline('device', 'commands')
  await other.offline('device', '#')
  const backEnd = await own.client(2, 'back-end', { ...PERSISTENT_SESSION, filters: ['meters/#', 'orders'] })
  const storedBytes = () => it.machines[2]!.node!.dataPlane.storedByTenant('replicas').sessions.count(null, 'bytes')
  spareBytes = () => 3 * RESERVE - storedBytes()

  let accepted = 0
  let outcome: string | undefined
  while ((outcome = await own.publish('meters/1')) === 'accepted') {
    accepted++
    await it.world.run(50)
  }
  expect(outcome).toBe(
    'Cannot store a message: disk space is short, and the queue of session "forgotten" is among the largest; ' +
      `let its client catch up, or end it with \`flockmq sessions end forgotten --tenant ${own.tenant}\``,
  )
  expect(spareBytes()).toBeGreaterThan(0.6 * RESERVE)
  expect(spareBytes()).toBeLessThan(1.1 * RESERVE)
  expect(await own.report('forgotten')).toMatchObject({
    messages: accepted,
    dropped: 0,
    refusing: true,
    atCeiling: true,
  })
  expect(await own.report('device')).toMatchObject({ refusing: false, atCeiling: false })
  const { queues } = await resolve(partsOf(1).inbox.queues.problems(null))
  expect(queues.filter(({ queue }) => queue.refusing).map(({ queue }) => queue.name)).toEqual(['forgotten'])
  expect(it.machines[0]!.node!.broker!.space.reports.soonest()).toEqual({ node: it.machines[2]!.hostId, seconds: 0 })

  for (const { publish } of [own, other])
    for (const topic of ['orders', 'commands']) expect(await publish(topic)).toBe('accepted')
  await it.world.run(500)
  expect(backEnd.got).toHaveLength(accepted + 1)

  // The disk keeps the deleted messages until it compacts them.
  const left = spareBytes()
  spareBytes = () => left
  await own.end('forgotten')
  await it.world.run(3_000)
  expect(await own.publish('meters/1')).toBe('accepted')
})

test('a stopped queue still takes a will, loses nothing, and makes publishers wait while its client catches up', async () => {
  const { offline, fill, refusalOf, client, publisher } = await newTenant()
  await offline('late', '#')
  await fill('t')
  await setSpare(0.9)
  expect(await refusalOf('t')).toContain('"late"')
  const will = { topic: 't', payload: Buffer.from('will'), qos: 1, retain: false } as const
  ;(await client(0, 'device', { will })).leave('cut')
  await it.world.run(1_000)

  const late = await client(1, 'late', PERSISTENT_SESSION)
  const unacknowledged: number[] = []
  late.acknowledges = false
  late.onPublish = ({ messageId }) => void unacknowledged.push(messageId!)
  await it.world.run(1_500)
  let code: number | null = null
  void publisher.publish('t', 'waited').then((answer) => (code = answer.code))
  await it.world.run(2_000)
  expect(code).toBeNull()
  late.acknowledges = true
  for (const messageId of unacknowledged) late.send({ cmd: 'puback', messageId })
  await it.world.run(3_000)
  expect(code).toBe(0)
  expect(late.got.slice(-2)).toEqual(['will', 'waited'])
  expect(late.got).toHaveLength(63)
})

test('many queues of one size stop together, and at a ceiling of 0 the refusal names the largest', async () => {
  const { offline, fill, refusalOf, publish, end } = await newTenant()
  const devices = Array.from({ length: 20 }, (_, i) => `device-${i}`)
  for (const id of devices) await offline(id, id)
  await offline('small', 'small')
  for (const id of devices) await fill(id, id === 'device-7' ? 5 : 4)
  await setSpare(0.8)
  for (const id of devices) expect(await refusalOf(id)).toContain(`"${id}"`)
  expect(await publish('small', 'fits')).toBe('accepted')
  await setSpare(0.4)
  expect(await publish('small', 'a flush may have taken the space')).toBe('accepted')
  await it.world.run(15_000)
  expect(await publish('small', 'fits')).toContain('sessions end device-7')
  expect(await publish('no/subscriber')).toBe('accepted')
  await setSpare(1.3)
  expect(await publish('device-7')).toBe('accepted')
  for (const id of devices) await end(id)
})

test("a group's queue stops", async () => {
  const { tenant, offline, fill, refusalOf, end } = await newTenant()
  await offline('worker', '$share/workers/jobs')
  await fill('jobs')
  await setSpare(0.9)
  expect(await refusalOf('jobs')).toContain(`\`flockmq queues purge '$share/workers/jobs' --tenant ${tenant}\``)
  await end('worker')
})

test("a connector's queue stops, and misses QoS 0", async () => {
  const { tenant, fill, refusalOf, publisher } = await newTenant()
  const { inbox, dist } = partsOf(0)
  const key = { tenant, inbox: connectorInbox({ name: 'archive', id: 'a1' }, 0, 1) }
  const options = { qos: 1, noLocal: false, retainAsPublished: true, subscriptionId: 0 } as const
  const limits = { messagesMax: 1e6, bytesMax: 1e9, dropPolicy: 'newest', queueQos0: true } as const
  const setup = { version: 1, limits, subscriptions: [{ filter: 't', options, pending: false }], routed: true }
  const { incarnation } = (await resolve(inbox.connectors.configure(key, setup)))!
  const receiver = { kind: 'inbox', inbox: key.inbox, options } as const
  await resolve(dist.change({ op: 'add', tenant, filter: 't', receiver, incarnation }))
  await fill('t')
  await setSpare(0.9)
  expect(await refusalOf('t')).toContain(`\`flockmq connectors delete archive --tenant ${tenant}\``)
  await sendAtQos0(publisher, 't')
  expect(await resolve(inbox.connectors.backlog(key))).toMatchObject({ messages: 61 })
  await resolve(inbox.connectors.retire(key))
})

test("a rule's dead letters stop, and so do the inputs that would add to them", async () => {
  const { tenant, fill, publish } = await newTenant()
  const rule = { name: 'split', filter: 'in', forEach: 'payload.items', publish: { topic: 'out' }, drop: true }
  await resolve(saveRules(it, [rule], tenant))
  await fill('in')
  await setSpare(0.9)
  expect(await publish('in')).toContain(`\`flockmq rules dead-letters delete split --all --tenant ${tenant}\``)
  expect(await publish('in', '{"items":[1]}')).toBe('accepted')
  const key = { tenant, inbox: deadLetterInbox({ kind: 'rule', name: 'split' }) }
  expect(await resolve(partsOf(0).inbox.deadLetters.edit(key, 'delete', null))).toMatchObject({ messages: 60 })
  await it.world.run(3_000)
  expect(await publish('in')).toBe('accepted')
})

test('the largest stream stops and misses QoS 0, and a smaller one keeps recording', async () => {
  const { tenant, fill, publish, publisher } = await newTenant()
  const { catalog, store } = partsOf(0).streams
  const create = (name: string) => resolve(catalog.create(parseStreamDefinition(tenant, name, { filters: [name] })))
  const large = await create('large')
  await create('small')
  await fill('large')
  await fill('small', 5)
  await it.world.run(20_000)
  await setSpare(0.9)
  expect(await publish('large')).toContain(`\`flockmq streams purge large --tenant ${tenant}\``)
  expect(await publish('small')).toBe('accepted')
  await sendAtQos0(publisher, 'large')
  expect((await resolve(store.status(large))).reduce((sum, { messages }) => sum + messages, 0)).toBe(60)
  await resolve(catalog.delete(tenant, 'large'))
  await it.world.run(3_000)
  expect(await publish('large')).toBe('accepted')
})

test('a disk that another program has filled stops no queue, because the other nodes have a quorum', async () => {
  const { offline, fill, refusalOf, publish, end } = await newTenant()
  await offline('back-end', 't')
  await fill('t')
  await setSpare(0.6)
  expect(await refusalOf('t')).toContain('disk space is short')
  await setSpare(-0.5)
  await it.world.run(20_000)
  expect(await publish('t')).toBe('accepted')
  await end('back-end')
})
