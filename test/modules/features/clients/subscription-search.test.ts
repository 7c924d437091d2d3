import { expect, test } from 'vitest'
import { SubscriptionSearch } from '../../../../src/features/clients/subscription-search.ts'

const filtersOf = (count) => Array.from({ length: count }, (_, i) => (i === count - 1 ? 'wanted' : `f/${10_000 + i}`))

/** A search over offline sessions with the given numbers of subscriptions. `peak` is the most that were read together. */
function searchOver(counts) {
  const heads = counts.map((subscriptions, i) => ({ inbox: `c${100 + i}`, connection: null, subscriptions }))
  const reads = { pending: 0, peak: 0, total: 0 }
  const inbox = {
    head: async (key) => heads.find((head) => head.inbox === key.inbox) ?? null,
    async list(_tenant, { limit, after = '' }) {
      const rest = heads.filter((head) => head.inbox > after)
      return { heads: rest.slice(0, limit), next: rest.length > limit ? rest[limit - 1].inbox : null }
    },
    async subscriptionPage(head, { after, limit }) {
      const rest = filtersOf(head.subscriptions).filter((filter) => filter > after)
      const subscriptions = rest.slice(0, limit).map((filter) => ({ filter, options: { qos: 1 } }))
      reads.total += subscriptions.length
      reads.pending += subscriptions.length
      reads.peak = Math.max(reads.peak, reads.pending)
      await Promise.resolve()
      reads.pending -= subscriptions.length
      return { subscriptions, hasMore: rest.length > limit }
    },
  }
  const nodes = { all: async () => ({ answers: [], silent: [] }) }
  return { search: new SubscriptionSearch(nodes, inbox), heads, reads }
}

async function findAll(search) {
  const clients = []
  let after = ''
  do {
    const page = await search.list('default', { text: 'wanted', after, limit: 1_000 }, async () => {})
    clients.push(...page.subscriptions.map((row) => row.client))
    after = page.next
  } while (after !== null)
  return clients
}

test('sessions with many subscriptions are read one at a time, and none is skipped', async () => {
  const { search, heads, reads } = searchOver(Array(60).fill(2_500))
  expect(await findAll(search)).toEqual(heads.map((head) => head.inbox))
  expect(reads.peak).toBe(1_499)
})

test('sessions with few subscriptions are read in batches', async () => {
  const { search, heads, reads } = searchOver(Array(120).fill(2))
  expect(await findAll(search)).toEqual(heads.map((head) => head.inbox))
  expect(reads.peak).toBe(100)
})

test.each([1, 7, 100])(
  'pages of %i list every subscription once, and read little more than a page of any session',
  async (limit) => {
    const counts = [3, 300, 0, 100, 101, 1]
    const { search, heads, reads } = searchOver(counts)
    const rows = []
    let after = ''
    do {
      reads.total = 0
      const page = await search.list('default', { text: '', after, limit }, async () => {})
      expect(reads.total).toBeLessThanOrEqual(counts.length * (limit + 1))
      rows.push(...page.subscriptions.map(({ client, filter }) => `${client} ${filter}`))
      after = page.next
    } while (after !== null)
    expect(rows).toEqual(heads.flatMap((head) => filtersOf(head.subscriptions).map((each) => `${head.inbox} ${each}`)))
  },
)
