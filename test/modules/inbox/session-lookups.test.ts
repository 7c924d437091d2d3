import { expect, test, vi } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import type { InboxId } from '../../../src/domain/ids.ts'
import { HOLD_MS_MAX, LOOKUPS_MAX, SessionLookups } from '../../../src/inbox/sessions/session-lookups.ts'
import { inboxStart } from '../../../src/inbox/store/schema.ts'
import { TENANT, World, will } from './harness.ts'

const keyOf = (client: string) => inboxStart(TENANT, client as InboxId)

/** The ranges begin at the client ids "h" and "p". */
async function setUp() {
  const world = new World().start()
  await world.attach('b')
  const lookups = new SessionLookups(world.ranges, world.clock)
  const query = vi.spyOn(world.ranges, 'query')
  const sizes = () => query.mock.calls.flatMap(([, sent]) => (sent.type === 'stored' ? [sent.keys.length] : []))
  const mayExist = (client: string, msMax = 1_500) => lookups.mayExist(keyOf(client), world.clock.monotonic() + msMax)
  return { world, query, sizes, mayExist }
}

test('lookups that arrive during a query share the next one to their range', async () => {
  const { sizes, mayExist } = await setUp()
  const found = await Promise.all(['a', 'c', 'b', 'd', 'x'].map((client) => mayExist(client)))
  expect(found).toEqual([false, false, true, false, false])
  expect(sizes()).toEqual([1, 1, 3])
  await Promise.all(Array.from({ length: LOOKUPS_MAX + 3 }, (_, i) => mayExist(`a${i}`)))
  expect(Math.max(...sizes())).toBe(LOOKUPS_MAX)
})

test('a client whose session has ended is reported while its will is being published', async () => {
  const { world, mayExist } = await setUp()
  world.holdWills = new Promise(() => {})
  await world.detach(await world.owner('c', { expirySeconds: 0, will: will('gone') }))
  expect(await world.inbox.head({ tenant: TENANT, inbox: 'c' as InboxId })).toBeNull()
  expect(await mayExist('c')).toBe(true)
})

test('a range reports the keys of other ranges, which a split can put into a batch', async () => {
  const { world } = await setUp()
  const keys = ['a', 'x', 'b', 'c'].map(keyOf)
  expect(await world.ranges.query(keys[0]!, { type: 'stored', keys })).toEqual({ type: 'stored', indexes: [1, 2] })
})

test('a stuck query delays other lookups only briefly, and a failure leaves later deadlines to the caller', async () => {
  const { world, query, mayExist } = await setUp()
  query
    .mockReturnValueOnce(new Promise(() => {}))
    .mockRejectedValueOnce(new BrokerError('NO_QUORUM', 'Query timed out'))
  void mayExist('a')
  const outcomes = Promise.allSettled([mayExist('c'), mayExist('d', 4_000)])
  world.clock.advance(HOLD_MS_MAX)
  expect(await outcomes).toMatchObject([{ reason: { code: 'NO_QUORUM' } }, { value: true }])
  expect(query.mock.calls[1]![2]).toEqual({ deadlineMs: 1_500 - HOLD_MS_MAX })
})
