import { expect, test } from 'vitest'
import { BASELINE_GATES } from '../../../../src/cluster/baseline-gates.ts'
import { NodeNames } from '../../../../src/cluster/node-names.ts'
import type { NodeId, TenantId } from '../../../../src/domain/ids.ts'
import { TrafficRulesAdmin } from '../../../../src/features/traffic/admin.ts'
import { TrafficBalancer } from '../../../../src/features/traffic/balancer.ts'
import { formatTraffic } from '../../../../src/features/traffic/cli/command.ts'
import { followRules } from '../../../../src/features/traffic/records.ts'
import type { MetaRanges } from '../../../../src/kv/controller/bootstrap.ts'
import { type MetaCommand, MetaObserver, type MetaQuery, type MetaResponse } from '../../../../src/kv/meta/index.ts'
import { noRedirect } from '../../../../src/plugin/index.ts'
import { ServiceDirectory, type ServiceInstance } from '../../../../src/rpc/index.ts'
import { host, LocalMeta } from '../../kv/meta/harness.ts'
import { recordingLogger } from '../../plugin/helpers.ts'

function instance(node: string, tags: string[], reference: string | null = `${node}:1883`): ServiceInstance {
  return {
    service: 'mqtt',
    id: `${node}.1`,
    node: node as NodeId,
    address: '',
    version: '',
    tags,
    reference,
    weight: 1,
    draining: false,
    load: 0,
  }
}

/** A fake `meta` range, and a node that watches it. */
function world(instances: ServiceInstance[] = []) {
  const observer = new MetaObserver()
  const { state } = observer
  const log = recordingLogger()
  const directory = new ServiceDirectory({ instances: () => instances }, 'mqtt')
  const listeners: Parameters<MetaObserver['watch']>[0][] = []
  followRules({ watch: (listener) => void listeners.push(listener) as never }, directory, log)
  const put = (section: string, name: string, value: Uint8Array | null) => {
    state.revision++
    const change =
      value === null
        ? ({ type: 'setting-removed', section, name } as const)
        : ({ type: 'setting', setting: { section, name, value, version: state.revision } } as const)
    state.apply(change)
    for (const listener of listeners) listener(change, state)
  }
  const stored = new LocalMeta().found('n1')
  stored.one({ type: 'register', host: host('n1'), incarnation: 2, features: [...BASELINE_GATES] })
  const meta = {
    mutate: async (_key: Uint8Array, command: MetaCommand): Promise<MetaResponse> => {
      if (command.type !== 'set') throw new Error('Only settings')
      // The state machine enforces the limits.
      const response = stored.one({ ...command, changes: command.changes.map((each) => ({ ...each, expected: null })) })
      if (response.type === 'done') for (const { section, name, value } of command.changes) put(section, name, value)
      return response
    },
    query: async (_key: Uint8Array, { section, name }: MetaQuery & { type: 'setting' }) => {
      return { type: 'setting', setting: state.setting(section, name) }
    },
  } as unknown as MetaRanges
  const desk = new TrafficRulesAdmin({ meta, state: () => state, directory, names: new NodeNames(() => []), log })
  return { desk, directory, log, put }
}

const client = (tenant: string, protocol: 3 | 4 | 5 = 5) => {
  return { protocol, tenant: tenant as TenantId, clientId: 'c', address: '' }
}

