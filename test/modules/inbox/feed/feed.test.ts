import { beforeEach, expect, test, vi } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import type { InboxId } from '../../../../src/domain/ids.ts'
import { WATCH } from '../../../../src/inbox/feed/remote/channels.ts'
import type { FeedOptions, GroupKey, Inbox, InboxKey, InboxRanges, SessionHandle } from '../../../../src/inbox/index.ts'
import { createInbox } from '../../../../src/inbox/index.ts'
import type { InboxObserver } from '../../../../src/inbox/observer.ts'
import type { RangeObserver } from '../../../../src/kv/range/coprocessor.ts'
import { LEASE_PORTS } from '../../../support/cluster-of-one.ts'
import { readParts, realScheduler } from '../../../support/scheduler.ts'
import { Client, LIMITS, message, TENANT, World, will } from '../harness.ts'
import { SimLinks } from './links.ts'

const OPTIONS: FeedOptions = { credit: 100, bytesMax: 1_000_000 }

/** Two nodes: the front node has no replica, and the other one leads all ranges. */
class Apart {
  readonly links = new SimLinks({
    defer: (callback) => void setImmediate(callback),
    after: (_ms, callback) => void setImmediate(callback),
    delayMs: () => 0,
  })
  readonly store = new World(undefined, undefined, this.links.node('n1').peers)
  /** The types of the front node's queries. */
  readonly requested: string[] = []
  readonly mqttNode: Inbox
  observer!: InboxObserver
  /** While true, all queries of the front node fail. The next field is the deadline of the last one. */
  failing = false
  patienceMs = 0
  /** The front node's queries in flight, now and at most. */
  readonly querying = { now: 0, max: 0 }
  #connections = 0

  constructor() {
    const { ranges } = this.store
    const counted: InboxRanges = {
      mutate: (...args) => ranges.mutate(...args),
      mutateWith: (...args) => ranges.mutateWith(...args),
      locate: (key) => ranges.locate(key),
      leader: (key) => ranges.leader(key),
      close: () => ranges.close(),
      query: (key, query, options) => {
        this.requested.push(query.type)
        this.patienceMs = options?.deadlineMs ?? 10_000
        if (this.failing) return Promise.reject(new BrokerError('TIMEOUT', 'No response'))
        this.querying.max = Math.max(this.querying.max, ++this.querying.now)
        return ranges.query(key, query, options).finally(() => this.querying.now--)
      },
    }
    this.mqttNode = createInbox({
      scheduler: realScheduler(this.store.clock),
      ...readParts(this.store.clock),
      serve: (_coprocessor, observer) => {
        this.observer = observer as RangeObserver<never> as InboxObserver
        return counted
      },
      clock: this.store.clock,
      defer: (callback) => void setImmediate(callback),
      log: silentLogger,
      node: 'n2',
      incarnations: { next: () => 1 },
      others: { peers: this.links.node('n2').peers, led: () => [] },
      leases: LEASE_PORTS,
      isOpen: () => true,
    })
  }

  async attach(inbox: string, cleanStart = false): Promise<SessionHandle> {
    const attached = await this.mqttNode.attach({
      tenant: TENANT,
      inbox: inbox as InboxId,
      connection: `n2/${++this.#connections}`,
      node: 'n2',
      cleanStart,
      expirySeconds: 3_600,
      will: null,
      client: { user: '', address: '', protocol: 5 },
      limits: { messagesMax: 10_000, bytesMax: 10_000_000, dropPolicy: 'oldest', filtersMax: 10 },
    })
    return attached.owner
  }

  async open(owner: SessionHandle, options: Partial<FeedOptions> = {}): Promise<Client> {
    const client = new Client()
    client.feed = this.mqttNode.open(owner, { ...OPTIONS, ...options }, client)
    await this.settle()
    return client
  }

  async session(inbox: string, options: Partial<FeedOptions> = {}): Promise<{ owner: SessionHandle; client: Client }> {
    const owner = await this.attach(inbox)
    return { owner, client: await this.open(owner, options) }
  }

