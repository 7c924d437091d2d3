import { beforeEach, describe, expect, test } from 'vitest'
import { CONNECTORS_MAX, parseDefinition } from '../../../../src/connectors/definition.ts'
import { assignPartitions } from '../../../../src/connectors/manager/assignment.ts'
import { backlogLimitsOf } from '../../../../src/connectors/options.ts'
import { type NodeId, DEFAULT_TENANT as TENANT, type TenantId } from '../../../../src/domain/ids.ts'
import { NO_LIMIT } from '../../../../src/domain/queue-limits.ts'
import { FakeCluster } from './cluster.ts'

const HOOK = { type: 'http', url: 'http://127.0.0.1:1/a', headers: ['X-Key: hunter22'], out: [{ filter: 'a/#' }] }
const OTHER = { ...HOOK, url: 'http://127.0.0.1:2/' }
const failure = (code: string, text = '') => ({ code, message: expect.stringContaining(text) })

let cluster: FakeCluster
beforeEach(() => {
  cluster = new FakeCluster()
})

describe('assignment', () => {
  const nodes = ['n1', 'n2', 'n3'] as NodeId[]

  test('is even, and independent of the order of the nodes', () => {
    const owners = assignPartitions('abc', 7, nodes)
    expect(nodes.map((node) => owners.filter((owner) => owner === node).length).sort()).toEqual([2, 2, 3])
    expect(assignPartitions('abc', 7, nodes.toReversed())).toEqual(owners)
    expect(assignPartitions('abc', 2, [])).toEqual([null, null])
  })

  test('moves a single partition only if its node leaves', () => {
    const ids = Array.from({ length: 60 }, (_, index) => `id${index}`)
    const before = ids.map((id) => assignPartitions(id, 1, nodes)[0])
    expect(new Set(before).size).toBe(3)
    const moved = ids.filter((id, index) => assignPartitions(id, 1, nodes.slice(1))[0] !== before[index])
    expect(moved).toEqual(ids.filter((_, index) => before[index] === 'n1'))
  })
})