test("clients are redirected to their tenant's nodes, or else served locally or rejected", async () => {
  const { desk, directory } = world([
    instance('n1', ['here']),
    instance('n2', ['gold']),
    instance('n3', ['dark'], null),
  ])
  const balancer = new TrafficBalancer({ directory, tags: ['here'], plugin: noRedirect })
  expect(balancer.redirect(client('acme'))).toBeNull()
  await desk.set({ prefix: 'acme', tag: 'gold', otherwise: 'any' }, 'me')
  await desk.set({ prefix: 'strict', tag: 'gold', otherwise: 'none' }, 'me')
  await desk.set({ prefix: 'local', tag: 'here', otherwise: 'none' }, 'me')
  await desk.set({ prefix: 'dark', tag: 'dark', otherwise: 'any' }, 'me')
  await desk.set({ prefix: 'darker', tag: 'dark', otherwise: 'none' }, 'me')
  expect(['acme', 'local', 'other'].map((tenant) => balancer.places(tenant as TenantId))).toEqual([true, true, false])
  const there = { permanent: false, reference: 'n2:1883' }
  const nowhere = { permanent: false, reference: null }
  const answers = (protocol: 3 | 4 | 5) =>
    ['acme', 'strict', 'local', 'dark', 'darker', 'other'].map((tenant) => balancer.redirect(client(tenant, protocol)))
  expect(answers(5)).toEqual([there, there, null, null, nowhere, null])
  expect(answers(4)).toEqual([null, nowhere, null, null, nowhere, null])
  await desk.remove('acme', 'me')
  expect(balancer.redirect(client('acme'))).toBeNull()
})

test('a balancer plugin takes precedence', async () => {
  const { desk, directory } = world([instance('n2', ['gold'])])
  await desk.set({ prefix: '*', tag: 'gold', otherwise: 'any' }, 'me')
  const own = { permanent: true, reference: 'own:1' }
  const plugin = { redirect: ({ tenant }: { tenant: string }) => (tenant === 'own' ? own : null) }
  const balancer = new TrafficBalancer({ directory, tags: [], plugin })
  expect(balancer.redirect(client('own'))).toEqual(own)
  expect(balancer.redirect(client('acme'))).toMatchObject({ reference: 'n2:1883' })
})

test('rules are listed with their matching nodes', async () => {
  const { desk } = world([instance('n3', ['gold'], null), instance('n2', ['gold', 'zone=eu'])])
  expect(formatTraffic(desk.list())).toBe('There are no rules: any node serves any tenant.\n')
  const nodes = [
    { node: 'n2', reference: 'n2:1883' },
    { node: 'n3', reference: null },
  ]
  const rule = { prefix: 'acme', tag: 'gold', otherwise: 'any' } as const
  expect(await desk.set(rule, 'me')).toEqual({ ...rule, nodes })
  await desk.set({ prefix: '*', tag: 'zone=us', otherwise: 'none' }, 'me')
  expect(formatTraffic(desk.list())).toBe(
    `TENANTS  TAG      OTHERWISE  NODES
*        zone=us  none       no node accepts clients
acme     gold     any        n2 (n2:1883), n3 (without mqtt.rebalance.reference)
`,
  )
})

test('invalid rules are rejected, and those of a newer version are ignored', async () => {
  const { desk, directory, put, log } = world()
  const set = (prefix: string, tag: string) => desk.set({ prefix, tag, otherwise: 'any' }, 'me')
  await expect(set('a/b', 'gold')).rejects.toThrow(
    '"a/b" is not a valid tenant prefix: it must be the start of a tenant name',
  )
  await expect(set('acme', 'zone=')).rejects.toThrow('"zone=" is not a valid node tag: it must be one of node.tags')
  await expect(desk.remove('acme', 'me')).rejects.toMatchObject({ code: 'NOT_FOUND' })
  for (let i = 0; i < 1_000; i++) await set(`t${i}`, 'gold')
  await expect(set('acme', 'gold')).rejects.toMatchObject({ code: 'QUOTA_EXCEEDED' })
  await set('t7', 'silver')
  expect(directory.ruleFor('t7')).toMatchObject({ tag: 'silver' })
  put('traffic', 't7', Buffer.from('{"tag":"gold","otherwise":"later"}'))
  expect(directory.ruleFor('t7')).toBeNull()
  expect(log.lines.at(-1)).toMatchObject({ fields: { prefix: 't7' } })
})
