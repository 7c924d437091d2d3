import { expect, test } from 'vitest'
import type { InboxId } from '../../../src/domain/ids.ts'
import { InboxRestorer } from '../../../src/inbox/backup/restore.ts'
import { encodeEntry, groupInbox, type RestoredEntry, type RestorePart } from '../../../src/inbox/index.ts'
import { LIMITS, message, START_MS, TENANT, World } from './harness.ts'

const OPTIONS = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
const CLIENT = { user: 'u', address: '::1', protocol: 5, limits: LIMITS, receivedPacketIds: [] } as const

function entry(sequence: number, packetId = 0): RestoredEntry {
  const value = encodeEntry(message(`m${sequence}`), { qos: 1, retain: false, standing: false, subscriptionIds: [] })
  return { sequence, packetId, member: '', value }
}

function restore(world: World, inbox: string, fields: Partial<RestorePart> = {}) {
  const session = { ...CLIENT, expirySeconds: 60, disconnectedAtMs: START_MS - 10_000 }
  const part = { backup: 'b1', replace: false, isFirst: true, isLast: true, session, subscriptions: [], entries: [] }
  return new InboxRestorer(world.ranges).restore({ tenant: TENANT, inbox: inbox as InboxId }, { ...part, ...fields })
}

test('a restored session expires at its original time and leaves no keys', async () => {
  const world = new World().start()
  await restore(world, 'c')
  await world.advance(49_999)
  expect(world.ended).toEqual([])
  await world.advance(1_000)
  expect(world.ended.map(({ inbox }) => inbox)).toEqual(['c'])
  expect(world.keys).toBe(0)
})

test('the client of an abandoned restore is admitted after 30 s, and a rerun appends the rest', async () => {
  const world = new World()
  const first = { isLast: false, entries: [entry(7), entry(8)] }
  await restore(world, 'c', first)
  let isAttached = false
  const attaching = world.owner('c').finally(() => {
    isAttached = true
  })
  await world.settle()
  expect(isAttached).toBe(false)
  await world.advance(30_000)
  const client = world.open(await attaching)
  await world.insert('live', [await attaching])
  await restore(world, 'c', first)
  await restore(world, 'c', { isFirst: false, entries: [entry(9)] })
  await world.settle()
  expect(client.seen).toEqual(['m7', 'm8', 'live', 'm9'])
})

test('a clean start during the restore wins over the remaining parts', async () => {
  const world = new World()
  await restore(world, 'c', { isLast: false, entries: [entry(1)] })
  const owner = await world.owner('c', { cleanStart: true })
  expect(await restore(world, 'c', { isFirst: false, replace: true, entries: [entry(2)] })).toBe('skipped')
  expect(await world.inbox.queued(owner)).toMatchObject({ messages: 0 })
})

test('packet ids survive sequence numbers near the largest exact integer', async () => {
  const world = new World()
  await restore(world, 'c', { entries: [entry(2 ** 53 - 9, 32_767), entry(2 ** 53 - 2, 7), entry(2 ** 53 - 1)] })
  const client = world.open(await world.owner('c'))
  await world.settle()
  expect(client.got.map(({ packetId, dup }) => [packetId, dup])).toEqual([
    [32_767, true],
    [7, true],
    [8, false],
  ])
})

test("a group's queue takes a backup's entries once, and only after it was marked", async () => {
  const world = new World()
  const group = { tenant: TENANT, group: 'g', filter: 't', ordered: false }
  const owner = await world.owner('c')
  await world.inbox.joinGroup(group, owner, OPTIONS, LIMITS)
  const client = world.openGroup(group, owner)
  const send = (fields: Partial<RestorePart>) => restore(world, groupInbox(group), { session: null, ...fields })
  const entries = { isFirst: false, entries: [entry(4), entry(9)] }
  expect(await send(entries)).toBe('skipped')
  await send({ isFirst: true })
  expect([await send(entries), await send(entries)]).toEqual(['restored', 'present'])
  await world.settle()
  expect(client.seen).toEqual(['m4', 'm9'])
})

test('a preview covers the sessions of all ranges', async () => {
  const world = new World()
  await world.owner('i')
  await restore(world, 'z')
  const keys = ['z', 'a', 'i'].map((inbox) => ({ tenant: TENANT, inbox: inbox as InboxId }))
  expect(await new InboxRestorer(world.ranges).preview('b1', keys)).toEqual(['present', 'restored', 'skipped'])
})

test('a restored stream subscription keeps its position and gets no route', async () => {
  const world = new World()
  const key = { tenant: TENANT, inbox: 'c' as InboxId }
  const stream = { filter: '$stream/t', options: OPTIONS, pending: false, position: { id: 's1', offsets: [3] } }
  const ordinary = { filter: 'a', options: OPTIONS, pending: false }
  const session = { ...CLIENT, expirySeconds: 60, disconnectedAtMs: null }
  const part = { backup: 'b1', replace: false, isFirst: true, isLast: true, session, entries: [] }
  const routed: string[] = []
  await new InboxRestorer(world.ranges).restore(key, { ...part, subscriptions: [stream, ordinary] }, async (_, all) =>
    routed.push(...all.map(({ filter }) => filter)),
  )
  expect(routed).toEqual(['a'])
  expect(await world.inbox.subscriptions(key)).toEqual([stream, ordinary])
})

test.for([false, true])('a restore stores packs only if its command allows them: %s', async (mayPack) => {
  const world = new World()
  const entries = Array.from({ length: 100 }, (_, at) => entry(at + 5))
  const extension = mayPack ? { mayPack } : {}
  await restore(world, 'c', { isLast: false, extension })
  const before = world.keys
  await restore(world, 'c', { isFirst: false, isLast: false, entries: entries.slice(0, 50), extension })
  await restore(world, 'c', { isFirst: false, entries: entries.slice(50), extension })
  // The two parts have the complete spans from 17 to 48, and from 65 to 96.
  expect(world.keys - before).toBe(mayPack ? 100 - 4 * 15 : 100)
  const client = world.open(await world.owner('c'))
  await world.settle()
  expect(client.seen).toEqual(entries.map(({ sequence }) => `m${sequence}`))
})
