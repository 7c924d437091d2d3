import { expect, test } from 'vitest'
import { TENANT, World, will } from './harness.ts'

const LONG = 'm'.repeat(600)
/** Together with its tenant, this has the maximum length of a split key: 512 bytes. */
const AS_LONG = LONG.slice(0, 507)

test.each([
  ['inside a tenant', `${TENANT}\0m`],
  ['before a tenant', TENANT],
  ['in the middle of a client id that is longer than a split key', `${TENANT}\0${AS_LONG}`],
])('sessions work and expire normally when their range is split %s', async (_, near) => {
  const world = new World(undefined, []).start()
  const names = ['a', 'm', AS_LONG, LONG, 'z']
  for (const name of names) {
    const owner = await world.owner(name, { expirySeconds: 10, will: will(name.slice(0, 2), 5) })
    await world.insert('1', [owner])
    await world.detach(owner)
  }
  await world.store.split('inbox', Buffer.from(near))
  await world.settle()
  expect(world.store.ranges()).toHaveLength(2)
  expect(world.inbox.stats()).toMatchObject({ sessions: names.length, queuedMessages: names.length })
  const { heads } = await world.inbox.list(TENANT, { limit: 100 })
  expect(heads.map(({ inbox }) => inbox)).toEqual(names)
  await world.advance(5_000)
  expect(world.wills).toHaveLength(names.length)
  await world.advance(5_000)
  expect(world.ended.map(({ inbox }) => inbox).sort()).toEqual(names)
  expect(world.store.health()).toEqual([])
})
