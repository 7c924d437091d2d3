import { expect, test } from 'vitest'
import type { Member } from '../../../src/cluster/member-list.ts'
import {
  createDistClient,
  DIST_SERVICE,
  DistServer,
  type RouteChange,
  type TopicEntry,
} from '../../../src/dist/index.ts'
import { RouteWatches, WATCH_BYTES_MAX, WATCHES_MAX } from '../../../src/dist/route-watch.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { InProcessServices } from '../rpc/service-rig.ts'

const tenant = 'acme' as TenantId

function added(filter: string, of = tenant): RouteChange {
  return { op: 'add', tenant: of, filter, incarnation: 1, receiver: { kind: 'node', node: 'n1' } }
}

/** Returns the client of a node without a route table, whose server forwards to a node with two pages of routes. */
function cluster(filters: string[] = []) {
  const watches = new RouteWatches()
  const dist = {
    match: () =>
      ({
        nodes: [{ node: 'n1', filters }],
        inboxes: [],
        unlisted: null,
        groups: [],
        plugins: [],
        connectors: [],
        streams: [],
      }) as unknown as TopicEntry,
    hasMatchLease: () => true,
    nearMisses: () => ({ found: [], complete: true }),
    routes: async (_: TenantId, { after }: { after?: string }) =>
      after === undefined ? { routes: [added('a')], next: 'b' } : { routes: [added(after)], next: null },
    watch: (of: TenantId) => watches.open(of),
  }
  const members = ['mqtt', 'dist'].map((id) => ({ id, name: id, state: 'alive', roles: [id] }) as unknown as Member)
  const services = new InProcessServices(() => members)
  services.hub('mqtt').serve(DIST_SERVICE, new DistServer({ dist, node: 'mqtt', forwardTo: null }))
  const hub = services.hub('dist')
  const client = createDistClient(hub)
  hub.serve(DIST_SERVICE, new DistServer({ dist, node: 'dist', forwardTo: client.remote }))
  const open = (signal?: AbortSignal) => client.any.watchRoutes({ tenant }, { signal })[Symbol.asyncIterator]()
  return { watches, dist: client.any, open }
}

const step = (filter: string, snapshotComplete: boolean) => ({ changes: [{ route: { filter } }], snapshotComplete })

test('a match is limited in count and in size, and counts what it leaves out', async () => {
  const few = await cluster(['a', '+', '#']).dist.match({ tenant, topic: 'a', limit: 2 })
  expect(few).toMatchObject({ nodeId: 'mqtt', nodes: [{ filters: ['a', '+'] }], more: 1 })
  const long = await cluster(Array(20).fill('a'.repeat(65_535))).dist.match({ tenant, topic: 'a' })
  expect([long.nodes[0]!.filters.length, long.more]).toEqual([16, 4])
})

test("a change during the snapshot follows it, and other tenants' changes are not sent", async () => {
  const { watches, open } = cluster()
  const stream = open()
  expect((await stream.next()).value).toMatchObject(step('a', false))
  watches.applied([added('theirs', 'other' as TenantId), added('0')])
  expect((await stream.next()).value).toMatchObject(step('b', true))
  expect((await stream.next()).value).toMatchObject(step('0', false))
  const waiting = stream.next()
  watches.interrupt()
  await expect(waiting).rejects.toMatchObject({ code: 'UNAVAILABLE' })
})

test('a watch fails if its reader falls too far behind', async () => {
  const { watches, open } = cluster()
  const stream = open()
  await stream.next()
  await stream.next()
  watches.applied(Array(WATCH_BYTES_MAX / 1024).fill(added('a'.repeat(1024))))
  await expect(stream.next()).rejects.toMatchObject({ code: 'OVERLOADED' })
})

test('a watch charges its unread changes, and fails if its caller has no memory for them', async () => {
  const watches = new RouteWatches()
  let held = 0
  const watch = watches.open(tenant, undefined, { tryAdd: (bytes) => held + bytes <= 1_000 && (held += bytes) >= 0 })
  watches.applied([added('a'), added('b')])
  expect(held).toBeGreaterThan(400)
  expect(await watch.next()).toHaveLength(2)
  expect(held).toBe(0)
  watches.applied([added('a'.repeat(1_000))])
  await expect(watch.next()).rejects.toMatchObject({ code: 'OVERLOADED' })
})

test('a tenant that has all the watches it may have loses one to another tenant', async () => {
  const watches = new RouteWatches()
  const open = (name: string) => watches.open(name as TenantId, { key: name, isOperator: false })
  const held = Array.from({ length: 48 }, () => open('a'))
  expect(() => open('a')).toThrow('open or reserved')
  open('b')
  await expect(held.at(-1)!.next()).rejects.toMatchObject({ code: 'OVERLOADED' })
})

test('the number of watches is limited, and a cancelled one frees its place', async () => {
  const { open } = cluster()
  const first = new AbortController()
  await open(first.signal).next()
  for (let i = 1; i < WATCHES_MAX; i++) await open().next()
  await expect(open().next()).rejects.toMatchObject({ code: 'OVERLOADED' })
  first.abort()
  expect((await open().next()).value).toMatchObject(step('a', false))
})
