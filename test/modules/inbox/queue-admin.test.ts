import { describe, expect, test, vi } from 'vitest'
import type { MetricLabels } from '../../../src/base/metrics.ts'
import type { InboxId, TenantId } from '../../../src/domain/ids.ts'
import type { QoS } from '../../../src/domain/message.ts'
import { EndedSessionLog } from '../../../src/events/index.ts'
import { KEPT_MAX } from '../../../src/inbox/backlog/backlog-index.ts'
import { QueueClient } from '../../../src/inbox/backlog/client.ts'
import { EndedGroups } from '../../../src/inbox/backlog/ended-groups.ts'
import { purgeMarkOf } from '../../../src/inbox/backlog/purge-mark.ts'
import { STEP_ENTRIES_MAX } from '../../../src/inbox/backlog/store/discard.ts'
import type { SessionFeed } from '../../../src/inbox/feed/session-feed.ts'
import { declareCommand } from '../../../src/inbox/groups/declared-queues.ts'
import {
  type createInbox,
  type GroupKey,
  groupInbox,
  type InboxKey,
  inboxStart,
  type QueueSelection,
} from '../../../src/inbox/index.ts'
import { wholeQueue } from '../../../src/inbox/partitions/reports.ts'
import { reconcileInboxes } from '../../../src/inbox/reconcile/inbox.ts'
import { NEVER_SECONDS } from '../../../src/inbox/sessions/store/session-record.ts'
import { nameOf, pageBounds } from '../../../src/inbox/store/schema.ts'
import type { Command } from '../../../src/inbox/store/tables.ts'
import { BoundedReader, engineReader } from '../../../src/kv/range/boundary.ts'
import { dryRun } from '../../../src/kv/range/reconcile.ts'
import { Client, LIMITS, lastingEngine, message, TENANT, World } from './harness.ts'

type Queue = InboxKey & { incarnation: number }
const LARGE = { ...LIMITS, messagesMax: 100_000, bytesMax: 100_000_000 }
const UNLIMITED = { ...LIMITS, messagesMax: 2 ** 50, bytesMax: 2 ** 50 }
const HOUR_MS = 3_600_000

