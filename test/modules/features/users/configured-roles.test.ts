import { expect, onTestFinished, test } from 'vitest'
import { decodeRole, encodeRole } from '../../../../src/auth/builtin/records.ts'
import { formatRuleLines } from '../../../../src/auth/builtin/rule-lines.ts'
import { silentLogger as log } from '../../../../src/base/logging.ts'
import { systemClock as clock } from '../../../../src/base/time/clock.ts'
import type { Config } from '../../../../src/config/index.ts'
import { ConfiguredRoles, declaredRoles } from '../../../../src/features/users/configured-roles.ts'
import { RoleAdmin } from '../../../../src/features/users/role-admin.ts'
import { MetaSettings } from '../../../../src/kv/controller/meta-settings.ts'
import { MemoryRecords } from '../../../support/memory-records.ts'
import { until } from '../../../support/wait.ts'
import { FakeCluster } from '../../connectors/manager/cluster.ts'

const KEY = { table: 'roles', tenant: 'acme', name: 'a/b' } as const
const [OLD, NEW] = ['allow both old', 'allow both new']

function setUp() {
  const [cluster, records] = [new FakeCluster([]), new MemoryRecords()]
  const nodes = new Map<string, ConfiguredRoles>()
  /** Starts or restarts a node whose file gives the role one rule, or lacks it. */
  const start = async (self: string, rule?: string) => {
    nodes.get(self)?.stop()
    const meta = new MetaSettings(cluster, clock)
    const node = new ConfiguredRoles({
      records,
      roles: new RoleAdmin(records),
      meta,
      local: cluster.local,
      self,
      clock,
      log,
    })
    onTestFinished(() => node.stop())
    nodes.set(self, node)
    const roles = rule === undefined ? [] : [{ ...KEY, rules: [rule], limits: { networks: [] } }]
    node.apply({ roles } as unknown as Config)
    await node.applied(30_000)
    return node
  }
  const stored = () => records.get(KEY) && formatRuleLines(decodeRole(records.get(KEY)!).rules).join()
  return { records, start, stored, declared: () => declaredRoles(cluster.state, 'acme') }
}

test('an edit on one node applies, an unchanged file undoes nothing, and a removal keeps the role', async () => {
  const { start, stored, declared } = setUp()
  for (const node of 'ab') await start(node, OLD)
  await start('a', NEW)
  expect((await start('b', OLD)).warnings()).toEqual([expect.stringContaining("another node's file")])
  await start('rebuilt', OLD)
  expect(stored()).toBe(NEW)
  for (const node of ['a', 'b']) await start(node)
  expect([stored(), declared()]).toEqual([NEW, ['a/b']])
  await start('rebuilt')
  expect([stored(), declared()]).toEqual([NEW, []])
})

test('the file replaces a role from a command, and from a later restore or deletion', async () => {
  const { records, start, stored } = setUp()
  const other = encodeRole({ ...KEY, rules: [], limits: { connectionsMax: 1 } })
  await records.write([other])
  await start('a', OLD)
  expect(decodeRole(records.get(KEY)!)).not.toHaveProperty('limits')
  for (const value of [other.value, null]) {
    await records.write([{ ...KEY, value }])
    await until(() => stored() === OLD)
  }
})
