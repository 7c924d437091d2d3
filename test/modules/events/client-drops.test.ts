import { expect, test } from 'vitest'
import { ClientDrops } from '../../../src/events/client-drops.ts'

test('an overflow discards the largest tenant, and keeps the others', () => {
  const drops = new ClientDrops()
  drops.add('small', 'c', 'queue-full', 1, 0)
  for (let i = 0; i < 10_000; i++) drops.add('large', `c${i}`, 'queue-full', 1, 0)
  expect(drops.list(null, null).map(({ tenant }) => tenant)).toEqual(['small', 'large'])
})

test('with many small tenants, an overflow frees capacity for many clients, because it scans all tenants', () => {
  const drops = new ClientDrops()
  for (let i = 0; i <= 10_000; i++) drops.add(`t${i}`, 'c', 'queue-full', 1, 0)
  expect(drops.list(null, null)).toHaveLength(9_001)
})