  async insertAll(owner: SessionHandle, payloads: readonly string[]): Promise<void> {
    await Promise.all(payloads.map((payload) => this.store.insert(payload, [owner])))
    await this.settle()
  }

  /** Detaches the session, as when its connection has closed. */
  giveUp(owner: SessionHandle): Promise<void> {
    return this.mqttNode.detach({ owner, expirySeconds: null, discardWill: true, sentUpTo: 0 })
  }

  async settle(): Promise<void> {
    await this.store.settle()
    await this.store.settle()
  }

  /** Advances time, so that the nodes reconnect. */
  async pass(ms: number): Promise<void> {
    for (let passed = 0; passed < ms; passed += 100) {
      this.store.clock.advance(100)
      await this.settle()
    }
  }

  /** Sends raw watch requests, as another node might. */
  send(from: string, to: string, bytes: Uint8Array): void {
    this.links.node(from).send(to as never, WATCH, bytes)
  }

  watches(): number {
    return this.store.inbox.stats().watched
  }
}

let apart: Apart

beforeEach(() => {
  apart = new Apart()
})

const numbers = (count: number, from = 0) => Array.from({ length: count }, (_, i) => String(from + i))

test('new entries are pushed by the range leader, without any reads', async () => {
  const { owner, client } = await apart.session('c')
  expect(apart.watches()).toBe(1)
  client.auto = true
  await apart.insertAll(owner, numbers(50))
  expect(client.seen).toEqual(numbers(50))
  expect(apart.requested).not.toContain('entries')
  // Entries from one event loop turn arrive together.
  expect(client.calls.length).toBeLessThan(25)
  client.feed.close()
  await apart.settle()
  expect(apart.watches()).toBe(0)
})

test('the backlog is read, and concurrent inserts are neither lost nor duplicated', async () => {
  const owner = await apart.attach('c')
  await apart.insertAll(owner, numbers(30))
  const client = new Client()
  client.auto = true
  client.feed = apart.mqttNode.open(owner, OPTIONS, client)
  for (let i = 30; i < 60; i++) {
    void apart.store.insert(String(i), [owner])
    await new Promise((resolve) => setImmediate(resolve))
  }
  await apart.settle()
  expect(client.seen).toEqual(numbers(60))
})

test('a payload for many sessions is sent to their node once', async () => {
  const sessions = []
  for (let i = 0; i < 20; i++) sessions.push(await apart.session(`s${i}`))
  const links = apart.links.node('n1')
  const before = links.written
  await apart.store.insert(
    message('x'.repeat(10_000)),
    sessions.map(({ owner }) => owner),
  )
  await apart.settle()
  for (const { client } of sessions) expect(client.got.length).toBe(1)
  expect(links.written - before).toBeLessThan(15_000)
})

test('a slow session is pushed one window of entries, and reads the rest when it has credit', async () => {
  const { owner, client } = await apart.session('c', { credit: 10 })
  await apart.insertAll(owner, numbers(2_000))
  expect(client.seen).toEqual(numbers(10))
  expect(apart.store.inbox.stats().pushed).toBeLessThanOrEqual(512)
  client.auto = true
  for (const { sequence } of [...client.got]) client.feed.acknowledge(sequence)
  await apart.pass(3_000)
  expect(client.seen).toEqual(numbers(2_000))
  // Pushing resumes once the session has caught up.
  const pushed = apart.store.inbox.stats().pushed
  const reads = apart.requested.length
  await apart.insertAll(owner, numbers(20, 2_000))
  expect(client.seen).toEqual(numbers(2_020))
  expect(apart.store.inbox.stats().pushed - pushed).toBe(20)
  expect(apart.requested.length).toBe(reads)
})

test('a broken link loses nothing: missed entries are read afterwards', async () => {
  const { owner, client } = await apart.session('c')
  await apart.insertAll(owner, numbers(3))
  apart.links.cut()
  await apart.insertAll(owner, numbers(3, 3))
  expect(client.seen).toEqual(numbers(3))
  await apart.pass(1_000)
  expect(client.seen).toEqual(numbers(6))
  expect(apart.watches()).toBe(1)
  const { pushed } = apart.store.inbox.stats()
  await apart.insertAll(owner, numbers(3, 6))
  expect(client.seen).toEqual(numbers(9))
  expect(apart.store.inbox.stats().pushed - pushed).toBe(3)
})

