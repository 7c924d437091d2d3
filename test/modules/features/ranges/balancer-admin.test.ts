import { expect, test } from 'vitest'
import { NodeNames } from '../../../../src/cluster/node-names.ts'
import { BalancerAdmin } from '../../../../src/features/ranges/balancer-admin.ts'
import { formatBalancers, formatRules } from '../../../../src/features/ranges/cli/balancers.ts'
import { BALANCERS, rulesFrom } from '../../../../src/kv/balance/index.ts'
import type { MetaRanges } from '../../../../src/kv/controller/bootstrap.ts'
import { BALANCER_SECTION, rulesOf } from '../../../../src/kv/controller/rules.ts'
import { type MetaCommand, MetaObserver, type MetaQuery, type MetaResponse } from '../../../../src/kv/meta/index.ts'

const REPLICATION = { dist: 3, inbox: 5, retain: 3 }

/**
 * A fake `meta` range with compare-and-set.
 * @param late whether the node's local copy of the range is still empty
 */
function world({ late = false } = {}) {
  const { state } = new MetaObserver()
  const written: MetaCommand[] = []
  let raced = false
  const mutate = async (_key: Uint8Array, command: MetaCommand): Promise<MetaResponse> => {
    written.push(command)
    if (command.type !== 'set') throw new Error('Only settings')
    const [change] = command.changes
    const { section, name, value, expected } = change!
    const current = state.setting(section, name)
    if (raced || (current?.version ?? 0) !== expected) {
      return { type: 'refused', reason: 'conflict', detail: 'it has another version', revision: 0, current }
    }
    state.revision++
    if (value === null) state.apply({ type: 'setting-removed', section, name })
    else state.apply({ type: 'setting', setting: { section, name, value, version: state.revision } })
    return { type: 'done', revision: state.revision }
  }
  const query = async (_key: Uint8Array, { section, name }: Extract<MetaQuery, { type: 'setting' }>) => {
    return { type: 'setting', setting: state.setting(section, name) }
  }
  const known = late ? new MetaObserver().state : state
  const balancerAdmin = new BalancerAdmin({
    meta: { mutate, query } as unknown as MetaRanges,
    replication: () => REPLICATION,
    now: () => 0,
    state: () => known,
    rules: () => rulesOf(REPLICATION, state),
    clusterState: () => ({ self: null, stores: [], ranges: [] }),
    names: new NodeNames(() => []),
  })
  const race = () => {
    raced = true
  }
  return { balancerAdmin, state, written, race }
}

test('every rule is listed with its source, and its text parses back to the effective value', () => {
  const { balancerAdmin, state } = world()
  const rules = balancerAdmin.rules()
  const find = (name: string) => rules.find((rule) => rule.name === name)
  expect(find('services.inbox.voters')).toEqual({
    name: 'services.inbox.voters',
    value: '5',
    source: 'configuration',
    otherwise: '5',
  })
  expect(find('services.dist.learnersOn')).toMatchObject({ value: 'mqtt,inbox', source: 'default' })
  expect(find('services.cluster.learnersOn')).toMatchObject({ value: 'mqtt,dist,inbox,retain,api', source: 'default' })
  expect(find('enabled.merge')).toMatchObject({ value: 'true', source: 'default' })
  const inForce = rulesOf(REPLICATION, state)
  const again = rulesFrom(rules.map(({ name, value }) => [name, value]))
  for (const service of ['cluster', 'dist', 'inbox', 'retain']) {
    expect(again.services[service]).toMatchObject(inForce.services[service]!)
  }
})

test('setting one rule leaves the others as they are', async () => {
  const { balancerAdmin } = world()
  const shown = (name: string) => balancerAdmin.rules().find((rule) => rule.name === name)!.value
  await balancerAdmin.set('spreadLoad', '500')
  expect(['spreadLoad', 'enabled.merge', 'mergeCoolDownMs'].map(shown)).toEqual(['500', 'true', '600000'])
})

test('the demotion of slow nodes can be turned off', async () => {
  const { balancerAdmin } = world()
  await balancerAdmin.set('enabled.slow-nodes', 'off')
  expect(balancerAdmin.list().balancers).toContainEqual({ name: 'slow-nodes', enabled: false, source: 'set' })
})

