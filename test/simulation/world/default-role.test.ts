/** A user without a role may do nothing in a new cluster, and keeps its access through an upgrade. */

import { expect, onTestFinished, test, vi } from 'vitest'
import { encodeRole, encodeUser } from '../../../src/auth/builtin/records.ts'
import { generateSecret } from '../../../src/auth/generated-secret.ts'
import { ALL_GATES } from '../../../src/cluster/feature-gates.ts'
import { tenantsWithFormerDefault } from '../../../src/features/users/default-role.ts'
import * as prefixGates from '../../../src/runtime/migrations/gate-checks.ts'
import { TENANT_SECTION } from '../../../src/runtime/settings/tenant-records.ts'
import { fewerInCi } from '../../suite/long.ts'
import { type GateRelease, gatesOfRelease } from '../../support/released-gates.ts'
import { ScriptedClient } from './scripted-client.ts'
import { PRESENCE_TENANT } from './setup.ts'
import { BrokerWorld } from './world.ts'

const { password, passwordHash } = generateSecret()
const user = (tenant: string, roles: string[] = []) =>
  encodeUser({ tenant, name: 'device', passwordHash, roles, disabled: false, clientId: null, createdMs: 0 })

async function started(release: GateRelease, nodes: number) {
  // The released versions record nothing about the gate.
  const record = vi.spyOn(prefixGates, 'recordChecks').mockResolvedValue()
  onTestFinished(() => record.mockRestore())
  const it = new BrokerWorld({ seed: 1, nodes, gates: gatesOfRelease(release) })
  it.auth = 'builtin'
  for (const machine of it.machines) it.start(machine)
  await it.untilReady()
  await it.world.run(5_000)
  record.mockRestore()
  const records = () => it.machines[0]!.node!.ranges.records
  const write = async (...writes: Parameters<ReturnType<typeof records>['write']>[0]) => {
    await it.world.resolve(records().write(writes))
    await it.world.run(1_000)
  }
  /** Connects with a will, which is refused unless the user may publish to its topic. */
  const mayPublish = async (tenant: string, machine = it.machines[0]!): Promise<boolean> => {
    const will = { topic: '$any/topic', payload: Buffer.from('gone') }
    const login = { username: `${tenant}/device`, password: Buffer.from(password), will }
    return (await it.world.resolve(new ScriptedClient(it, machine).connect('device', login))).code === 0
  }
  return { it, records, write, mayPublish }
}

test('a new cluster grants nothing', async () => {
  const { write, mayPublish } = await started('0.9.0', 1)
  await write(user('new'))
  expect(await mayPublish('new')).toBe(false)
})

test.each(fewerInCi([2, 1]))(
  'an upgrade of %i nodes stores the full access where users depend on it',
  async (nodes) => {
    const { it, records, write, mayPublish } = await started('0.8.0', nodes)
    const role = (tenant: string, name: string) => encodeRole({ tenant, name, rules: [] })
    await write(user('bare'), user('named', ['first', 'default']), role('named', 'first'))
    await write(user('closed'), role('closed', 'default'), user('assigned', ['own']), role('assigned', 'own'))
    const tenants = ['bare', 'named', 'closed', 'assigned']
    it.declare(ALL_GATES)
    for (const machine of it.machines) {
      await it.stop(machine)
      it.start(machine)
      await it.untilReady()
      await it.world.run(3_000)
      for (const tenant of tenants) expect(await mayPublish(tenant, machine), tenant).toBe(tenants.indexOf(tenant) < 2)
    }
    await it.world.runUntil(() => !prefixGates.isCheckPending(it.machines[0]!.node!.ranges.meta.state, 'default-role'))
    expect(await tenantsWithFormerDefault(records(), async () => {})).toEqual(['bare', 'named'])

    await write(user('later'), user('assigned'), { ...role('named', 'default'), value: null })
    for (const machine of it.machines) {
      for (const tenant of [...tenants, 'later'])
        expect(await mayPublish(tenant, machine), tenant).toBe(tenant === 'bare')
    }
  },
)

test('with clients that need no stored user, an upgrade stores the full access in every tenant that it finds', async () => {
  const { it, records, write } = await started('0.8.0', 1)
  const machine = it.machines[0]!
  const role = (tenant: string, name: string) => encodeRole({ tenant, name, rules: [] })
  await write(user('users', ['own']), role('roles', 'own'), role('closed', 'default'))
  const settings = { section: TENANT_SECTION, name: 'settings', value: Buffer.from('{}'), expected: null }
  await it.world.resolve(machine.node!.ranges.metaSettings.write('settings', [settings]))
  await it.stop(machine)
  it.declare(ALL_GATES)
  const { mqtt } = machine.config
  const tcp = mqtt.listeners.tcp!
  const listeners = { tcp: { ...tcp, tls: { ...tcp.tls, certRole: 'default' } } }
  machine.config = { ...machine.config, mqtt: { ...mqtt, listeners } }
  it.start(machine)
  await it.untilReady()
  await it.world.run(3_000)
  expect(await tenantsWithFormerDefault(records(), async () => {})).toEqual([
    'default',
    'roles',
    PRESENCE_TENANT,
    'settings',
    'users',
  ])
})