test('a former leader reports the loss, and the feed finds the new leader', async () => {
  const { owner, client } = await apart.session('c')
  apart.store.leads = false
  await apart.pass(2_000)
  expect(apart.watches()).toBe(0)
  await apart.insertAll(owner, numbers(3))
  expect(client.seen).toEqual([])
  apart.store.leads = true
  await apart.pass(1_000)
  expect(client.seen).toEqual(numbers(3))
})

test('after a leader change, the feeds of a range share one lookup, and read their states in turns', async () => {
  const owners = await Promise.all(numbers(300).map((name) => apart.attach(name)))
  const clients = await Promise.all(owners.map((owner) => apart.open(owner)))
  apart.store.leads = false
  await apart.pass(2_000)
  await apart.store.insert('missed', owners)
  apart.requested.length = apart.querying.max = 0
  apart.store.leads = true
  await apart.pass(3_000)
  expect(clients.map(({ seen }) => seen)).toEqual(owners.map(() => ['missed']))
  expect(apart.requested.filter((type) => type === 'head')).toHaveLength(1)
  expect(apart.querying.max).toBeLessThan(100)
})

test('an idle stream sends a heartbeat every second', async () => {
  await apart.session('c')
  const links = apart.links.node('n1')
  await apart.pass(1_000)
  const before = links.written
  await apart.pass(5_000)
  expect(links.written - before).toBe(5)
  expect(links.sinks.length).toBe(1)
})

test('a node whose stream stalled is notified afterwards of the feeds that must read again', async () => {
  const { owner, client } = await apart.session('c')
  const [sink] = apart.links.node('n1').sinks
  sink!.stall()
  await apart.insertAll(owner, numbers(5))
  await apart.insertAll(owner, numbers(5, 5))
  expect(client.seen).toEqual([])
  sink!.granted(1_000_000)
  await apart.settle()
  expect(client.seen).toEqual(numbers(10))
})

test('a remote feed learns of the end of its session like a local one', async () => {
  const taken = await apart.session('c')
  const taking = apart.store.attach('c')
  await apart.settle()
  expect(taken.client.lostBy).toBe('taken-over')
  await apart.giveUp(taken.owner)
  expect((await taking).sessionPresent).toBe(true)
  const removed = await apart.session('d')
  await apart.store.inbox.remove({ tenant: TENANT, inbox: 'd' as InboxId })
  await apart.settle()
  expect(removed.client.lostBy).toBe('removed')
  expect(apart.watches()).toBe(0)
})

test('a feed switches to a local replica when one opens, and back to the leader when it closes', async () => {
  const { owner, client } = await apart.session('c')
  const range = apart.store.ranges.locate(new Uint8Array(1))
  const reader = { get: () => undefined, cursor: () => ({ next: () => false, close: () => {} }) as never }
  apart.observer.opened(range, reader)
  await apart.settle()
  expect(apart.watches()).toBe(0)
  apart.observer.closed(range)
  await apart.settle()
  expect(apart.watches()).toBe(1)
  await apart.insertAll(owner, ['x'])
  expect(client.seen).toEqual(['x'])
})

