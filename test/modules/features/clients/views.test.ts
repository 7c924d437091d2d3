import { expect, test } from 'vitest'
import { compareUtf8, TopKStrings } from '../../../../src/base/collections/top-k.ts'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import { formatSession } from '../../../../src/features/clients/cli/tables.ts'
import { sessionOf } from '../../../../src/features/clients/views.ts'
import { mergeTenants } from '../../../../src/features/tenant/tenant-list.ts'
import type { InboxHead } from '../../../../src/inbox/index.ts'
import type { OpenPage, OpenSession } from '../../../../src/mqtt/index.ts'
import { mergePages } from '../../../../src/mqtt/merge-pages.ts'

const open = (client: string, fields: Partial<OpenSession> = {}): OpenSession => ({
  client,
  user: 'u',
  address: '192.0.2.1',
  listener: 'tcp',
  protocol: 5,
  persistent: false,
  connectedAtMs: 1_000,
  keepAliveSeconds: 60,
  expirySeconds: 0,
  subscriptions: 2,
  waitingMessages: 3,
  waitingBytes: 4,
  inFlight: 5,
  bytesIn: 6,
  bytesOut: 7,
  messagesIn: 8,
  messagesOut: 9,
  certificate: null,
  backpressure: null,
  lost: 0,
  ...fields,
})
const head = (client: string, fields: Partial<InboxHead> = {}): InboxHead => {
  const known = { inbox: client, tenant: 't', incarnation: 1, connection: null, node: null, user: 'w', address: '::1' }
  const more = {
    protocol: 4,
    expirySeconds: 9,
    detachedAtMs: 2_000,
    subscriptions: 6,
    queuedMessages: 7,
    queuedBytes: 8,
  }
  return { ...known, ...more, ...fields } as unknown as InboxHead
}
const nameOf = (id: string) => id.toUpperCase()

/** Returns one page of client ids, as a node or range would. */
function pageOf(clients: Iterable<string>, after: string, limit: number): { page: string[]; until: string | null } {
  const first = new TopKStrings(limit)
  for (const client of clients) if (compareUtf8(client, after) > 0) first.add(client)
  const { texts, more } = first.finish()
  return { page: texts, until: more ? texts.at(-1)! : null }
}

test.each([1, 2, 7, 50])(
  'pages of %d: each remaining client appears once and in order while others come and go',
  (limit) => {
    const random = seededRandom(limit)
    const stay = Array.from({ length: 60 }, (_, i) => `s${i}`)
    const places = [0, 1, 2, 3].map(() => new Set<string>())
    // Some clients are reported by both a node and a range.
    for (const client of stay) for (let i = 0; i < 2; i++) places[random.below(4)]!.add(client)
    const seen: string[] = []
    for (let after = ''; ;) {
      places[random.below(4)]!.add(`x${random.below(100)}`)
      places[random.below(4)]!.delete(`x${random.below(100)}`)
      const pages = places.map((clients) => pageOf(clients, after, limit))
      const nodes = pages.slice(0, 3).map(({ page, until }, i) => {
        return { node: `n${i}`, page: { sessions: page.map((client) => open(client)), until } }
      })
      const stored = { heads: pages[3]!.page.map((client) => head(client)), next: pages[3]!.until }
      const { known, next } = mergePages({ open: nodes, stored }, limit)
      expect(known.length).toBeLessThanOrEqual(limit)
      seen.push(...known.map(({ client }) => client))
      if (next === null) break
      expect(compareUtf8(next, after)).toBeGreaterThan(0)
      after = next
    }
    expect(seen).toEqual([...new Set(seen)].sort(compareUtf8))
    expect(seen.filter((client) => client.startsWith('s'))).toEqual(stay.toSorted(compareUtf8))
  },
)

test('live and persisted state are merged, and the newer connection wins', () => {
  const page = (...sessions: OpenSession[]): OpenPage => ({ sessions, until: null })
  const nodes = [
    { node: 'n1', page: page(open('a', { persistent: true, connectedAtMs: 5 }), open('b')) },
    { node: 'n2', page: page(open('a', { persistent: true, connectedAtMs: 6 })) },
  ]
  const stored = {
    heads: [head('a', { node: 'n2' }), head('c'), head('d', { node: 'n3', detachedAtMs: null })],
    next: null,
  }
  const { known, next } = mergePages({ open: nodes, stored }, 10)
  expect(next).toBeNull()
  const shown = known.map((each) => sessionOf(each, nameOf))
  expect(shown.map(({ client, state, node, queuedMessages }) => [client, state, node, queuedMessages])).toEqual([
    ['a', 'online', 'n2', 7],
    ['b', 'online', 'n1', 3],
    ['c', 'offline', null, 7],
    // Its node did not report it.
    ['d', 'online', 'N3', 7],
  ])
  expect(shown[2]).toMatchObject({ protocol: '3.1.1', disconnectedAt: '1970-01-01T00:00:02.000Z', connectedAt: null })
})

test('tenants are summed up to the end of the shortest page', () => {
  const page = (until: string | null, ...names: string[]) => ({
    tenants: names.map((tenant) => ({ tenant, connections: 2 })),
    until,
  })
  const pages = [page('c', 'a', 'c'), page(null, 'a', 'b', 'd')]
  const [a, b, c] = [['a', 4] as const, ['b', 2] as const, ['c', 2] as const]
  const shown = (limit: number) => {
    const { tenants, next } = mergeTenants(pages, limit)
    return { tenants: tenants.map(({ tenant, connections }) => [tenant, connections]), next }
  }
  // The first node has not reported `d` yet.
  expect(shown(5)).toEqual({ tenants: [a, b, c], next: 'c' })
  expect(shown(2)).toEqual({ tenants: [a, b], next: 'b' })
})

test('sessions show names the backpressure that holds a client, and its queue', () => {
  const shown = (backpressure: OpenSession['backpressure']) =>
    formatSession(sessionOf({ client: 'c', open: open('c', { backpressure }), node: 'n1', head: null }, nameOf), 1_000)
  expect(shown({ reason: 'queue-full', description: 'Full.', queue: '$share/g/t' })).toBe(
    `${shown(null)}publishes   held by backpressure (queue-full): Full.\n  queue     $share/g/t\n`,
  )
  expect(shown({ reason: 'client-rate', description: 'Fast.', queue: null })).toMatch(/\(client-rate\): Fast\.\n$/)
})
