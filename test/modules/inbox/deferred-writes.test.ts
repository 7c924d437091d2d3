import { expect, test, vi } from 'vitest'
import type { InboxId } from '../../../src/domain/ids.ts'
import { type GroupKey, inboxStart } from '../../../src/inbox/index.ts'
import { STORE_LIMITS } from '../../../src/kv/store/limits.ts'
import { verifyNode } from '../../../src/node/verify.ts'
import { LIMITS, lastingEngine, TENANT, World, will } from './harness.ts'

const { deferredMsMax } = STORE_LIMITS

/** A session whose client acknowledges each message, after one message has made the range defer its writes. */
async function connected() {
  const world = new World(lastingEngine(), []).start()
  const owner = await world.owner('c')
  const client = world.open(owner)
  client.auto = true
  await world.insert('first', [owner])
  await world.settle()
  const spy = vi.spyOn(world.engine, 'write')
  /** The values put into a column family since then, as one text. */
  const written = (family: string) =>
    spy.mock.calls
      .flatMap(([batch]) => batch.writes)
      .flatMap((each) => (each.family === family && each.write.type === 'put' ? [Buffer.from(each.write.value)] : []))
      .join()
  return { world, owner, client, written, spy }
}

function crash(world: World): World {
  world.store.abandon()
  const next = new World(world.engine, [])
  next.clock.nowMs = world.clock.nowMs
  return next.start()
}

test('a message that is acknowledged in time is synced to the log, and never written to the queue', async () => {
  const { world, owner, client, written, spy } = await connected()
  await world.insert('needle', [owner])
  expect(written('raft')).toContain('needle')
  expect(spy.mock.calls.map(([batch]) => batch.sync)).toEqual([true])
  await world.advance(100)
  await world.advance(deferredMsMax)
  expect(client.seen).toEqual(['first', 'needle'])
  expect(written('inbox')).not.toBe('')
  expect(written('inbox')).not.toContain('needle')
  expect(crash(world).inbox.stats()).toMatchObject({ queuedMessages: 0 })
})

test("nor is a shared subscription's message", async () => {
  const { world, owner, written } = await connected()
  const group: GroupKey = { tenant: TENANT, group: 'g', filter: 'a', ordered: false }
  const options = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
  const { inbox, incarnation } = await world.inbox.joinGroup(group, owner, options, LIMITS)
  const member = world.openGroup(group, owner)
  member.auto = true
  await world.settle()
  const target = { inbox: inbox as InboxId, incarnation, qos: 1, retain: false, subscriptionIds: [] } as const
  for (const payload of ['before', 'needle']) await world.insert(payload, [target])
  await world.advance(100)
  await world.advance(deferredMsMax)
  expect(member.seen).toEqual(['before', 'needle'])
  expect(written('inbox')).not.toContain('needle')
})

test('a message that stays unacknowledged is written to the queue when the time limit is reached', async () => {
  const { world, owner, client, written } = await connected()
  client.auto = false
  await world.insert('needle', [owner])
  await world.advance(deferredMsMax - 1)
  expect(written('inbox')).not.toContain('needle')
  await world.advance(1)
  expect(written('inbox')).toContain('needle')
})

test('after a crash, the messages that were only in the log are delivered', async () => {
  const { world, owner, client, written } = await connected()
  await world.insert('acknowledged', [owner])
  await world.advance(100)
  client.auto = false
  for (const payload of ['needle 1', 'needle 2']) await world.insert(payload, [owner])
  expect(written('inbox')).toBe('')
  const after = crash(world)
  const resumed = after.open((await after.attach('c')).owner)
  await after.settle()
  expect(resumed.seen).toEqual(['needle 1+', 'needle 2+'])
  expect(after.inbox.stats()).toMatchObject({ queuedMessages: 2 })
})

test('an offline check counts the messages that are only in the log', async () => {
  const { world, owner, client, written } = await connected()
  client.auto = false
  await world.advance(100)
  for (const payload of ['1', '2']) await world.insert(payload, [owner])
  expect(written('inbox')).toBe('')
  world.store.abandon()
  const counts: Record<string, number> = {}
  const damage = vi.fn()
  const count = (_tenant: string, name: string, amount = 1) => void (counts[name] = (counts[name] ?? 0) + amount)
  verifyNode(world.engine, { family: () => ({ step() {}, count, damage }) })
  expect([counts.queued, damage.mock.calls]).toEqual([2, []])
})

test('a clean shutdown stores the deferred writes', async () => {
  const { world, owner, client, written } = await connected()
  client.auto = false
  await world.insert('needle', [owner])
  await world.store.close()
  expect(written('inbox')).toContain('needle')
})

test('the deferred values are limited in size, although the log has a message for many queues only once', async () => {
  const { world, owner, written } = await connected()
  const limits = { ...LIMITS, bytesMax: 10_000_000 }
  const targets = []
  for (let n = 0; n < 40; n++) targets.push(await world.owner(`o${n}`, { limits }))
  await world.insert('before', [owner])
  await world.insert('x'.repeat(STORE_LIMITS.deferredBytesMax / 40), targets)
  await world.settle()
  expect(written('inbox').length).toBeGreaterThan(STORE_LIMITS.deferredBytesMax)
})

test('the deferred writes are stored on time even if reads have ended the deferring', async () => {
  const { world, owner, client, written } = await connected()
  client.auto = false
  await world.advance(100)
  await world.insert('needle', [owner])
  const key = inboxStart(TENANT, owner.inbox)
  const query = {
    type: 'entries',
    key,
    incarnation: owner.incarnation,
    from: 1,
    to: 2,
    limit: 9,
    bytesMax: 999,
  } as const
  for (let n = 0; n < 100; n++) await world.ranges.query(key, query)
  expect(written('inbox')).not.toContain('needle')
  await world.advance(deferredMsMax)
  expect(written('inbox')).toContain('needle')
})

test('a change of subscriptions is stored without delay, as the routing table is', async () => {
  const { world, owner, spy } = await connected()
  const options = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
  await world.inbox.subscribe(owner, [{ filter: 'needle', options }])
  await world.settle()
  const keys = spy.mock.calls.flatMap(([{ writes }]) => writes.filter(({ family }) => family === 'inbox'))
  expect(keys.some(({ write }) => write.type === 'put' && Buffer.from(write.key).includes('needle'))).toBe(true)
})

test('a will that was published is not published again after a crash', async () => {
  const { world, owner } = await connected()
  const dying = await world.owner('d', { will: will('bye') })
  await world.insert('before', [owner])
  await world.detach(dying)
  await world.settle()
  expect(world.wills).toHaveLength(1)
  const after = crash(world)
  await after.advance(60_000)
  expect(after.wills).toEqual([])
})

test('a single node writes a message for an offline session once, when no client has received any for a while', async () => {
  const { world, owner, written } = await connected()
  await world.insert('deferred', [owner])
  const offline = await world.owner('o')
  await world.detach(offline)
  await world.advance(100)
  world.clock.advance(deferredMsMax)
  await world.insert('needle', [offline])
  expect(written('inbox')).toContain('needle')
  expect(written('raft')).not.toContain('needle')
})