test('a rule just set through another node can be set again, and unset', async () => {
  const { balancerAdmin, state } = world({ late: true })
  state.apply({
    type: 'setting',
    setting: { section: BALANCER_SECTION, name: 'services.inbox.voters', value: Buffer.from('3'), version: 4 },
  })
  expect(await balancerAdmin.set('services.inbox.voters', '5')).toMatchObject({ value: '5', source: 'set' })
  await balancerAdmin.unset('services.inbox.voters')
  expect(state.setting(BALANCER_SECTION, 'services.inbox.voters')).toBeNull()
})

test('a rule is set by compare-and-set, and unsetting restores the configured value', async () => {
  const { balancerAdmin, state, written } = world()
  expect(await balancerAdmin.set('services.inbox.voters', '3')).toMatchObject({
    value: '3',
    source: 'set',
    otherwise: '5',
  })
  expect(balancerAdmin.rules().find(({ name }) => name === 'services.inbox.voters')).toMatchObject({ source: 'set' })
  await balancerAdmin.set('services.inbox.voters', '7')
  await balancerAdmin.set('services.dist.preSplit', '61,6d')
  expect(written.map((command) => command.type === 'set' && command.changes[0]!.expected)).toEqual([0, 1, 0])
  const expected = { value: '5', source: 'configuration' }
  expect(await balancerAdmin.unset('services.inbox.voters')).toMatchObject(expected)
  expect(state.setting(BALANCER_SECTION, 'services.inbox.voters')).toBeNull()
  // Unsetting a rule that is not set writes nothing.
  expect(await balancerAdmin.unset('services.inbox.voters')).toMatchObject(expected)
  expect(written).toHaveLength(4)
})

test.each([
  ['services.inbox.voters', '4', /"services.inbox.voters" is 4 and must be 1, 3, 5, 7 or 9/],
  ['enabled.merge', 'maybe', /"enabled.merge" is "maybe" and must be true or false/],
  ['enabled.catch-up', 'false', /cannot be disabled/],
  ['services.inbox.mergeBytes', '536870912', /must not be above half of splitBytes/],
  ['services.moon.voters', '3', /Unknown balancer policy "services.moon.voters"; the policies are enabled.drain, /],
  ['coolDown', '3', /Unknown balancer policy "coolDown"; the policies are .*coolDownMs/],
])('%s = %s is refused before anything is proposed', async (name, value, message) => {
  const { balancerAdmin, written } = world()
  await expect(balancerAdmin.set(name, value)).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
  await expect(balancerAdmin.set(name, value)).rejects.toThrow(message)
  expect(written).toEqual([])
})

test('a concurrent change is reported as a conflict', async () => {
  const { balancerAdmin, race } = world()
  race()
  await expect(balancerAdmin.set('enabled.merge', 'true')).rejects.toMatchObject({
    code: 'CONFLICT',
    message: 'Cannot change the balancer policy "enabled.merge": it has another version',
  })
})

test('formats the tables of balancers and rules', async () => {
  const { balancerAdmin } = world()
  await balancerAdmin.set('enabled.zones', 'false')
  const list = balancerAdmin.list()
  expect(list.balancers.map(({ name }) => name)).toEqual([...BALANCERS])
  const plan = [
    { balancer: 'drain', range: 'dist-1', node: 'n1', id: 'A', action: 'transfer', reason: 'n1 pauses' } as const,
  ]
  const shown = formatBalancers({ ...list, plan })
  expect(shown).toMatch(/^BALANCER +STATE +SOURCE +PLANNED\ndrain +on +default +1\n/)
  expect(shown).toMatch(/^zones +off +set +-$/m)
  expect(shown).toMatch(/^dist-1 +drain +transfer +n1 +n1 pauses$/m)
  expect(formatBalancers(list)).toMatch(/No actions are planned\.\n$/)
  expect(formatRules(list.rules)).toMatch(/^enabled\.zones +false +set +true$/m)
  expect(formatRules(list.rules)).toMatch(/^services\.retain\.learnersOn +- +default +-$/m)
})

test('a value with a unit is stored as a plain number, which older nodes can read', async () => {
  const { balancerAdmin, state } = world()
  expect(await balancerAdmin.set('coolDownMs', '1m30s')).toMatchObject({ value: '90000' })
  expect(new TextDecoder().decode(state.setting(BALANCER_SECTION, 'coolDownMs')!.value)).toBe('90000')
})
