import { expect, test } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import { InboxExporter } from '../../../src/inbox/backup/export.ts'
import type { ExportKind } from '../../../src/inbox/backup/store/types.ts'
import type { ExportedInbox, ExportPosition } from '../../../src/inbox/index.ts'
import { LIMITS, message, TENANT, text, World, will } from './harness.ts'

const OPTIONS = { qos: 2, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
const LARGE = { ...LIMITS, messagesMax: 100_000, bytesMax: 2 ** 30, filtersMax: 100_000 }

async function exportAll(world: World, kind: ExportKind, afterPage = async () => {}): Promise<ExportedInbox[]> {
  const exporter = new InboxExporter(world.ranges)
  const parts: ExportedInbox[] = []
  let position: ExportPosition | null = null
  do {
    const page = await exporter.page(kind, null, position)
    parts.push(...page.inboxes)
    position = page.next
    if (position?.inside) await afterPage()
  } while (position !== null)
  return parts
}

const entriesOf = (parts: readonly ExportedInbox[]) => parts.flatMap(({ entries }) => entries)

test('sessions of all ranges are exported once, without clean and expired ones', async () => {
  const world = new World()
  const names = [...Array.from({ length: 400 }, (_, at) => `a${1000 + at}`), 'h', 'p', 'z']
  await Promise.all(names.map((name) => world.owner(name)))
  await world.owner('clean', { expirySeconds: 0, will: will('bye') })
  await world.detach(await world.owner('expired', { expirySeconds: 1 }))
  world.clock.nowMs += 1_000
  expect((await exportAll(world, 'sessions')).map(({ inbox }) => inbox)).toEqual(names)
})

test('QoS 2 state is exported in both directions', async () => {
  const world = new World()
  const owner = await world.owner('c')
  for (const payload of ['released', 'sent', 'waiting']) await world.insert(payload, [owner], 2)
  const client = world.open(owner, { credit: 2 })
  await world.settle()
  await new Promise((resolve) => client.feed.received(1, client.got[0]!.packetId, resolve))
  for (const packetId of [7, 8]) await world.inbox.receive(owner, packetId)
  await world.inbox.refuse(owner, 8, 1)
  await world.detach(owner, { sentUpTo: 2 })
  const parts = await exportAll(world, 'sessions')
  expect(parts[0]!.start?.receivedPacketIds).toEqual([7])
  expect(entriesOf(parts).map(({ entry }) => [text(entry.message), entry.packetId])).toEqual([
    ['-', client.got[0]!.packetId],
    ['sent', client.got[1]!.packetId],
    ['waiting', 0],
  ])
})

test("a group's queue is exported with the member of each QoS 2 delivery", async () => {
  const world = new World()
  const owner = await world.owner('member')
  const group = { tenant: TENANT, group: 'g', filter: 't', ordered: false }
  const queue = await world.inbox.joinGroup(group, owner, OPTIONS, LIMITS)
  world.openGroup(group, owner, { credit: 1, packetIds: { take: () => 40_000, free: () => {} } })
  for (const payload of ['sent', 'waiting']) await world.insert(payload, [{ ...owner, ...queue }], 2)
  await world.settle()
  const parts = await exportAll(world, 'shared')
  expect(parts.map((part) => part.owner)).toEqual(['group'])
  expect(entriesOf(parts).map(({ entry, member }) => [text(entry.message), entry.packetId, member])).toEqual([
    ['sent', 40_000, 'member'],
    ['waiting', 0, ''],
  ])
})

test('a session that spans pages is exported as it began, even if its queue keeps growing', async () => {
  const world = new World()
  const owner = await world.owner('c', { limits: LARGE })
  const filters = Array.from({ length: 30 }, (_, at) => `${10 + at}`.padEnd(50_000, 'f'))
  await world.inbox.subscribe(
    owner,
    filters.map((filter) => ({ filter, options: OPTIONS, pending: false })),
  )
  const insert = () => world.insert(message('', { payload: Buffer.alloc(1_100_000) }), [owner])
  for (let count = 0; count < 3; count++) await insert()
  const parts = await exportAll(world, 'sessions', async () => void (await insert()))
  expect(parts.map(({ start }) => start !== null)).toEqual([true, false, false, false, false])
  expect(parts.flatMap(({ subscriptions }) => subscriptions.map(({ filter }) => filter))).toEqual(filters)
  expect(entriesOf(parts).map(({ entry }) => entry.sequence)).toEqual([1, 2, 3])
})

test('the messages of a new session are not added to the one that it replaced', async () => {
  const world = new World()
  const fill = async (payload: string) => {
    const owner = await world.owner('c', { limits: LARGE, cleanStart: true })
    for (let count = 0; count < 2; count++) await world.insert(payload.repeat(700_000), [owner])
  }
  await fill('a')
  const parts = await exportAll(world, 'sessions', () => fill('b'))
  expect(entriesOf(parts).map(({ entry }) => text(entry.message)[0])).toEqual(['a'])
})

test("a position in another tenant does not reveal that tenant's sessions", async () => {
  const world = new World()
  await world.owner('c')
  const exporter = new InboxExporter(world.ranges)
  const position = { from: Buffer.from(`${TENANT}\0`), inside: null }
  for (const other of ['aaa', 'zzz']) {
    expect(await exporter.page('sessions', other as TenantId, position)).toEqual({ inboxes: [], next: null })
  }
})
