import { expect, test, vi } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import { TenantInboxes } from '../../../src/inbox/tenants/tenant-inboxes.ts'
import { TENANT, World, will } from './harness.ts'

async function remove({ ranges, observer }: World, tenant: string): Promise<void> {
  const inboxes = new TenantInboxes(ranges, observer)
  while (!(await inboxes.remove(tenant as TenantId)));
}

test('commands in the same log entry write nothing back, and no will is published', async () => {
  const world = new World(undefined, []).start()
  const owner = await world.owner('a', { expirySeconds: 10, will: will('gone', 5), presenceRetentionSeconds: 60 })
  await world.detach(owner)
  await Promise.all([world.insert('before', [owner]), remove(world, TENANT), world.insert('after', [owner])])
  await world.settle()
  expect(world.keys).toBe(0)
  expect(world.inbox.stats()).toMatchObject({ sessions: 0, queuedMessages: 0, queuedBytes: 0 })
  await world.advance(60_000)
  expect([world.wills, world.drops, world.store.health()]).toEqual([[], [], []])
})

test("other tenants' timers are scanned once for each boundary, and still fire", async () => {
  const world = new World(undefined, []).start()
  const owners = await Promise.all(Array.from({ length: 600 }, (_, i) => world.owner(`c${i}`, { expirySeconds: 10 })))
  await Promise.all(owners.map((owner) => world.detach(owner)))
  const mutate = vi.spyOn(world.ranges, 'mutate')
  const prunes = async (tenant: string) => {
    mutate.mockClear()
    await remove(world, tenant)
    return mutate.mock.calls.filter(([, { type }]) => type === 'prune-timers').length
  }
  expect([await prunes('a1'), await prunes('a2')]).toEqual([3, 1])
  await world.store.split('inbox', Buffer.from(`${TENANT}\0c5`))
  await world.settle()
  expect([await prunes('a3'), await prunes('a4')]).toEqual([3, 1])
  for (let second = 0; second < 20; second++) await world.advance(1_000)
  expect(world.ended).toHaveLength(600)
})
