/** The connectors' queues on the real inbox, router and leases, in a simulated cluster of three nodes. */
import { beforeAll, describe, expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import type { Connector, InboundMessage, OutboundMessage, PartitionQueue } from '../../../../src/connectors/contract.ts'
import type { QueueParts } from '../../../../src/connectors/queue/parts.ts'
import { InboxConnectorQueues } from '../../../../src/connectors/queue/queues.ts'
import { startRunner } from '../../../../src/connectors/runner/index.ts'
import { DistServer } from '../../../../src/dist/index.ts'
import { connectorInbox, partitionOf } from '../../../../src/domain/connector-inbox.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { NO_BYTES, NO_EXPIRY } from '../../../../src/domain/message.ts'
import { ApiPublisher } from '../../../../src/features/messages/publisher.ts'
import { verifyNode } from '../../../../src/node/verify.ts'
import type { CallContext } from '../../../../src/rpc/index.ts'
import type { Machine } from '../../../simulation/world/node.ts'
import {
  CLOSED,
  connected,
  PERSISTENT_SESSION,
  ScriptedClient,
  TENANT,
} from '../../../simulation/world/scripted-client.ts'
import { settledCluster } from '../../../simulation/world/settled-cluster.ts'
import type { BrokerWorld } from '../../../simulation/world/world.ts'
import { FakeDriver, connectorOf as httpConnector } from '../runner/rig.ts'

const tenant = TENANT as TenantId
const QUOTA_EXCEEDED = 0x97
const NO_SUBSCRIBERS = 0x10

let it: BrokerWorld
let a: Machine
let b: Machine
let c: Machine

beforeAll(async () => {
  it = await settledCluster(1, 3)
  ;[a, b, c] = it.machines as [Machine, Machine, Machine]
})

function queuesOn({ node }: Machine, replaced: Partial<QueueParts> = {}): InboxConnectorQueues {
  const { dataPlane, settings, clock, events } = node!
  const { parts } = dataPlane
  const publisher = new ApiPublisher({ ...parts, settings, clock, packetBytesMax: 1_024 })
  return new InboxConnectorQueues({ ...parts, publisher, events, clock, random: it.world.random, ...replaced })
}

interface Shape {
  filters?: string[]
  qos?: 0 | 1
  partitions?: number
  messagesMax?: number
  whenFull?: 'backpressure' | 'dropOldest'
  types?: string[]
  version?: number
}

/** Returns a connector with only the parts of a definition that queues use. By default it takes `NAME/#`. */
function connectorOf(name: string, shape: Shape = {}): Connector {
  const { filters = [`${name}/#`], qos = 1, partitions = 1, types = [], version = 1 } = shape
  const backlog = { messagesMax: shape.messagesMax ?? 1e6, bytesMax: 1e9, whenFull: shape.whenFull ?? 'backpressure' }
  const definition = { partitions, backlog, out: filters.map((filter) => ({ filter, qos })), events: { types } }
  return { tenant, name, id: `id${name}`, version, definition } as unknown as Connector
}

const done = <Result>(promise: Promise<Result>) => it.world.resolve(promise)
const numbers = (from: number, to: number) => Array.from({ length: to - from }, (_, i) => String(from + i))
const textsOf = (messages: OutboundMessage[]) => messages.map(({ message }) => Buffer.from(message.payload).toString())
const backlogOf = (connector: Connector, partition = 0) => done(queuesOn(b).backlog(connector, partition))
const open = (machine: Machine, connector: Connector, partition = 0, lost = (_: Error) => {}) =>
  done(queuesOn(machine).open(connector, partition, lost))

async function created(name: string, shape: Shape = {}): Promise<Connector> {
  const connector = connectorOf(name, shape)
  await done(queuesOn(a).ensure(connector))
  return connector
}

async function publishAll(client: ScriptedClient, topic: string, payloads: string[]): Promise<number[]> {
  const answers = await done(Promise.all(payloads.map((payload) => client.publish(topic, payload))))
  return answers.map(({ code }) => code)
}

async function take(queue: PartitionQueue, count: number): Promise<OutboundMessage[]> {
  const messages: OutboundMessage[] = []
  while (messages.length < count) {
    const batch = await done(queue.read(count - messages.length, 1e6))
    messages.push(...batch)
    queue.acknowledge(batch.length)
  }
  return messages
}

/** Reads and acknowledges a partition's whole backlog. */
async function drain(connector: Connector, partition = 0): Promise<OutboundMessage[]> {
  const queue = await open(c, connector, partition)
  const messages = await take(queue, (await backlogOf(connector, partition)).messages)
  await done(queue.close())
  expect(await backlogOf(connector, partition)).toMatchObject({ messages: 0, oldestAgeMs: null })
  return messages
}

async function routedFilters(name: string): Promise<string[]> {
  const { routes } = await done(distServer().listRoutes({ tenant, after: '', limit: 1_000 }))
  return routes.filter(({ connector }) => connector?.name === name).map(({ filter }) => filter)
}

function distServer(): DistServer {
  return new DistServer({ dist: b.node!.dataPlane.parts.dist, node: b.hostId, forwardTo: null })
}

/** Runs the checks of `flockmq check` on a node's disk. */
function damage(): string[] {
  const found: string[] = []
  const report = { damage: (_: unknown, reason: string) => void found.push(reason), count() {}, step() {} }
  verifyNode(b.process.disk(b.disk), { family: () => report })
  return found
}

function watchDrops(machine: Machine, name: string): string[] {
  const reasons: string[] = []
  machine.node!.events.add({
    name,
    types: ['message.dropped'],
    report: ({ clientId, detail }) => void (clientId === `$connector/${name}` && reasons.push(String(detail.reason))),
  })
  return reasons
}

describe('routing', () => {
  test('a message is queued once, in the partition of its topic, although several filters match', async () => {
    const connector = await created('once', { filters: ['once/#', 'once/+', 'once/#'], partitions: 3 })
    const client = await connected(it, b, { id: 'once' })
    const topics = numbers(0, 12).map((i) => `once/${i}`)
    for (const topic of topics) expect(await publishAll(client, topic, [topic])).toEqual([0])
    for (const partition of [0, 1, 2]) {
      const own = topics.filter((topic) => partitionOf(topic, 3) === partition)
      expect(own).not.toEqual([])
      expect(textsOf(await drain(connector, partition))).toEqual(own)
    }
    const match = await distServer().match({ tenant, topic: 'once/1', limit: 10 }, {} as CallContext)
    expect(match).toMatchObject({ sessions: [], connectors: [{ name: 'once', partition: partitionOf('once/1', 3) }] })
  })

  test('a backlog that exceeds what the owner holds can be peeked at in pages', async () => {
    const connector = await created('newest')
    const client = await connected(it, b, { id: 'newest' })
    const queue = await open(c, connector)
    expect(await done(queue.peek(null))).toEqual([])
    for (let i = 0; i < 2_500; i += 100) await publishAll(client, 'newest/t', numbers(i, i + 100))
    await take(queue, 10)
    await done(queue.read(10, 1e6))
    await it.world.run(2_000)
    const peeked: OutboundMessage[] = []
    for (let count = -1; count < peeked.length;) {
      count = peeked.length
      peeked.push(...(await done(queue.peek(peeked.at(-1)?.id ?? null))))
    }
    expect(textsOf(peeked)).toEqual(numbers(10, 2_500))
    expect((await take(queue, 2_480)).at(-1)!.id).toBe(peeked.at(-1)!.id)
    await done(queue.close())
  })

  test('every QoS is queued without an owner, and the backlog shows its size and age', async () => {
    const connector = await created('idle')
    const client = await connected(it, b, { id: 'idle' })
    client.send({ cmd: 'publish', topic: 'idle/t', payload: 'zero', qos: 0, retain: false, dup: false })
    await done(client.publish('idle/t', 'two', { qos: 2, retain: true }))
    await done(client.publish('idle/t', 'expires', { properties: { messageExpiryInterval: 1 } }))
    await it.world.run(2_000)
    await done(client.publish('idle/t', 'one'))
    const { messages, oldestAgeMs } = await backlogOf(connector)
    // The expired message is deleted already.
    expect([messages, Math.floor(oldestAgeMs! / 1_000)]).toEqual([3, 2])
    const queue = await open(c, connector)
    const read = await take(queue, 3)
    expect(read.map(({ kind, message }) => [kind, message.qos, message.retain])).toEqual([
      ['message', 0, false],
      ['message', 2, true],
      ['message', 1, false],
    ])
    await done(queue.close())
    expect((await backlogOf(connector)).messages).toBe(0)
  })

  test('only a bounded part of a long backlog is in memory', async () => {
    const connector = await created('long')
    const publishes = numbers(0, 3_000).map((text) => inbound('long/t', text))
    const queues = queuesOn(a)
    await done(Promise.all(publishes.map((message) => queues.publish(connectorOf('source'), message))))
    const queue = await open(c, connector)
    await it.world.run(1_000)
    const first = await done(queue.read(10_000, 1e9))
    expect(first.length).toBe(2_048)
    queue.acknowledge(first.length)
    expect(textsOf([...first, ...(await take(queue, 952))])).toEqual(numbers(0, 3_000))
    await done(queue.close())
  })
})

describe('a full backlog', () => {
  test('refuses publishers, keeps exactly what was acknowledged, and recovers', async () => {
    const connector = await created('full', { messagesMax: 3 })
    const client = await connected(it, b, { id: 'full' })
    expect(await publishAll(client, 'full/t', numbers(0, 3))).toEqual([0, 0, 0])
    expect(await publishAll(client, 'full/t', numbers(3, 5))).toEqual([QUOTA_EXCEEDED, QUOTA_EXCEEDED])
    const other = await connected(it, b, { id: 'full-other', filters: ['full/#'] })
    const old = await connected(it, b, { id: 'full-3', protocolVersion: 4 })
    expect(await publishAll(old, 'full/t', ['refused'])).toEqual([CLOSED])

    const drops = watchDrops(b, 'full')
    client.send({ cmd: 'publish', topic: 'full/t', payload: 'zero', qos: 0, retain: false, dup: false })
    const will = { topic: 'full/will', payload: Buffer.from('will'), qos: 1 as const }
    const dying = await connected(it, b, { id: 'full-will', will })
    dying.send({ cmd: 'disconnect', reasonCode: 4 })
    await it.world.run(500)
    expect(other.got).toEqual(['zero', 'will'])
    expect(drops).toEqual(['queue-full'])

    expect(textsOf(await drain(connector))).toEqual([...numbers(0, 3), 'will'])
    await it.world.run(500)
    expect(await publishAll(client, 'full/t', ['again'])).toEqual([0])
  })

  test('keeps a delayed message that was acknowledged before it filled up', async () => {
    const connector = await created('due', { messagesMax: 1 })
    const drops = it.machines.map((machine) => watchDrops(machine, 'due'))
    const client = await connected(it, b, { id: 'due' })
    expect(await publishAll(client, '$delayed/2/due/t', ['delayed'])).toEqual([0])
    expect(await publishAll(client, 'due/t', ['first'])).toEqual([0])
    expect(await publishAll(client, 'due/t', ['refused'])).toEqual([QUOTA_EXCEEDED])
    await it.world.run(4_000)
    expect([textsOf(await drain(connector)), drops.flat()]).toEqual([['first', 'delayed'], []])
  })

  test('a refused QoS 2 message is queued when it is sent again', async () => {
    const connector = await created('exact', { messagesMax: 1 })
    const client = await connected(it, b, { id: 'exact', ...PERSISTENT_SESSION })
    await publishAll(client, 'exact/t', ['first'])
    expect((await done(client.publish('exact/t', 'x', { qos: 2, messageId: 9 }))).code).toBe(QUOTA_EXCEEDED)
    await drain(connector)
    await it.world.run(500)
    expect((await done(client.publish('exact/t', 'x', { qos: 2, messageId: 9 }))).code).toBe(0)
    expect(textsOf(await drain(connector))).toEqual(['x'])
  })

  test('slows its publisher while it drains, so that another subscriber gets no duplicate', async () => {
    const connector = await created('slow', { messagesMax: 40 })
    const queue = await open(c, connector)
    const other = await connected(it, a, { id: 'slow-other', filters: ['slow/#'] })
    const client = await connected(it, b, { id: 'slow', protocolVersion: 4 })
    for (const payload of numbers(0, 150)) void client.publish('slow/t', payload)
    await it.world.run(500)
    expect(other.got.length).toBeLessThanOrEqual(40 + 32)
    expect(textsOf(await take(queue, 150))).toEqual(numbers(0, 150))
    await done(queue.close())
    expect([other.got, client.closed]).toEqual([numbers(0, 150), false])
  })

  test('a rule with QoS 0 never refuses the publisher', async () => {
    const connector = await created('lossy', { messagesMax: 2, qos: 0 })
    const drops = watchDrops(b, 'lossy')
    expect(await publishAll(await connected(it, b, { id: 'lossy' }), 'lossy/t', numbers(0, 4))).toEqual([0, 0, 0, 0])
    expect(drops).toEqual(['queue-full', 'queue-full'])
    expect(textsOf(await drain(connector))).toEqual(['0', '1'])
  })

  test('dropOldest keeps the newest messages and counts the rest', async () => {
    const connector = await created('drop', { messagesMax: 4, whenFull: 'dropOldest' })
    const codes = await publishAll(await connected(it, b, { id: 'drop' }), 'drop/t', numbers(0, 10))
    expect(new Set(codes)).toEqual(new Set([0]))
    expect(await backlogOf(connector)).toMatchObject({ messages: 4, dropped: 6 })
    expect(textsOf(await drain(connector))).toEqual(numbers(6, 10))
  })

  test('dropOldest keeps what an owner has in flight, and the owner continues after the gap', async () => {
    const connector = await created('gap', { messagesMax: 8, whenFull: 'dropOldest' })
    const queue = await open(c, connector)
    await publishAll(await connected(it, b, { id: 'gap' }), 'gap/t', numbers(0, 30))
    await it.world.run(300)
    const { messages, dropped } = await backlogOf(connector)
    expect([messages, dropped]).toEqual([8, 22])
    expect(textsOf(await take(queue, 8))).toEqual([...numbers(0, 2), ...numbers(24, 30)])
    await done(queue.close())
    expect((await backlogOf(connector)).messages).toBe(0)
  })
})

describe('setup', () => {
  test('an update changes routes and limits under a running owner, and an older version changes nothing', async () => {
    const first = await created('edit', { filters: ['edit/a', 'edit/b'], messagesMax: 1 })
    const losses: Error[] = []
    const queue = await open(c, first, 0, (error) => void losses.push(error))
    await created('edit', { filters: ['edit/b', 'edit/c'], version: 2 })
    await done(queuesOn(b).ensure(first))
    expect(await routedFilters('edit')).toEqual(['edit/b', 'edit/c'])
    const client = await connected(it, b, { id: 'edit' })
    expect(await publishAll(client, 'edit/a', ['a'])).toEqual([NO_SUBSCRIBERS])
    expect(await publishAll(client, 'edit/c', ['1', '2'])).toEqual([0, 0])
    expect(textsOf(await take(queue, 2))).toEqual(['1', '2'])
    await done(queue.close())
    expect(losses).toEqual([])
  })

  test('an update that stops halfway is no damage, and the next one removes its routes', async () => {
    await created('half', { filters: ['half/a'] })
    const { dist } = a.node!.dataPlane.parts
    const change: typeof dist.change = async (route) => {
      await dist.change(route)
      if (route.op === 'remove') throw new Error('crash')
    }
    const second = connectorOf('half', { filters: ['half/b'], version: 2 })
    await expect(done(queuesOn(a, { dist: { change } }).ensure(second))).rejects.toThrow('crash')
    await it.world.run(200)
    expect(damage()).toEqual([])
    await created('half', { filters: ['half/c'], version: 3 })
    expect(await routedFilters('half')).toEqual(['half/c'])
  })

  test('a slow update does not undo a later one', async () => {
    await created('race', { filters: ['race/a'] })
    const { dist } = a.node!.dataPlane.parts
    let later: Promise<void> | undefined
    const change: typeof dist.change = async (route) => {
      await (later ??= queuesOn(b).ensure(connectorOf('race', { filters: ['race/a'], version: 3 })))
      await dist.change(route)
    }
    await done(queuesOn(a, { dist: { change } }).ensure(connectorOf('race', { filters: ['race/b'], version: 2 })))
    expect(await routedFilters('race')).toEqual(['race/a'])
  })

  test('a removed queue loses its owner and routes, and cannot be created again', async () => {
    const connector = await created('gone', { partitions: 2 })
    const queue = await open(c, connector)
    const reading = queue.read(1, 1).catch((error: Error) => error.message)
    await done(queuesOn(a).remove(connector))
    await done(queuesOn(a).remove(connector))
    expect(await done(reading)).toMatch(/deleted/)
    await done(queuesOn(b).ensure(connector))
    expect(await routedFilters('gone')).toEqual([])
    await expect(open(c, connector)).rejects.toMatchObject({ code: 'NOT_FOUND' })
    expect(damage()).toEqual([])
  })

  test('clients and session administration neither see nor change a queue', async () => {
    const { inbox } = b.node!.dataPlane.parts
    const before = inbox.stats()
    const connector = await created('hidden')
    await publishAll(await connected(it, b, { id: 'hidden' }), 'hidden/t', ['kept'])
    await it.world.run(200)
    expect(inbox.stats()).toMatchObject({ sessions: before.sessions, queuedBytes: before.queuedBytes })
    const key = { tenant, inbox: connectorInbox(connector, 0, 1) }
    expect((await done(inbox.list(tenant, { limit: 100 }))).heads.map(({ inbox }) => inbox)).not.toContain(key.inbox)
    expect([await done(inbox.head(key)), await done(inbox.remove(key))]).toEqual([null, false])
    const { code } = await done(new ScriptedClient(it, b).connect(key.inbox, PERSISTENT_SESSION))
    expect(code).toBe(0x85)
    await connected(it, b, { id: key.inbox })
    expect(textsOf(await drain(connector))).toEqual(['kept'])
  })
})

function inbound(topic: string, text: string): InboundMessage {
  return { topic, payload: Buffer.from(text), qos: 1, retain: false, properties: NO_BYTES, expirySeconds: NO_EXPIRY }
}

describe('publishing', () => {
  const outcomes = (promises: Promise<void>[]) =>
    done(
      Promise.all(
        promises.map((each) =>
          each.then(
            () => 'ok',
            ({ code }) => code as string,
          ),
        ),
      ),
    )

  test('an inbound message reaches subscribers and other connectors, but not its own', async () => {
    const [own, other] = [await created('loop', { partitions: 2 }), await created('peer', { filters: ['loop/#'] })]
    const client = await connected(it, b, { id: 'loop', filters: ['loop/#'] })
    await done(queuesOn(a).publish(own, inbound('loop/t', 'in')))
    await it.world.run(100)
    expect(client.got).toEqual(['in'])
    expect((await drain(other)).map(({ message }) => message.publisher)).toEqual(['$connector/loop'])
    expect([...(await drain(own, 0)), ...(await drain(own, 1))]).toEqual([])
  })

  test('a permanent refusal affects one message, and a temporary one all that follow it', async () => {
    await created('tight', { messagesMax: 1 })
    const [queues, source] = [queuesOn(a), connectorOf('source')]
    await done(queues.publish(source, inbound('tight/t', '')))
    const messages = [
      inbound('bad/#', ''),
      inbound('free', 'x'.repeat(2_000)),
      inbound('free', ''),
      inbound('tight/t', ''),
      inbound('free', ''),
    ]
    expect(await outcomes(messages.map((message) => queues.publish(source, message)))).toEqual([
      'INVALID_ARGUMENT',
      'INVALID_ARGUMENT',
      'ok',
      'OVERLOADED',
      'OVERLOADED',
    ])
    expect(await outcomes([queues.publish(source, inbound('free', ''))])).toEqual(['ok'])
  })

  test('messages wait in order for a rate quota', async () => {
    const target = await created('rate')
    const untilMs = it.world.elapsedMs + 300
    const admit = () => {
      if (it.world.elapsedMs < untilMs) throw new BrokerError('QUOTA_EXCEEDED', 'rate')
    }
    const queues = queuesOn(a, { publisher: { admit } })
    const publishes = numbers(0, 3).map((text) => queues.publish(connectorOf('source'), inbound('rate/t', text)))
    expect(await outcomes(publishes)).toEqual(['ok', 'ok', 'ok'])
    expect(it.world.elapsedMs).toBeGreaterThanOrEqual(untilMs)
    expect(textsOf(await drain(target))).toEqual(numbers(0, 3))
  })
})

describe('client events', () => {
  test("the tenant's events are queued in order, and wait while the queue is full", async () => {
    const connector = await created('feed', { filters: [], types: ['client.*'], messagesMax: 2 })
    const queues = queuesOn(b)
    queues.setConnectors([connector])
    await connected(it, b, { id: 'stranger', username: 'other/u' })
    const client = await connected(it, b, { id: 'device', filters: ['x'] })
    void client.unsubscribe('x')
    await it.world.run(100)
    client.send({ cmd: 'disconnect' })
    await it.world.run(100)
    const queue = await open(c, connector)
    const events = await take(queue, 4)
    expect(events.map(({ kind, message }) => `${kind} ${message.publisher} ${message.topic}`)).toEqual([
      'event device client.connected',
      'event device subscribe.acknowledged',
      'event device unsubscribe.acknowledged',
      'event device client.disconnected',
    ])
    expect(JSON.parse(textsOf(events)[1]!)).toMatchObject({ tenant, clientId: 'device', detail: { filter: 'x' } })
    await done(queue.close())
    queues.setConnectors([])
    await connected(it, b, { id: 'late' })
    await it.world.run(1_000)
    expect((await backlogOf(connector)).messages).toBe(0)
  })

  test('every event that does not fit in memory or in the queue is counted', async () => {
    const connector = await created('flood', { filters: [], types: ['unsubscribe.*'], messagesMax: 1 })
    const [queues, drops] = [queuesOn(b), watchDrops(b, 'flood')]
    queues.setConnectors([connector])
    for (let i = 0; i < 10_005; i++) b.node!.events.report('unsubscribe.acknowledged', tenant, 'x', 0, { filter: 'x' })
    await done(queues.close())
    const count = (reason: string) => drops.filter((each) => each === reason).length
    expect([count('overload'), count('unavailable'), (await backlogOf(connector)).messages]).toEqual([5, 9_999, 1])
  })
})

describe('ownership', () => {
  test('a new owner fences the old one, and gets its unacknowledged messages with the same ids', async () => {
    const connector = await created('move')
    await publishAll(await connected(it, b, { id: 'move' }), 'move/t', numbers(0, 3))
    const losses: string[] = []
    const first = await open(a, connector, 0, ({ message }) => void losses.push(message))
    await it.world.run(100)
    const read = await done(first.read(10, 1e6))
    first.acknowledge(1)
    await it.world.run(300)
    const again = await drain(connector)
    expect(again.map(({ id }) => id)).toEqual(read.slice(1).map(({ id }) => id))
    expect(losses).toEqual([expect.stringContaining('taken over the queue')])
    await expect(first.read(1, 1)).rejects.toThrow('taken over the queue')
  })

  test('a runner delivers although a stopped runner on its node was still waiting for the same queue', async () => {
    const connector = { ...httpConnector({ out: [{ filter: 'flap/#' }], partitions: 8 }), tenant, id: 'idflap' }
    await done(queuesOn(a).ensure(connector))
    const drivers = numbers(0, 8).map(() => new FakeDriver())
    for (const partition of drivers.keys()) await open(a, connector, partition)
    const options = { queues: queuesOn(c), clusterId: 'c', clock: c.node!.clock, random: it.world.random }
    const startAll = () =>
      drivers.map((driver, partition) =>
        startRunner({ ...options, loadDriver: async () => driver, logger: silentLogger }, connector, partition),
      )
    // The assignment flaps while the queues wait for the fence of `a`. The two attaches of a queue commit in either order.
    it.isolate(a)
    const stopped = startAll()
    await it.world.run(500)
    await done(Promise.all(stopped.map((runner) => runner.stop())))
    const runners = startAll()
    await it.world.run(15_000)
    it.heal()
    await it.untilReady()
    const client = await connected(it, b, { id: 'flap' })
    const topics = numbers(0, 100).map((i) => `flap/${i}`)
    for (const partition of drivers.keys()) {
      const topic = topics.find((each) => partitionOf(each, 8) === partition)!
      expect(await publishAll(client, topic, ['x'])).toEqual([0])
    }
    await it.world.run(5_000)
    expect(drivers.map(({ pending }) => pending.length)).toEqual(drivers.map(() => 1))
    await done(Promise.all(runners.map((runner) => runner.stop())))
  })

  test('an owner that is cut off reads nothing once another node has the queue', async () => {
    const connector = await created('cut')
    await publishAll(await connected(it, b, { id: 'cut' }), 'cut/t', numbers(0, 2))
    const first = await open(a, connector)
    await done(first.read(1, 1e6))
    it.isolate(a)
    const startMs = it.world.elapsedMs
    let second: PartitionQueue | null = null
    while (second === null && it.world.elapsedMs - startMs < 15_000) second = await open(c, connector).catch(() => null)
    expect(it.world.elapsedMs - startMs).toBeLessThan(15_000)
    await expect(done(first.read(1, 1e6))).rejects.toThrow('lease on the range that stores the queue has expired')
    expect(textsOf(await take(second!, 2))).toEqual(['0', '1'])
    expect(damage()).toEqual([])
  })
})