function setUp(world = new World(lastingEngine())) {
  const { queues, queueMetrics } = world.start().inbox as ReturnType<typeof createInbox>
  const put = async (queue: Queue, payloads: Iterable<string>, qos: QoS = 1) => {
    const target = { ...queue, qos, retain: false, subscriptionIds: [] }
    await Promise.all([...payloads].map((each) => world.insert(message(each, { qos, publisher: each }), [target])))
    await world.settle()
  }
  const offline = async (name: string, limits = LIMITS, expirySeconds?: number) => {
    const owner = await world.owner(name, { limits, ...(expirySeconds && { expirySeconds }) })
    await world.detach(owner)
    return owner
  }
  const join = async (group: GroupKey, name: string) => {
    const owner = await world.owner(name)
    const options = { qos: 2, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
    return { owner, queue: { tenant: TENANT, ...(await world.inbox.joinGroup(group, owner, options, LARGE)) } }
  }
  const list = (selection: Partial<QueueSelection> = {}) =>
    queues.list(TENANT, { kind: null, sort: 'messages', limit: 10, ...selection })
  const names = async (selection: Partial<QueueSelection> = {}) =>
    (await list(selection)).queues.map(({ name }) => name)
  const gauges = (metric: string) => {
    const found: Record<string, number> = {}
    const gauge = (name: string, _help: string, value: number, labels?: MetricLabels) => {
      if (name === metric) found[labels!.queue!] = value
    }
    for (const portion of queueMetrics.portions()) portion.collect({ gauge, counter() {}, histogram() {} })
    return found
  }
  const depths = () => gauges('flockmq_queue_messages')
  const troubled = async () => (await queues.problems(null)).queues.map(({ queue }) => queue.name)
  /** Closes the store, and returns what `flockmq check` would report. */
  const damage = async () => {
    const ranges = world.led
    await world.store.close()
    const found: string[] = []
    const all = engineReader(world.engine, 'inbox')
    for (const { start, end } of ranges) {
      const scope = { reader: new BoundedReader(all, { start, end }), range: { start, end } }
      dryRun(reconcileInboxes, scope, { damage: (_, reason) => void found.push(reason), count() {}, step() {} })
    }
    return found
  }
  return { world, queues, put, offline, join, list, names, gauges, depths, troubled, damage }
}

describe('a session', () => {
  test('has metrics of only the limits that it has', async () => {
    const { put, offline, gauges, depths } = setUp()
    const payloads = Array.from({ length: 100 }, (_, i) => String(i))
    await put(await offline('none', UNLIMITED), payloads)
    await put(await offline('bytes', { ...UNLIMITED, bytesMax: 1_000_000 }), payloads)
    await put(await offline('messages', { ...UNLIMITED, messagesMax: 400 }), payloads)
    expect(depths()).toEqual({ none: 100, bytes: 100, messages: 100 })
    expect(gauges('flockmq_queue_limit_messages')).toEqual({ messages: 400 })
    expect(gauges('flockmq_queue_fill_ratio')).toEqual({ bytes: expect.any(Number), messages: 0.25 })
  })

  test.each([1, 2, 4])('loses message %i under a feed, which ends, and its counts stay right', async (sequence) => {
    const { world, queues, put, damage } = setUp()
    const owner = await world.owner('a')
    const client = world.open(owner, { credit: 2 })
    await put(owner, '1234')
    expect(await queues.discard(owner, sequence)).toBe(1)
    expect(client.lostBy).toBe('edited')
    const key = inboxStart(TENANT, owner.inbox)
    const late: Command = {
      ...owner,
      type: 'trim',
      key,
      number: 99,
      ranges: [sequence, sequence],
      messages: 1,
      bytes: 9,
      floor: 1,
      window: 9,
    }
    expect(await world.ranges.mutate(key, late)).toBe('edited')

    const next = world.open(await world.owner('a'))
    await world.settle()
    expect(next.got.map((entry) => entry.sequence)).toEqual([1, 2, 3, 4].filter((each) => each !== sequence))
    expect(await queues.discard(owner, sequence)).toBe(0)
    expect(next.lostBy).toBeNull()
    expect(await damage()).toEqual([])
  })

  test('does not get a deleted message that a lagging replica reports as new', async () => {
    const { world, queues, put, offline } = setUp()
    const owner = await offline('a')
    await put(owner, 'xyz')
    const { entries } = await world.inbox.peek(owner, { after: 0, limit: 1, bytesMax: 100 })
    await queues.discard(owner, 2)
    const client = world.open(await world.owner('a'))
    const feed = client.feed as SessionFeed
    feed.grown({
      type: 'grown',
      name: feed.name,
      incarnation: owner.incarnation,
      entry: { ...entries[0]!, sequence: 2 },
      bytes: 9,
    })
    await world.settle()
    expect(client.seen).toEqual(['x', 'z'])
  })

  test('gets a PUBREL for a purged QoS 2 message that it may have, and then only later messages', async () => {
    const { world, queues, put, damage } = setUp()
    const owner = await world.owner('a')
    await put(owner, 'a')
    await put(owner, 'bcd', 2)
    await world.detach(owner, { sentUpTo: 2 })
    expect(await queues.discard(owner, null)).toBe(4)
    await put(owner, 'e')
    const client = world.open(await world.owner('a'))
    await world.settle()
    expect(client.got.map(({ sequence, released }) => [sequence, released])).toEqual([
      [2, true],
      [5, false],
    ])
    expect(await damage()).toEqual([])
  })

  test('keeps what follows the bound of a purge, which takes several steps', async () => {
    const { world, queues, put, damage } = setUp()
    const owner = await world.owner('a', { limits: LARGE })
    await put(owner, 'ab', 2)
    await put(owner, 'x'.repeat(STEP_ENTRIES_MAX + 1))
    await world.detach(owner, { sentUpTo: 1 })
    await queues.discard(owner, 3)
    const { appended } = (await queues.report(owner))!.partitions[0]!
    await put(owner, 'yz')
    expect(await queues.discard(owner, null, appended)).toBe(appended - 1)
    expect(await queues.discard(owner, null, appended)).toBe(0)
    const client = world.open(await world.owner('a'))
    await world.settle()
    expect(client.got.map(({ sequence, released }) => [sequence, released])).toEqual([
      [1, true],
      [appended + 1, false],
      [appended + 2, false],
    ])
    expect(await damage()).toEqual([])
  })

  test('refuses a bounded purge before its gate opens, if more messages have arrived', async () => {
    const { world, put, offline } = setUp()
    const queues = new QueueClient(world.ranges, { isOpen: (gate) => gate !== 'bounded-purge' })
    // Two sessions stand for the partitions of a group.
    const owners = [await offline('a'), await offline('b')]
    const read = () =>
      Promise.all(
        owners.map(async (owner, partition) => {
          const report = (await queues.report(owner))!.partitions[0]!
          return { ...owner, ...report, division: { partition } as never }
        }),
      )
    for (const owner of owners) await put(owner, 'ab')
    const mark = purgeMarkOf(await read())
    await put(owners[1]!, 'c')
    await expect(queues.purge(await read(), mark)).rejects.toThrow('Nothing was deleted, because more messages')
    expect(await queues.purge(await read(), purgeMarkOf(await read()))).toBe(5)
  })

  test('is purged in steps while many messages are in flight, and of all others in one', async () => {
    const { world, put, damage } = setUp()
    const owner = await world.owner('a', { limits: LARGE })
    const key = inboxStart(TENANT, owner.inbox)
    for (let i = 0; i < 3; i++) await put(owner, 'x'.repeat(STEP_ENTRIES_MAX))
    await world.ranges.mutate(key, {
      ...owner,
      type: 'trim',
      key,
      number: 1,
      ranges: [],
      messages: 0,
      bytes: 0,
      floor: 1,
      window: STEP_ENTRIES_MAX + 5,
    })
    const step = () =>
      world.ranges.mutate(key, { type: 'discard', key, incarnation: owner.incarnation, sequence: null })
    expect(await step()).toMatchObject({ messages: STEP_ENTRIES_MAX, more: true })
    expect(await step()).toMatchObject({ messages: 2 * STEP_ENTRIES_MAX, more: false })
    expect(await damage()).toEqual([])
  })

  test('sees the inserts and purges earlier in the same batch', async () => {
    const { queues, put, offline, damage } = setUp()
    const owner = await offline('a')
    await put(owner, 'ab')
    const batch = [
      put(owner, 'c'),
      queues.discard(owner, null),
      queues.discard(owner, 2),
      put(owner, 'de'),
      queues.discard(owner, 4),
    ]
    expect(await Promise.all(batch)).toEqual([undefined, 3, 0, undefined, 1])
    expect(await queues.report(owner)).toMatchObject({ messages: 1, outPerSecond: 0 })
    expect(await damage()).toEqual([])
  })
})

describe.each([false, true])('a group (ordered: %s)', (ordered) => {
  const group: GroupKey = { tenant: TENANT, group: 'g', filter: 'a/#', ordered }

  test('loses a waiting message quietly, and an assigned one with its connection', async () => {
    const { world, queues, put, join, damage } = setUp()
    const { owner, queue } = await join(group, 'a')
    const session = world.open(owner)
    world.openGroup(group, owner, { credit: 3 })
    await put(queue, 'x'.repeat(3_000))
    expect(await queues.discard(queue, 2_999)).toBe(1)
    expect(session.lostBy).toBeNull()
    expect(await queues.discard(queue, 1)).toBe(1)
    expect(session.lostBy).toBe('edited')
    await world.detach(owner)
    expect(await queues.discard(queue, 2)).toBe(1)
    const client = world.openGroup(group, await world.owner('a'), { credit: 3 })
    await world.settle()
    expect(client.got[0]!.sequence).toBe(3)
    expect(await queues.report(queue)).toMatchObject({ messages: 2_997 })
    expect(await damage()).toEqual([])
  })

  test('ends a feed that missed the deletion when it opens again, and serves the other members meanwhile', async () => {
    const { world, queues, put, join, damage } = setUp()
    const { owner, queue } = await join(group, 'a')
    // Without a feed of the session, the effect closes no connection.
    const missed = world.openGroup(group, owner)
    await put(queue, 'xy')
    const other = world.openGroup(group, (await join(group, 'b')).owner)
    await world.settle()
    await queues.discard(queue, 1)
    world.observer.memberFeed(nameOf(inboxStart(queue.tenant, queue.inbox)), owner.connection)!.resync()
    await world.settle()
    expect([missed.lostBy, other.seen]).toEqual(['edited', ['y']])
    expect(await damage()).toEqual([])
  })

  test.each([1, 2] as const)('is purged of assigned, returned and waiting QoS %i messages', async (qos) => {
    const { world, queues, put, join, damage } = setUp()
    const [{ owner: a, queue }, { owner: b }] = [await join(group, 'a'), await join(group, 'b')]
    let id = 40_000
    const options = { credit: 2, packetIds: { take: () => id++, free() {} } }
    const [first] = [a, b].map((owner) => world.openGroup(group, owner, options))
    await put(queue, 'abcdefghij'.repeat(100), qos)
    await world.detach(b)
    expect(await queues.discard(queue, null)).toBe(1_000)
    await world.detach(a)
    await put(queue, ['new'])
    const client = world.openGroup(group, await world.owner('a'), { ...options, credit: 1_000 })
    client.auto = true
    await world.settle()
    const released = client.got.filter((entry) => entry.released)
    expect(released.map(({ packetId }) => packetId)).toEqual(
      expect.arrayContaining(qos === 2 ? first!.got.map(({ packetId }) => packetId) : []),
    )
    for (const { sequence } of released) client.feed.acknowledge(sequence)
    await world.advance(200)
    expect(client.seen.filter((each) => !each.endsWith('!'))).toEqual(['new'])
    expect(await damage()).toEqual([])
  })

  test.each([
    [1, 3],
    [1, 900],
    [2, 3],
    [2, 900],
  ] as const)('delivers the QoS %i messages that follow the bound %i of a purge', async (qos, upTo) => {
    const { world, queues, put, join, damage } = setUp()
    const [{ owner: a, queue }, { owner: b }] = [await join(group, 'a'), await join(group, 'b')]
    let id = 40_000
    const options = { credit: 2, packetIds: { take: () => id++, free() {} } }
    for (const owner of [a, b]) world.openGroup(group, owner, options)
    await put(queue, 'abcdefghij'.repeat(100), qos)
    await world.detach(b)
    expect(await queues.discard(queue, null, upTo)).toBe(upTo)
    await world.detach(a)
    const clients: Client[] = []
    for (const name of 'ab')
      clients.push(world.openGroup(group, await world.owner(name), { ...options, credit: 1_000 }))
    for (const client of clients) client.auto = true
    await world.advance(200)
    const got = clients.flatMap((client) => client.got.filter(({ released }) => !released))
    const sequences = [...new Set(got.map(({ sequence }) => sequence))].sort((x, y) => x - y)
    expect(sequences).toEqual(Array.from({ length: 1_000 - upTo }, (_, i) => upTo + i + 1))
    expect(await damage()).toEqual([])
  })

  test('names its clean members, and has a series while it is empty, on the leader only', async () => {
    const { world, queues, put, join, depths } = setUp()
    const { queue } = await join(group, 'a')
    expect(depths()).toEqual({ [ordered ? '$oshare/g/a/#' : '$share/g/a/#']: 0 })
    world.inbox.openTransient(group, 'id-1', { credit: 5, bytesMax: 1_000 }, new Client(), 'clean one')
    await put(queue, 'xy')
    expect((await queues.report(queue))!.members).toEqual([
      { client: 'clean one', persistent: false, node: 'n1', unacknowledged: 2 },
      { client: 'a', persistent: true, node: null, unacknowledged: 0 },
    ])
    world.leads = false
    expect(depths()).toEqual({})
  })
})

describe('the list', () => {
  test('ranks the queues of all ranges, and keeps depths and drops over a restart', async () => {
    const { world, put, offline, list, names } = setUp()
    await offline('idle')
    await put(await offline('z'), 'x'.repeat(8))
    const small = await offline('a', { ...LIMITS, messagesMax: 5 })
    await put(small, 'x')
    await put(small, 'x'.repeat(14))
    await world.advance(5_000)
    expect(await names()).toEqual(['z', 'a'])
    const stored = { name: 'a', messages: 5, fill: 1, dropped: 10, oldestAgeSeconds: 5 }
    const rates = { inPerSecond: 2.8, outPerSecond: 0, droppedPerSecond: 2 }
    expect(await list({ sort: 'fill', limit: 1 })).toMatchObject({ queues: [{ ...stored, ...rates }], more: true })
    const restarted = setUp(await world.restart())
    expect((await restarted.list({ sort: 'dropped' })).queues).toMatchObject([stored, { name: 'z' }])
  })

  test('is bounded, and finds the queues that it left out once the deeper ones are gone', async () => {
    const { world, put, offline, list, names, depths } = setUp()
    const limits = { ...LIMITS, messagesMax: 10 }
    const deep = await Promise.all(Array.from({ length: 2 * KEPT_MAX + 1 }, (_, i) => offline(`d${i}`, limits)))
    await world.insert('x', deep)
    await put(await offline('shallow'), 'x')
    expect(Object.keys(depths())).toHaveLength(100)
    await Promise.all(deep.map((owner) => world.inbox.remove(owner)))
    expect(await list()).toMatchObject({ queues: [], indexing: true })
    await world.settle()
    expect(await names()).toEqual(['shallow'])
    expect(await list()).toMatchObject({ more: false, indexing: false })
  })
})

describe('problems', () => {
  const group: GroupKey = { tenant: TENANT, group: 'g', filter: 'a/#', ordered: false }
  const GROUP = '$share/g/a/#'

  test('a sleeping device is not stuck, nor when it wakes, but a consumer that hangs is', async () => {
    const { world, put, offline, troubled } = setUp()
    await put(await offline('a'), 'xyz')
    await world.advance(90_000)
    expect(await troubled()).toEqual([])
    const client = world.open(await world.owner('a'))
    await world.advance(59_000)
    expect(await troubled()).toEqual([])
    await world.advance(1_000)
    expect(await troubled()).toEqual(['a'])
    client.feed.acknowledge(1)
    await world.advance(1_000)
    expect(await troubled()).toEqual([])
  })

  test('a group is stuck a minute after its first message, until a member acknowledges', async () => {
    const { world, queues, put, join, gauges, troubled } = setUp()
    const { owner, queue } = await join(group, 'a')
    await world.advance(90_000)
    await put(queue, 'xy')
    await world.advance(59_000)
    await put(queue, 'z')
    await queues.discard(queue, 1)
    expect(gauges('flockmq_queue_stuck')).toEqual({ [GROUP]: 0 })
    await world.advance(1_000)
    expect(gauges('flockmq_queue_stuck')).toEqual({ [GROUP]: 1 })
    expect(await queues.problems('other' as TenantId)).toEqual({
      queues: [],
      largest: [],
      more: false,
      incomplete: false,
    })
    const client = world.openGroup(group, owner)
    await world.settle()
    expect(await troubled()).toEqual([GROUP])
    client.feed.acknowledge(2)
    await world.advance(1_000)
    expect(await troubled()).toEqual([])
  })

  test("a declared group's workers may take as long as its acknowledgement timeout", async () => {
    const { world, put, join, troubled } = setUp()
    const { owner, queue } = await join(group, 'a')
    const key = inboxStart(TENANT, queue.inbox)
    const settings = {
      orderKey: 'none',
      window: 32,
      ackTimeoutSeconds: 120,
      attemptsMax: 5,
      requireAcks: false,
      deadLetterPause: true,
      ...LARGE,
    } as const
    await world.ranges.mutate(key, declareCommand(key, settings, 1))
    await put(queue, 'x')
    await world.advance(60_000)
    expect(await troubled()).toEqual([GROUP])
    world.openGroup(group, owner)
    await world.settle()
    await world.advance(59_000)
    expect(await troubled()).toEqual([])
    await world.advance(1_000)
    expect(await troubled()).toEqual([GROUP])
  })

  test('a group is still stuck after a restart, but not while one of its partitions is consumed', async () => {
    const { world, put, join } = setUp()
    const { queue } = await join(group, 'a')
    await put(queue, 'x')
    const restarted = setUp(await world.restart())
    await restarted.world.advance(60_000)
    expect(await restarted.troubled()).toEqual([GROUP])
    const stuck = (await restarted.queues.report(queue))!.partitions[0]!
    expect(wholeQueue([stuck, { ...stuck, stuck: false }]).stuck).toBe(false)
    expect(wholeQueue([stuck, { ...stuck, stuck: false, messages: 0 }]).stuck).toBe(true)
  })

  test('a refusing queue and a group come before any number of hung sessions', async () => {
    const { world, queues, put, offline, join, gauges, troubled } = setUp()
    for (let i = 0; i < 25; i++) await put(await world.owner(`hung${i}`), 'xyz')
    await put((await join(group, 'a')).queue, 'x')
    await put(await offline('z', { ...LIMITS, messagesMax: 1, dropPolicy: 'refuse' }), 'x')
    expect(await troubled()).toEqual(['z'])
    expect(gauges('flockmq_queue_refusing')).toMatchObject({ z: 1, [GROUP]: 0 })
    await world.advance(60_000)
    expect((await troubled()).slice(0, 2)).toEqual(['z', GROUP])
    expect(await queues.problems(TENANT)).toMatchObject({ queues: { length: 20 }, more: true })
  })

  test("a suspended tenant's queue has no metrics, and is a problem only within its tenant", async () => {
    const { world, queues, put, join, gauges, troubled } = setUp()
    await put((await join(group, 'a')).queue, 'x')
    await world.advance(60_000)
    expect([await troubled(), gauges('flockmq_queue_stuck')]).toEqual([[GROUP], { [GROUP]: 1 }])
    world.observer.backlogs.isActive = () => false
    expect([await troubled(), gauges('flockmq_queue_stuck')]).toEqual([[], {}])
    expect((await queues.problems(TENANT)).queues).toHaveLength(1)
  })

  test('a queue that has dropped a message is named for a day, also once it is empty and after a restart', async () => {
    const { world, queues, put, offline, troubled } = setUp()
    const owner = await offline('a', { ...LIMITS, messagesMax: 2 }, NEVER_SECONDS)
    await put(owner, 'xy')
    expect(await troubled()).toEqual([])
    await put(owner, 'z')
    await queues.discard(owner, null)
    expect((await queues.problems(null)).queues).toMatchObject([{ queue: { overflowed: true, dropped: 1 } }])
    const tracked = world.observer.backlogs.within({}, 'session')[0]!
    expect([23, 24].map((hours) => tracked.hasOverflowed(world.clock.now() + hours * HOUR_MS))).toEqual([true, false])
    expect(await setUp(await world.restart()).troubled()).toEqual(['a'])
  })

  test('an offline session is named while its large backlog grows', async () => {
    const { world, put, offline, gauges, troubled } = setUp()
    const owner = await offline('a', UNLIMITED, NEVER_SECONDS)
    await put(owner, 'x'.repeat(9_999))
    expect(await troubled()).toEqual([])
    await put(owner, 'x')
    expect([await troubled(), gauges('flockmq_queue_growing')]).toEqual([['a'], { a: 1 }])
    const [tracked] = world.observer.backlogs.within({}, 'session')
    expect(tracked!.isGrowing('session', world.clock.now() + HOUR_MS)).toBe(false)
    await world.owner('a', { limits: UNLIMITED })
    expect([await troubled(), gauges('flockmq_queue_growing')]).toEqual([[], { a: 0 }])
  })

  test('a backlog of any size is named in the second half of its expiry interval, until its client returns', async () => {
    const { world, queues, put, offline, gauges, troubled } = setUp()
    const expiring = () => gauges('flockmq_queue_expiring_messages')
    const owner = await offline('a', LIMITS, 100)
    await offline('empty', LIMITS, 100)
    const lasting = await offline('lasting', LIMITS, NEVER_SECONDS)
    for (const each of [owner, lasting]) await put(each, 'xyz')
    await world.advance(49_000)
    expect([await troubled(), expiring()]).toEqual([[], {}])
    await world.advance(2_000)
    expect([await troubled(), expiring()]).toEqual([['a'], { a: 3 }])
    expect(await queues.report(owner)).toMatchObject({ expiring: true, offlineSeconds: 51, expiresInSeconds: 49 })
    expect(await queues.report(lasting)).not.toHaveProperty('expiresInSeconds')
    await offline('a', LIMITS, 20)
    expect([await troubled(), expiring()]).toEqual([[], {}])
    await world.advance(11_000)
    expect(await troubled()).toEqual(['a'])
    expect(await setUp(await world.restart()).troubled()).toEqual(['a'])
  })

  test('a few large messages in a queue without a limit rank first by size, and have series', async () => {
    const { world, queues, put, offline, names, depths } = setUp()
    await put(await offline('device', UNLIMITED), 'xyz')
    await put(await offline('long', UNLIMITED), 'x'.repeat(200))
    await world.insert('x'.repeat(200_000), [await offline('z-large', UNLIMITED)])
    expect(await names({ sort: 'bytes' })).toEqual(['z-large', 'long', 'device'])
    expect((await queues.problems(null)).largest.map(({ queue }) => queue.name)).toEqual(['z-large', 'long'])
    expect(depths()).toEqual({ 'z-large': 1, long: 200 })
  })

  test('a session that ends with a backlog is reported, however it ends', async () => {
    const { world, put, offline } = setUp()
    const ended: string[] = []
    world.observer.backlogEnded = ({ clientId, reason, count }) => ended.push(`${clientId} ${reason} ${count}`)
    await world.inbox.remove(await offline('empty'))
    for (const name of ['a', 'b', 'c', 'd']) await put(await offline(name, LIMITS, name === 'a' ? 1 : 3_600), 'xyz')
    await world.advance(2_000)
    await world.owner('b', { cleanStart: true })
    await world.inbox.remove({ tenant: TENANT, inbox: 'c' as InboxId })
    const { start: key } = pageBounds(TENANT, '', null)
    await world.ranges.mutate(key, { type: 'remove-tenant', key })
    expect(ended).toEqual(['a expired 3', 'b replaced 3', 'c removed 3', 'd tenant-deleted 3'])
  })

  test('the log lines of ended sessions are bounded, and a fleet does not hide a back end', () => {
    const warn = vi.fn()
    const log = new EndedSessionLog({ monotonic: () => 0 }, { warn })
    for (let i = 0; i < 300; i++) log.record({ tenant: TENANT, clientId: `d${i}`, reason: 'expired', count: 2 })
    const backEnd = { tenant: TENANT, clientId: 'billing', reason: 'expired', count: 5_000 } as const
    log.record(backEnd)
    expect(warn.mock.calls).toHaveLength(101)
    expect(warn).toHaveBeenLastCalledWith(backEnd, expect.stringContaining('Session ended with a backlog'))
  })

  test('an idle connected member is listed before offline ones', async () => {
    const { world, queues, join } = setUp()
    const { queue } = await join(group, 'a')
    world.openGroup(group, (await join(group, 'b')).owner)
    await world.settle()
    expect((await queues.report(queue))!.members.map(({ client }) => client)).toEqual(['b', 'a'])
  })

  test('a group that ends has a series for 15 minutes, if it had a backlog', async () => {
    const { world, put, join, gauges } = setUp()
    const abandoned = () => gauges('flockmq_queue_abandoned_messages')
    await world.inbox.leaveGroup(group, (await join(group, 'a')).owner)
    expect(abandoned()).toEqual({})
    const { owner, queue } = await join(group, 'b')
    await put(queue, 'xyz')
    await world.inbox.leaveGroup(group, owner)
    expect(abandoned()).toEqual({ [GROUP]: 3 })
    await world.advance(15 * 60_000)
    expect(abandoned()).toEqual({})
  })

  test('the series and log lines of ended groups are bounded', () => {
    const [warn, gauge] = [vi.fn(), vi.fn()]
    const ended = new EndedGroups({ monotonic: () => 0 }, { warn })
    for (let i = 0; i < 300; i++) ended.record(inboxStart(TENANT, groupInbox({ ...group, group: `g${i}` })), 7)
    ended.collect({ gauge, counter() {}, histogram() {} })
    expect(warn.mock.calls[0]).toEqual([
      { tenant: TENANT, queue: '$share/g0/a/#', count: 7 },
      expect.stringContaining('Group ended with a backlog'),
    ])
    expect([warn.mock.calls.length, gauge.mock.calls.length]).toEqual([100, 100])
  })
})