test('group members on two nodes share its queue, and one that was cut off receives its assigned entries', async () => {
  const group: GroupKey = { tenant: TENANT, group: 'g', filter: 'f', ordered: false }
  const options = { qos: 2, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
  const here = await apart.store.owner('here')
  const there = await apart.attach('there')
  const { inbox, incarnation } = await apart.store.inbox.joinGroup(group, here, options, LIMITS)
  await apart.mqttNode.joinGroup(group, there, options, LIMITS)
  const local = apart.store.openGroup(group, here)
  const far = new Client()
  far.feed = apart.mqttNode.openGroup(group, there, OPTIONS, far)
  await apart.settle()
  const target = { inbox, incarnation, qos: 1, retain: false, standing: false, subscriptionIds: [] } as const
  for (const payload of numbers(10)) await apart.store.insert(payload, [target])
  await apart.settle()
  expect([...local.seen, ...far.seen].toSorted()).toEqual(numbers(10))
  expect(far.seen.length).toBe(5)
  expect(apart.store.inbox.stats().pushed).toBe(5)
  apart.links.cut()
  for (const payload of numbers(10, 10)) await apart.store.insert(payload, [target])
  await apart.pass(1_000)
  expect([...local.seen, ...far.seen].toSorted()).toEqual(numbers(20).toSorted())
  expect(far.seen.length).toBe(10)
})

test('QoS 0 bypasses the log and goes to the node of the session or of a group member', async () => {
  const { owner, client } = await apart.session('c')
  expect(await apart.store.insert('a', [owner], 0)).toEqual(['ok'])
  expect(await apart.store.insert('b', [owner], 0)).toEqual(['ok'])
  await apart.settle()
  expect(client.got.map(({ qos, sequence }) => [qos, sequence])).toEqual([
    [0, 0],
    [0, 0],
  ])
  expect(client.seen).toEqual(['a', 'b'])

  const group: GroupKey = { tenant: TENANT, group: 'g', filter: 'f', ordered: false }
  const options = { qos: 0, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
  const { inbox, incarnation } = await apart.mqttNode.joinGroup(group, owner, options, LIMITS)
  const member = new Client()
  member.feed = apart.mqttNode.openGroup(group, owner, OPTIONS, member)
  await apart.settle()
  await apart.store.insert(
    'm',
    [{ inbox, incarnation, qos: 0, retain: false, standing: false, subscriptionIds: [] }],
    0,
  )
  await apart.settle()
  expect(member.seen).toEqual(['m'])
})

test('QoS 0 follows a session that has moved, and an undeliverable message is counted', async () => {
  const { owner, client } = await apart.session('c')
  await apart.store.insert('a', [owner], 0)
  await apart.settle()
  client.feed.close()
  const [back] = await Promise.all([apart.store.owner('c'), apart.giveUp(owner)])
  const home = apart.store.open(back)
  await apart.settle()
  expect(await apart.store.insert('b', [back], 0)).toEqual(['ok'])
  const offline = await apart.session('d')
  await apart.store.insert('x', [offline.owner], 0)
  await apart.settle()
  const reported: string[] = []
  apart.mqttNode.start({
    publishWill: () => Promise.resolve(),
    memberLost: () => Promise.resolve(),
    nodeGone: () => Promise.resolve(),
    renewed: () => Promise.resolve(),
    sessionEnded: () => {},
    dropped: (key: InboxKey, reason: string, count: number) => reported.push(`${key.inbox} ${reason} ${count}`),
  })
  // The session is detached while the message is on the link.
  const deliver = apart.links.hold()
  expect(await apart.store.insert('y', [offline.owner], 0)).toEqual(['ok'])
  await apart.giveUp(offline.owner)
  deliver()
  expect(await apart.store.insert('z', [offline.owner], 0)).toEqual(['dropped'])
  await apart.settle()
  expect(home.seen).toEqual(['b'])
  expect(client.seen).toEqual(['a'])
  expect(offline.client.seen).toEqual(['x'])
  expect(reported).toEqual(['d offline 1'])
})

test('QoS 0 that cannot be sent immediately is dropped and counted', async () => {
  const { owner, client } = await apart.session('c')
  apart.store.start()
  await apart.store.insert('a', [owner], 0)
  apart.links.node('n1').down = true
  await apart.store.insert('b', [owner], 0)
  apart.links.node('n1').down = false
  await apart.store.insert('c', [owner], 0)
  await apart.settle()
  expect(client.seen).toEqual(['a', 'c'])
  expect(apart.store.drops).toEqual(['c offline 1'])
  // It does not wait long for the lookup either.
  apart.failing = true
  const home = await apart.store.owner('h')
  const target = {
    inbox: home.inbox,
    incarnation: home.incarnation,
    qos: 0,
    retain: false,
    subscriptionIds: [],
  } as const
  const results = new Promise((resolve, reject) => {
    apart.mqttNode.insert(
      TENANT,
      { message: message('x', { qos: 0 }), targets: [target], dedup: null },
      (error, all) => (error === null ? resolve(all) : reject(error)),
    )
  })
  expect(await results).toEqual(['dropped'])
  expect(apart.patienceMs).toBeLessThanOrEqual(1_000)
})

test('malformed messages are counted and otherwise ignored', async () => {
  const { owner, client } = await apart.session('c')
  apart.send('n2', 'n1', Buffer.from([9, 9, 9]))
  apart.send('n2', 'n1', Buffer.from([1, 1, 3, 1, 65, 1, 0, 0, 0, 0]))
  await apart.settle()
  expect(apart.store.inbox.stats().malformed).toBe(2)
  apart.links.node('n1').sinks[0]!.write(Buffer.from([1, 3, 1]))
  await apart.pass(1_000)
  await apart.insertAll(owner, ['x'])
  expect(client.seen).toEqual(['x'])
})

test('a will is published without waiting for a remote feed', async () => {
  apart.store.start()
  const owner = await apart.store.owner('w', { will: will('gone') })
  await apart.store.detach(owner)
  await apart.settle()
  expect(apart.store.wills.map(({ payload }) => payload)).toEqual(['gone'])
})

test.each([
  ['pushed', 0],
  ['only counted', 600],
])('late entries of an ended session that were %s do not hide entries of the next session', async (_, before) => {
  const old = await apart.session('c')
  await apart.insertAll(old.owner, numbers(before))
  const arrive = apart.links.hold()
  await apart.insertAll(old.owner, ['old', 'old'])
  old.client.feed.close()
  const owner = await apart.attach('c', true)
  const client = await apart.open(owner)
  arrive()
  await apart.settle()
  await apart.insertAll(owner, numbers(3))
  expect(client.seen).toEqual(numbers(3))
})

test('reading a page from disk does not delay inserts', async () => {
  const owner = await apart.attach('c')
  await apart.insertAll(owner, numbers(3))
  let arrive = () => {}
  const fetched = new Promise<void>((resolve) => (arrive = resolve))
  Object.assign(apart.store.engine, { prefetch: () => fetched })
  const client = await apart.open(owner)
  await apart.insertAll(owner, ['3'])
  expect(client.seen).toEqual([])
  arrive()
  await apart.settle()
  expect(client.seen).toEqual(numbers(4))
})

test.each([false, true])(
  'a late update about one connection does not close its successor (clean start: %s)',
  async (clean) => {
    const old = await apart.session('c')
    const arrive = apart.links.hold()
    old.client.feed.close()
    await apart.attach('c')
    const owner = await apart.attach('c', clean)
    const client = await apart.open(owner)
    arrive()
    await apart.settle()
    await apart.insertAll(owner, numbers(3))
    expect([client.lostBy, client.seen]).toEqual([null, numbers(3)])
  },
)

test('a member gets no duplicate when a new replica on its node replays the log', async () => {
  const group: GroupKey = { tenant: TENANT, group: 'g', filter: 'f', ordered: false }
  const options = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
  const owner = await apart.attach('c')
  const { inbox, incarnation } = await apart.mqttNode.joinGroup(group, owner, options, LIMITS)
  const target = { inbox, incarnation, qos: 1, retain: false, subscriptionIds: [] } as const
  const member = Object.assign(new Client(), { auto: true })
  member.feed = apart.mqttNode.openGroup(group, owner, { isClient: true, ...OPTIONS }, member)
  await apart.settle()
  const log = vi.spyOn(apart.store.observer, 'applied')
  await apart.store.insert('a', [target])
  await apart.settle()
  // The leader still sends updates, because the request to stop them is delayed.
  const deliver = apart.links.hold()
  const [range, { reader }] = log.mock.calls[0]!
  apart.observer.opened(range, reader)
  await apart.pass(200)
  await apart.store.insert('b', [target])
  deliver()
  await apart.pass(300)
  for (const [each, applied] of [...log.mock.calls]) apart.observer.applied(each, { ...applied, leader: false })
  await apart.pass(200)
  expect(member.seen).toEqual(['a', 'b'])
})
