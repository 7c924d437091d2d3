import { expect, test } from 'vitest'
import { SubscriptionSearch } from '../../../../src/features/clients/subscription-search.ts'

/** A search over offline sessions with the given numbers of subscriptions. `peak` is the most that were read together. */
function searchOver(counts) {
  const heads = counts.map((subscriptions, i) => ({ inbox: `c${100 + i}`, connection: null, subscriptions }))
  const reads = { pending: 0, peak: 0 }
  const inbox = {
    head: async (key) => heads.find((head) => head.inbox === key.inbox) ?? null,
    async list(_tenant, { limit, after = '' }) {
      const rest = heads.filter((head) => head.inbox > after)
      return { heads: rest.slice(0, limit), next: rest.length > limit ? rest[limit - 1].inbox : null }
    },
    async subscriptions(head) {
      reads.pending += head.subscriptions
      reads.peak = Math.max(reads.peak, reads.pending)
      await Promise.resolve()
      reads.pending -= head.subscriptions
      return Array.from({ length: head.subscriptions }, (_, i) => ({
        filter: i === 0 ? 'wanted' : `f/${i}`,
        options: { qos: 1 },
      }))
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
  expect(reads.peak).toBe(2_500)
})

test('sessions with few subscriptions are read in batches', async () => {
  const { search, heads, reads } = searchOver(Array(120).fill(2))
  expect(await findAll(search)).toEqual(heads.map((head) => head.inbox))
  expect(reads.peak).toBe(100)
})
