/** A message limit is exact, but the lag reports in the Raft log of an earlier release keep their results. */
import { expect, test } from 'vitest'
import type { InsertResult, SessionHandle } from '../../../src/inbox/index.ts'
import { NO_LAG } from '../../../src/inbox/queue/store/types.ts'
import { inboxStart } from '../../../src/inbox/store/schema.ts'
import { LIMITS, World } from './harness.ts'

const LIMIT = 1_100

async function connected(): Promise<{ world: World; owner: SessionHandle }> {
  const world = new World().start()
  return { world, owner: await world.owner('a', { limits: { ...LIMITS, messagesMax: LIMIT, bytesMax: 200_000 } }) }
}

async function fill(world: World, owner: SessionHandle, count: number): Promise<[number, InsertResult]> {
  const results = await Promise.all(Array.from({ length: count }, (_, i) => world.insert(String(i), [owner])))
  return [(await world.inbox.queued(owner))!.messages, results.at(-1)![0]!]
}

test('the queue of a connected client never exceeds its limit', async () => {
  const { world, owner } = await connected()
  expect(await fill(world, owner, LIMIT + 50)).toEqual([LIMIT, 'ok'])
  const client = world.open(owner, { credit: 8, isClient: true })
  await world.settle()
  client.feed.acknowledge(client.got[0]!.sequence)
  await world.advance(500)
  expect(await fill(world, owner, 50)).toEqual([LIMIT, 'ok'])
})

test("an earlier release's reports lift the limit, and today's trim excuses nothing more", async () => {
  const { world, owner } = await connected()
  const key = inboxStart(owner.tenant, owner.inbox)
  const { incarnation, connection } = owner
  const empty = { type: 'trim', key, incarnation, connection, messages: 0, bytes: 0, floor: 1, window: 0 } as const
  await world.ranges.mutate(key, { ...empty, ranges: [], number: 1, lag: { keepsUp: true, excused: 0 } })
  expect(await fill(world, owner, LIMIT + 50)).toEqual([LIMIT + 50, 'ok'])
  await world.ranges.mutate(key, { ...empty, ranges: [], number: 2, lag: { keepsUp: true, excused: 30 } })
  await world.ranges.mutate(key, { ...empty, ranges: [], number: 3, lag: NO_LAG })
  expect(await fill(world, owner, 1)).toEqual([LIMIT + 30, 'ok'])
})
