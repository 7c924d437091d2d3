/** Expired entries, and the limits of offline sessions, in the store. */
import { beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest'
import { connectorInbox } from '../../../src/domain/connector-inbox.ts'
import { NO_LIMIT } from '../../../src/domain/queue-limits.ts'
import { ExpiringQueues } from '../../../src/inbox/backlog/expiring-queues.ts'
import { ExpirySweeper } from '../../../src/inbox/backlog/expiry-sweeper.ts'
import type { InboxLimits, InsertResult, LimitsProvider, SessionHandle } from '../../../src/inbox/index.ts'
import { EXPIRY_STEP_READS } from '../../../src/inbox/inserts/store/expiry-pass.ts'
import {
  decodeQueueState,
  encodeQueueState,
  newQueueState,
  toQueueLimits,
} from '../../../src/inbox/queue/store/queue-record.ts'
import { decodeCommands, encodeCommands } from '../../../src/inbox/store/codec.ts'
import { SequenceTable } from '../../../src/inbox/store/sequence-table.ts'
import type { Command } from '../../../src/inbox/store/tables.ts'
import { realScheduler } from '../../support/scheduler.ts'
import { type Client, LIMITS, message, START_MS, TENANT, toTarget, World } from './harness.ts'

const POLICIES = ['oldest', 'newest', 'refuse'] as const
const OPTIONS = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
let world: World
let target: SessionHandle
let sent: number
/** Connects the consumer, which acknowledges nothing yet. */
let connect: () => Promise<Client>

beforeEach(() => {
  world = new World().start()
  // Only a leader sweeps. Without that, the tests see what an insert does.
  world.leads = false
  sent = 0
})

const numbers = (from: number, to: number) => Array.from({ length: to - from }, (_, i) => from + i)
const depth = async () => (await world.inbox.queued(target))!.messages

async function create(kind: string, fields: Partial<InboxLimits>): Promise<void> {
  const limits = { ...LIMITS, ...fields }
  const group = { tenant: TENANT, group: 'g', filter: 't', ordered: kind === 'ordered group' }
  const owner = await world.owner('a', { limits })
  target = kind === 'session' ? owner : { ...owner, ...(await world.inbox.joinGroup(group, owner, OPTIONS, limits)) }
  await world.detach(owner)
  connect = async () => {
    const again = await world.owner('a', { limits })
    const client = kind === 'session' ? world.open(again, { credit: 8 }) : world.openGroup(group, again, { credit: 8 })
    await world.settle()
    return client
  }
}

function send(count: number, expiryOf = (_number: number) => -1, limits?: LimitsProvider): Promise<InsertResult[]> {
  const results = numbers(sent, (sent += count)).map((number) => {
    const each = message(String(number), { expirySeconds: expiryOf(number), timestamp: world.clock.now() * 1024 })
    const insert = { message: each, targets: [toTarget(target, 1)], dedup: null, isAdmitted: true }
    return new Promise<InsertResult>((resolve) =>
      world.inbox.insert(TENANT, limits ? { limits, ...insert } : insert, (_, all) => resolve(all![0]!)),
    )
  })
  return Promise.all(results)
}

async function drain(client: Client): Promise<number[]> {
  client.auto = true
  for (const { sequence } of [...client.got]) client.feed.acknowledge(sequence)
  for (let i = 0; i < 30 && (await depth()) > 0; i++) await world.advance(100)
  expect(await world.inbox.queued(target)).toMatchObject({ messages: 0, bytes: 0 })
  return client.seen.map(Number)
}

function drops(): Record<string, number> {
  const counts: Record<string, number> = {}
  for (const line of world.drops) {
    const [reason, count] = line.split(' ').slice(-2)
    counts[reason!] = (counts[reason!] ?? 0) + Number(count)
  }
  return counts
}

function countReads(): { entries: number } {
  const reads = { entries: 0 }
  const { ascending } = SequenceTable.prototype
  const spy = vi.spyOn(SequenceTable.prototype, 'ascending').mockImplementation(function* (
    this: SequenceTable,
    ...bounds
  ) {
    for (const row of ascending.apply(this, bounds)) {
      reads.entries++
      yield row
    }
  })
  onTestFinished(() => spy.mockRestore())
  return reads
}

describe.each(['session', 'group', 'ordered group'])('a full queue of a %s', (kind) => {
  const layouts = {
    first: (n: number) => n < 10,
    scattered: (n: number) => n % 20 === 7,
    last: (n: number) => n >= 190,
  }
  describe.each(POLICIES)('with the policy %s', (dropPolicy) => {
    test.each(Object.entries(layouts))('deletes expired messages when the live ones are %s', async (_, isLive) => {
      await create(kind, { messagesMax: 200, dropPolicy })
      await send(200, (n) => (isLive(n) ? (n % 3 === 0 ? -1 : 3_600) : 5))
      await world.advance(5_000)
      expect(world.inbox.fullQueues.has(target)).toBe(false)
      await send(20)
      expect([await depth(), drops()]).toEqual([30, { expired: 190 }])
      expect(await drain(await connect())).toEqual([...numbers(0, 200).filter(isLive), ...numbers(200, 220)])
    })
  })

  test('keeps the expired messages that its consumer holds, and counts the others once', async () => {
    await create(kind, { messagesMax: 200 })
    const client = await connect()
    await send(200, (n) => (n === 150 ? -1 : 2))
    await world.settle()
    await world.advance(2_000)
    await send(50)
    expect(await drain(client)).toEqual([...numbers(0, 8), 150, ...numbers(200, 250)])
    expect(drops()).toEqual({ expired: 191 })
  })
})

describe('without a limit', () => {
  const UNLIMITED = { messagesMax: NO_LIMIT, bytesMax: NO_LIMIT }
  const run = async (seconds: number) => {
    for (let i = 0; i < seconds; i++) await world.advance(1_000)
  }
  const sweeps = () => {
    const mutate = vi.spyOn(world.ranges, 'mutate')
    return () => mutate.mock.calls.filter(([, { type }]) => type === 'drop-expired').length
  }
  beforeEach(() => {
    world.leads = true
  })

  test.each(['session', 'group', 'ordered group'])('the idle queue of a %s deletes what has expired', async (kind) => {
    await create(kind, UNLIMITED)
    await send(5_000, (n) => (n === 7 ? -1 : n === 9 ? 3_600 : 2))
    const count = sweeps()
    await run(1)
    expect([await depth(), count()]).toEqual([5_000, 0])
    await run(10)
    expect([await depth(), drops(), count()]).toEqual([2, { expired: 4_998 }, 2])
    expect(await drain(await connect())).toEqual([7, 9])
  })

  test("a connector's queue deletes what has expired", async () => {
    const key = { tenant: TENANT, inbox: connectorInbox({ name: 'hook', id: 'x' }, 0, 1) }
    const setup = { version: 1, limits: { ...LIMITS, ...UNLIMITED }, subscriptions: [], routed: true }
    const { incarnation } = (await world.inbox.connectors.configure(key, setup))!
    target = { ...key, incarnation, connection: '' }
    await send(10, (n) => (n === 0 ? -1 : 1))
    await run(2)
    expect([await depth(), drops()]).toEqual([1, { expired: 9 }])
  })

  test('a follower proposes nothing until it leads', async () => {
    await create('session', UNLIMITED)
    world.leads = false
    await send(10, () => 1)
    await run(3)
    expect(await depth()).toBe(10)
    world.leads = true
    await run(1)
    expect(await depth()).toBe(0)
  })

  test('a stalled consumer keeps the expired messages that it holds, and they are examined ever less often', async () => {
    await create('session', UNLIMITED)
    const client = await connect()
    await send(200, (n) => (n === 150 ? -1 : 1))
    const count = sweeps()
    await run(60)
    expect(count()).toBeLessThanOrEqual(7)
    expect(await drain(client)).toEqual([...numbers(0, 8), 150])
    expect(drops()).toEqual({ expired: 191 })
  })

  test('a few short-lived messages do not make a queue reread its backlog each second', async () => {
    await create('session', UNLIMITED)
    await send(10_000, () => 3_600)
    const reads = countReads()
    for (let i = 0; i < 20; i++) {
      await send(1, () => 1)
      await run(1)
    }
    expect(reads.entries).toBeLessThan(35_000)
    await run(12)
    expect(await depth()).toBe(10_000)
  })

  test('a scan finds the queues that the index has no space for', async () => {
    const targets = []
    for (const name of ['a', 'i', 'q']) {
      targets.push((target = await world.owner(name, { limits: { ...LIMITS, ...UNLIMITED } })))
      await world.detach(target)
    }
    const index = new ExpiringQueues(1)
    const { clock, ranges, observer } = world
    vi.spyOn(observer.expiring, 'set').mockImplementation((name, state) => index.set(name, state))
    const scheduler = realScheduler(clock)
    new ExpirySweeper({
      index,
      clock,
      scheduler,
      ranges,
      replicas: () => observer.replicas(),
      led: () => world.led,
    }).start()
    for (target of targets) await send(3, () => (target === targets[0] ? 3_600 : 2))
    await run(4)
    expect(await Promise.all(targets.map(async (each) => (await world.inbox.queued(each))!.messages))).toEqual([
      3, 0, 0,
    ])
  })
})

test('9,990 expired messages of 0.4.0 go first, in bounded steps', async () => {
  world.asEarlierRelease = (command) => command.type === 'insert' && delete command.limitsAtMs
  await create('session', { messagesMax: 10_000 })
  await send(10_000, (n) => (n % 1_000 === 0 ? -1 : 1))
  await world.advance(1_000)
  world.asEarlierRelease = null
  await send(1)
  expect(drops().expired).toBeLessThanOrEqual(EXPIRY_STEP_READS)
  await send(2)
  expect(drops()).toEqual({ expired: 9_990 })
  expect(await drain(await connect())).toEqual([...numbers(0, 11).map((n) => n * 1_000), 10_001, 10_002])
})

test('no live message is dropped while the search has not reached the expired ones', async () => {
  await create('session', { messagesMax: 5_000 })
  await send(5_000, (n) => (n < 4_990 ? 3_600 : 1))
  await world.advance(1_000)
  await send(10)
  expect([await depth(), drops()]).toEqual([5_000, { expired: 10 }])
})

test('expired messages make space under the byte limit too', async () => {
  await create('session', { bytesMax: 300 })
  await send(10, (n) => (n < 5 ? -1 : 1))
  await world.advance(1_000)
  await send(5)
  expect(drops()).toEqual({ expired: 5 })
})

test('a full queue reads nothing until a message expires, and then only its head if all have one interval', async () => {
  await create('session', { messagesMax: 100, dropPolicy: 'newest' })
  const reads = countReads()
  await send(1, () => 10)
  await world.advance(5_000)
  await send(199, () => 10)
  expect(reads.entries).toBe(0)
  await world.advance(5_000)
  expect(await send(2, () => 10)).toEqual(['ok', 'dropped'])
  expect(reads.entries).toBe(2)
})

test('the oldest live message is dropped across a gap', async () => {
  await create('session', { messagesMax: 10 })
  await send(10, (n) => (n === 0 || n === 9 ? -1 : 1))
  await world.advance(1_000)
  await send(10)
  expect(drops()).toEqual({ expired: 8, 'full-oldest': 2 })
  expect(await drain(await connect())).toEqual(numbers(10, 20))
})

describe('a review of the limits', () => {
  const provider = (fields: Partial<InboxLimits> | null, atMs = START_MS): LimitsProvider => ({
    changedAtMs: () => atMs,
    limitsOf: () => fields && { ...LIMITS, ...fields },
    updateGroup: () => {},
  })

  test.each([
    ['oldest', numbers(15, 20)],
    ['newest', numbers(0, 5)],
  ] as const)('makes the postponed drops if nothing has changed, with the policy %s', async (dropPolicy, kept) => {
    await create('session', { messagesMax: 5, dropPolicy })
    await send(20, undefined, provider({ messagesMax: 5, dropPolicy }))
    await world.settle()
    expect((await world.inbox.head(target))!.droppedMessages).toBe(15)
    expect(await drain(await connect())).toEqual(kept)
  })

  test('drops nothing while it is impossible, and ignores a node with an older view', async () => {
    await create('session', { messagesMax: 5 })
    await send(10, undefined, provider(null))
    await Promise.all(
      [provider({ messagesMax: 50 }), provider({ messagesMax: 5 }, START_MS - 1)].map((each) =>
        send(10, undefined, each),
      ),
    )
    await send(10, undefined, provider({ messagesMax: 5 }, START_MS - 1))
    await world.settle()
    expect([await depth(), drops()]).toEqual([40, {}])
  })
})

test('admitted messages end at the reserve', { tags: 'long' }, async () => {
  await create('session', { bytesMax: 1_000, dropPolicy: 'refuse' })
  await world.insert('x'.repeat(64 * 1024 * 1024 + 950), [target])
  expect(await send(2)).toEqual(['ok', 'full'])
})

test('the formats are frozen', () => {
  const queue = { key: Buffer.from('k'), incarnation: 1 }
  const limits = { ...LIMITS, queueQos0: false }
  const entry = {
    qos: 1,
    retain: false,
    standing: false,
    subscriptionIds: [],
    message: message('x'),
    dedup: null,
  } as const
  const commands: Command[] = [
    ...[0, 7, 7].map(
      (limitsAtMs) => ({ type: 'insert', ...queue, ...entry, countsDrops: true, limitsAtMs, depth: 1 }) as const,
    ),
    { type: 'set-limits', ...queue, connection: 'c', limits: { ...limits, origin: { source: 's', atMs: 2 } } },
    { type: 'review-limits', ...queue, attachment: 2, tail: 3, limitsAtMs: 4, limits },
    { type: 'drop-expired', key: queue.key },
  ]
  const bytes = Buffer.from(encodeCommands(commands))
  expect(bytes.toString('hex')).toMatchInlineSnapshot(
    `"01011b01014318bcfe56800000ffffffff0001000100000000000074707806a1016b010100c107016b010100a1016b01010024016b010163e807c0843d080a0173022f016b01020304e807c0843d000a30016b"`,
  )
  expect(decodeCommands(bytes)).toEqual(commands)
  const expiry = { from: 3, dueMs: 4, pausedUntilMs: 5, cursor: 6, latestMs: 7, sortedFrom: 8 }
  const state = { ...newQueueState(1, toQueueLimits(limits)), excused: 9, upkeep: { limitsAtMs: 1, gapsTo: 2, expiry } }
  expect(Buffer.from(encodeQueueState(state)).toString('hex')).toMatchInlineSnapshot(
    `"01603ff0000000000000408f400000000000412e8480000000003ff0000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000040220000000000003ff000000000000040000000000000004008000000000000401000000000000040140000000000004018000000000000401c0000000000004020000000000000"`,
  )
  expect(decodeQueueState(encodeQueueState(state))).toEqual(state)
})