describe('connectors from the API', () => {
  test('a node without connectors has no timer, before and after it had one', async () => {
    const control = cluster.start('n1')
    await cluster.run()
    expect(cluster.timers.size).toBe(0)
    await control.create(TENANT, 'hook', HOOK)
    await cluster.run()
    expect(control.localStatus()).toHaveLength(1)
    await control.delete(TENANT, 'hook')
    await cluster.run()
    expect([cluster.timers.size, cluster.runners.size, cluster.queues.size]).toEqual([0, 0, 0])
    expect([...cluster.state.settings.keys()]).toEqual(['files-reported'])
  })

  test('each partition runs once, and moves when its node stops or drains', async () => {
    const [control] = ['n1', 'n2', 'n3'].map((name) => cluster.start(name))
    const { nodes, id } = await control!.create(TENANT, 'hook', { ...HOOK, partitions: 3 })
    expect(cluster.queues.get(id)).toBe(1)
    await cluster.run()
    expect(cluster.owners()).toEqual(nodes)
    expect(nodes.toSorted()).toEqual(['n1', 'n2', 'n3'])
    await cluster.stop('n3')
    cluster.draining.add('n2')
    await cluster.run()
    // The new owner waits, so that the previous one stops first.
    expect(cluster.owners().length).toBeLessThan(2)
    await cluster.run()
    expect(cluster.owners()).toEqual(['n1', 'n1', 'n1'])
  })

  test('pausing stops the runner and keeps the queue', async () => {
    const control = cluster.start('n1')
    await control.create(TENANT, 'hook', HOOK)
    await cluster.run()
    expect(await control.setPaused(TENANT, 'hook', true)).toMatchObject({ paused: true, nodes: [null] })
    await cluster.run()
    expect([cluster.runners.size, cluster.queues.size]).toEqual([0, 1])
    await control.setPaused(TENANT, 'hook', false)
    await cluster.run()
    expect(cluster.owners()).toEqual(['n1'])
  })

  test('an update replaces the runner, and keeps the id and omitted secrets', async () => {
    const control = cluster.start('n1')
    const { id } = await control.create(TENANT, 'hook', HOOK)
    await cluster.run()
    const view = await control.update(TENANT, 'hook', { ...OTHER, headers: undefined })
    expect(JSON.stringify([view, await control.list(null)])).not.toContain('hunter22')
    await cluster.run()
    expect([...cluster.runners]).toMatchObject([{ connector: { id, version: 2, definition: OTHER } }])
    expect(await control.update(TENANT, 'hook', view.definition)).toMatchObject({ version: 2 })
  })

  test('invalid operations are refused', async () => {
    const control = cluster.start('n1')
    const results = await Promise.allSettled([
      control.create(TENANT, 'hook', HOOK),
      control.create(TENANT, 'hook', OTHER),
    ])
    expect(results).toMatchObject([{ status: 'fulfilled' }, { reason: failure('CONFLICT') }])
    await expect(control.update(TENANT, 'hook', { ...HOOK, partitions: 2 })).rejects.toMatchObject(
      failure('INVALID_ARGUMENT', 'partitions: cannot be changed'),
    )
    await expect(control.create(TENANT, 'a/b', HOOK)).rejects.toMatchObject(
      failure('INVALID_ARGUMENT', 'connector name'),
    )
    await expect(control.create(TENANT, 'b', { ...HOOK, tenant: 'acme' })).rejects.toMatchObject(
      failure('INVALID_ARGUMENT', 'tenant: is "acme"'),
    )
    await expect(control.delete('acme' as TenantId, 'hook')).rejects.toMatchObject(failure('NOT_FOUND'))
    expect(await control.list('acme' as TenantId)).toEqual([])
    for (let count = 1; count < CONNECTORS_MAX; count++) await control.create(TENANT, `c${count}`, HOOK)
    await expect(control.create(TENANT, 'last', HOOK)).rejects.toMatchObject(failure('QUOTA_EXCEEDED'))
  })

  test('another node finishes a creation', async () => {
    cluster.start('n2')
    cluster.hasInboxQuorum = false
    await expect(cluster.start('n1').create(TENANT, 'hook', HOOK)).rejects.toMatchObject(
      failure('UNAVAILABLE', 'is stored, but'),
    )
    await cluster.stop('n1')
    await cluster.run(20_000)
    expect(cluster.runners.size).toBe(0)
    expect(cluster.warnings).toEqual([expect.stringContaining('Cannot apply a change to a connector yet')])
    cluster.hasInboxQuorum = true
    await cluster.run(2_000)
    expect([cluster.owners(), cluster.queues.size]).toEqual([['n2'], 1])
  })

  test('another node finishes a deletion, and spares a new connector of the same name', async () => {
    const [first, second] = ['n1', 'n2'].map((name) => cluster.start(name))
    await first!.create(TENANT, 'hook', HOOK)
    cluster.hasInboxQuorum = false
    await expect(first!.delete(TENANT, 'hook')).rejects.toMatchObject(failure('UNAVAILABLE', 'is deleted, but'))
    const [tombstone] = cluster.state.settings.get('connectors-deleted')!.values()
    expect(Buffer.from(tombstone!.value).toString()).not.toContain('hunter22')
    await cluster.stop('n1')
    cluster.hasInboxQuorum = true
    const { id } = await second!.create(TENANT, 'hook', HOOK)
    await cluster.run(3_000)
    expect([...cluster.queues.keys()]).toEqual([id])
    expect([...cluster.state.settings.keys()]).toEqual(['files-reported', 'connectors'])
  })
})

