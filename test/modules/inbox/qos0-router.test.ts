import { expect, test } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import type { SessionHandle } from '../../../src/inbox/index.ts'
import type { Query } from '../../../src/inbox/store/tables.ts'
import { code, LIMITS, message, World } from './harness.ts'

/** Records the QoS 0 lookups of the node. `change` may replace a query, or delay it. */
function watchLookups({ ranges }: World, change: (query: Query) => Promise<Query> | Query = (query) => query): Query[] {
  const lookups: Query[] = []
  const query = ranges.query.bind(ranges)
  ranges.query = async (key, request, options) => {
    if (request.type !== 'qos0') return query(key, request, options)
    lookups.push(request)
    return query(key, await change(request), options)
  }
  return lookups
}

async function offline(world: World, ids: readonly string[], queueQos0 = false): Promise<SessionHandle[]> {
  const owners = await Promise.all(ids.map((id) => world.owner(id, { limits: { ...LIMITS, queueQos0 } })))
  await Promise.all(owners.map((owner) => world.detach(owner)))
  return owners
}

test('the messages and sessions of one turn share one lookup for each range', async () => {
  const world = new World()
  const owners = await offline(world, ['a', 'b', 'c', 'x', 'y'])
  const lookups = watchLookups(world)
  const results = await Promise.all(['1', '2', '3'].map((payload) => world.insert(payload, owners, 0)))
  expect(new Set(results.flat())).toEqual(new Set(['dropped']))
  expect(lookups).toHaveLength(2)
})

test('a leader of an earlier release, which ignores the batch, is queried for each session', async () => {
  const world = new World()
  const owners = [...(await offline(world, ['a'])), ...(await offline(world, ['b'], true))]
  const lookups = watchLookups(world, (query) => {
    const { others: _others, ...single } = query as Extract<Query, { type: 'qos0' }>
    return single
  })
  const missing = { ...owners[0]!, inbox: 'c' as SessionHandle['inbox'] }
  expect(await world.insert('m', [...owners, missing], 0)).toEqual(['dropped', 'ok', 'absent'])
  expect(lookups).toHaveLength(3)
})

test('a session receives a message that arrives while its feed is opening, after its backlog', async () => {
  const world = new World()
  const [before] = await offline(world, ['c'])
  await world.insert('queued', [before!])
  expect(await world.insert('dropped', [before!], 0)).toEqual(['dropped'])
  const owner = await world.owner('c')
  const client = world.open(owner)
  expect(await world.insert('live', [owner], 0)).toEqual(['ok'])
  await world.settle()
  expect(client.seen).toEqual(['queued', 'live'])
})

test('a turn that is taken while the feed is opening follows the backlog', async () => {
  const world = new World()
  const [before] = await offline(world, ['c'])
  await world.insert('queued', [before!])
  const owner = await world.owner('c')
  const client = world.open(owner)
  const turn = new Promise((resolve) => world.inbox.awaitQos0Turn(owner, (upTo) => resolve([upTo, [...client.seen]])))
  await world.settle()
  expect(await turn).toEqual([1, ['queued']])
})

test('an insert that waits behind a lookup fails with an earlier insert of its publisher, and only of that one', async () => {
  const world = new World()
  const [owner, other] = await offline(world, ['c', 'x'])
  let finishLookup = () => {}
  const lookup = new Promise<void>((resolve) => {
    finishLookup = resolve
  })
  watchLookups(world, (query) => lookup.then(() => query))
  const passed = world.insert('0', [owner!], 0)
  const waiting = ['p', 'q'].map((publisher) => code(world.insert(message('later', { publisher }), [owner!])))
  world.failNext('insert')
  expect(await code(world.insert('earlier', [other!]))).toBe('TIMEOUT')
  finishLookup()
  expect(await Promise.all([passed, ...waiting])).toEqual([['dropped'], 'TIMEOUT', 'ok'])
})

test('a session on this node receives QoS 0 although the lookup fails', async () => {
  const world = new World()
  const owner = await world.owner('c')
  const lookups = watchLookups(world, () => Promise.reject(new BrokerError('NO_QUORUM', 'No quorum')))
  const client = world.open(owner)
  expect(await world.insert('m', [owner], 0)).toEqual(['ok'])
  await world.settle()
  expect([lookups.length, client.seen]).toEqual([2, ['m']])
})

test('the nearest replica is read when the linearizable read fails, but cannot declare a session absent', async () => {
  const world = new World()
  const [owner] = await offline(world, ['c'], true)
  const lookups: Query[] = watchLookups(world, (query) =>
    lookups.length === 1 ? Promise.reject(new BrokerError('TIMEOUT', 'The range is being merged')) : query,
  )
  const missing = { ...owner!, inbox: 'd' as SessionHandle['inbox'] }
  expect(await world.insert('m', [owner!, missing], 0)).toEqual(['ok', 'dropped'])
})

test('a tenant has at most 128 MiB waiting for lookups', async () => {
  const world = new World()
  const [owner] = await offline(world, ['c'])
  watchLookups(world, () => new Promise(() => {}))
  const large = message('', { qos: 0, payload: Buffer.alloc(1024 * 1024) })
  let refused = 0
  for (let i = 0; i < 134; i++) void world.insert(large, [owner!], 0).then(() => refused++)
  await world.settle()
  expect(refused).toBe(7)
})
