import * as fc from 'fast-check'
import { expect, test, vi } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import { RetainExporter } from '../../../src/retain/export.ts'
import { topicKey } from '../../../src/retain/store/schema.ts'
import { LocalRanges, message, NO_LIMITS } from './harness.ts'

const place = fc.tuple(
  fc.constantFrom(...(['a', 'a-b', 'b', 'c'] as TenantId[])),
  fc.constantFrom('!', '$d/x', '$stream', '$stream/', '$stream/a/b', '$streams/a', 'a/$stream/b', 'z'),
)

test('the search for a first level finds exactly the tenants that use it, across splits and tombstones', async () => {
  const places = (maxLength: number) => fc.array(place, { maxLength, size: 'max' })
  await fc.assert(
    fc.property(places(16), places(4), places(8), async (stored, cleared, splits) => {
      const ranges = new LocalRanges()
      for (const [tenant, topic] of stored) await ranges.client.set(tenant, message(topic, 'x'), NO_LIMITS)
      for (const [tenant, topic] of cleared) await ranges.client.set(tenant, message(topic, ''), NO_LIMITS)
      for (const [tenant, topic] of splits) ranges.split(topicKey(tenant, topic))
      const live = stored.filter((each) => !cleared.some((other) => other.join() === each.join()))
      const users = live.filter(([, topic]) => topic.startsWith('$stream/')).map(([tenant]) => tenant)
      expect(await new RetainExporter(ranges).tenantsUnder('$stream')).toEqual(new Set(users))
    }),
  )
})

test("the search does not read all of a large tenant's messages", async () => {
  const ranges = new LocalRanges()
  const payload = 'x'.repeat(600_000)
  for (let i = 0; i < 20; i++) await ranges.client.set('a' as TenantId, message(`t/${i}`, payload), NO_LIMITS)
  const query = vi.spyOn(ranges, 'query')
  expect(await new RetainExporter(ranges).tenantsUnder('$stream')).toEqual(new Set())
  expect(query).toHaveBeenCalledTimes(2)
})
