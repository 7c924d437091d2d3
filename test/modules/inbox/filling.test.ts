import { expect, test } from 'vitest'
import { FillingQueues } from '../../../src/inbox/filling/client.ts'
import { CONSUMERS_MAX, mostUrgent, TENANT_CONSUMERS_MAX } from '../../../src/inbox/filling/ranking.ts'
import type { InboxRanges } from '../../../src/inbox/ranges.ts'

const queues = (count: number, tenant: string, arrivals: number, score: number) =>
  Array.from({ length: count }, () => ({ tenant, arrivals, score }))

test("neither abandoned queues nor other tenants displace a tenant's growing queue", () => {
  const growing = queues(1, 'a', 60, 60)
  const own = mostUrgent([...queues(500, 'a', 0, 10_000), ...growing])
  expect([own.length, own[0]]).toEqual([TENANT_CONSUMERS_MAX, growing[0]])
  const all = mostUrgent([...Array.from({ length: 20 }, (_, i) => queues(200, `t${i}`, 999, 999)).flat(), ...growing])
  expect([all.length, all.includes(growing[0]!)]).toEqual([CONSUMERS_MAX, true])
})

test("a listing survives a failed range, and reads a member's address once", async () => {
  const sent: string[] = []
  const member = { tenant: 't', inbox: 'worker', arrivals: 1, score: 100, address: null }
  const ranges = {
    locate: (key: Uint8Array) => (key[0] === 1 ? { end: Uint8Array.of(2) } : {}),
    async query(key: Uint8Array, { type }: { type: string }) {
      sent.push(type)
      if (key[0] === 1) throw new Error('no quorum')
      return type === 'head' ? { address: '192.0.2.1' } : { consumers: [member] }
    },
  }
  const filling = new FillingQueues(ranges as unknown as InboxRanges, { monotonic: () => 0 })
  for (let i = 0; i < 2; i++) expect(await filling.consumers()).toEqual([{ ...member, address: '192.0.2.1' }])
  expect(sent).toEqual(['filling', 'filling', 'head', 'filling', 'filling'])
})
