import { expect, test } from 'vitest'
import { pageOfFilters } from '../../../../src/mqtt/paging.ts'

test('a page of long filters ends at 1 MiB, and the next page continues after it', () => {
  const options = { qos: 0, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
  const all = Array.from({ length: 20 }, (_, index) => ({ filter: `${index + 10}`.padEnd(65_535, 'x'), options }))
  const first = pageOfFilters(all, '', 1_000)
  const second = pageOfFilters(all, first.next!, 1_000)
  expect([first.subscriptions.length, second.subscriptions.length, second.next]).toEqual([17, 3, null])
})