describe('connectors from the configuration', () => {
  const restart = async (name: string, configured: Record<string, object>) => {
    await cluster.stop(name)
    const control = cluster.start(name, configured)
    await cluster.run(5_000)
    return control
  }

  test('nothing is stored before the cluster has formed and a quorum exists', async () => {
    cluster = new FakeCluster(['connectors'])
    const control = cluster.start('n1', { hook: HOOK })
    const refused = expect(control.create(TENANT, 'b', HOOK)).rejects.toMatchObject(
      failure('UNAVAILABLE', 'has not finished forming'),
    )
    const waited = cluster.nodes.get('n1' as NodeId)!.manager.configured(3_000)
    await cluster.run(3_000)
    await Promise.all([refused, waited])
    cluster.hasMetaQuorum = false
    cluster.apply({ type: 'gate', gate: 'connectors' })
    await cluster.run(3_000)
    expect([cluster.state.settings.size, cluster.queues.size]).toEqual([0, 0])
    cluster.hasMetaQuorum = true
    await cluster.run(2_000)
    expect(cluster.owners()).toEqual(['n1'])
  })

  test('nodes with the same file create one connector, which can only be paused, also across a restart', async () => {
    const [control] = ['n1', 'n2', 'n3'].map((name) => cluster.start(name, { hook: HOOK }))
    await cluster.run()
    expect(await control!.list(null)).toMatchObject([{ source: 'config', version: 1 }])
    expect([cluster.runners.size, cluster.queues.size]).toEqual([1, 1])
    await expect(control!.delete(TENANT, 'hook')).rejects.toMatchObject(
      failure('CONFLICT', 'configuration of n1, n2, n3'),
    )
    await expect(control!.update(TENANT, 'hook', OTHER)).rejects.toMatchObject(failure('CONFLICT'))
    await control!.setPaused(TENANT, 'hook', true)
    await restart('n2', { hook: HOOK })
    expect(await control!.get(TENANT, 'hook')).toMatchObject({ paused: true, version: 2 })
  })

  test('if files differ, the edited one wins, unless it would change the partitions', async () => {
    const control = cluster.start('n1', { hook: HOOK })
    cluster.start('n2', { hook: HOOK })
    await cluster.run()
    await restart('n2', { hook: OTHER })
    await cluster.run(10_000)
    await restart('n2', { hook: { ...HOOK, partitions: 2 } })
    expect(await control.get(TENANT, 'hook')).toMatchObject({
      version: 2,
      definition: { url: OTHER.url, partitions: 1 },
    })
    expect(cluster.warnings).toEqual(['Cannot apply a connector definition from the configuration file'])
  })

  test('a lower backlog limit or dropOldest waits for the other files, while the rest of the definition applies', async () => {
    const lower = { ...OTHER, backlog: { messagesMax: 5, whenFull: 'dropOldest' } }
    const control = cluster.start('n1', { hook: HOOK })
    cluster.start('n2', { hook: HOOK })
    await cluster.run()
    await restart('n2', { hook: lower })
    await cluster.run(10_000)
    const stored = async () => (await control.get(TENANT, 'hook')).definition
    expect(await stored()).toMatchObject({
      url: OTHER.url,
      backlog: { messagesMax: 1_000_000_000, whenFull: 'backpressure' },
    })
    cluster.nodes.get('n1' as NodeId)!.manager.reconfigure({ hook: parseDefinition(lower) })
    await cluster.run()
    expect(await stored()).toMatchObject({ backlog: { messagesMax: 5, whenFull: 'dropOldest' } })
  })

  test('removal from every file keeps the backlog, and hands the connector to the API', async () => {
    for (const name of ['n1', 'n2', 'n3']) cluster.start(name, { hook: HOOK })
    await cluster.run()
    await cluster.stop('n3')
    cluster.apply({ type: 'gone', gone: { host: 'n3' as NodeId, goneMs: 0 } })
    const control = await restart('n1', {})
    expect(await control.get(TENANT, 'hook')).toMatchObject({ source: 'config' })
    await restart('n2', {})
    expect(await control.get(TENANT, 'hook')).toMatchObject({ source: 'api' })
    expect([cluster.runners.size, cluster.queues.size]).toEqual([1, 1])
    expect(cluster.warnings).toEqual([expect.stringContaining('removed from the configuration')])
    await control.delete(TENANT, 'hook')
    expect(cluster.queues.size).toBe(0)
  })
})

test('a bridge of an earlier release loses the default session expiry, but keeps a chosen one', async () => {
  cluster = new FakeCluster(['lifted-limits'])
  const control = cluster.start('n1')
  const bridge = { type: 'mqtt', url: 'mqtt://127.0.0.1', in: [{ filter: 'a' }] }
  const create = (name: string, options: object) => control.create(TENANT, name, { ...bridge, ...options })
  await create('former', { sessionExpirySeconds: 604_800 })
  await create('short', { sessionExpirySeconds: 60 })
  cluster.apply({ type: 'gate', gate: 'lifted-limits' })
  await cluster.run()
  await create('chosen', { sessionExpirySeconds: 604_800 })
  await create('new', {})
  await cluster.run()
  const expiries = control.known().map(({ name, definition }) => [name, definition.sessionExpirySeconds])
  expect(Object.fromEntries(expiries)).toEqual({ former: 0xffffffff, short: 60, chosen: 604_800, new: 0xffffffff })
})

test('a backlog of an earlier release loses the default limits, but keeps chosen ones', async () => {
  cluster = new FakeCluster(['lifted-limits'])
  const control = cluster.start('n1')
  const former = { messagesMax: 1_000_000, bytesMax: 1024 ** 3 }
  const create = (name: string, backlog: object) => control.create(TENANT, name, { ...HOOK, backlog })
  await create('former', former)
  await create('small', { ...former, messagesMax: 5 })
  await create('new', {})
  cluster.apply({ type: 'gate', gate: 'lifted-limits' })
  await cluster.run()
  await create('chosen', former)
  await cluster.run()
  const limits = control.known().map(({ name, definition }) => [name, backlogLimitsOf(definition.backlog as never)])
  const none = { messagesMax: NO_LIMIT, bytesMax: NO_LIMIT }
  expect(Object.fromEntries(limits)).toMatchObject({
    former: none,
    small: { ...none, messagesMax: 5 },
    new: none,
    chosen: former,
  })
})
