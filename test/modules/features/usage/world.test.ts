import { expect, test } from 'vitest'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { tenantAfter } from '../../../../src/features/usage/records.ts'
import { connected, TENANT } from '../../../simulation/world/scripted-client.ts'
import { settle } from '../../../simulation/world/settled-cluster.ts'
import { BrokerWorld } from '../../../simulation/world/world.ts'

test('usage outlasts a time without quorum and the death of a leader, and then nothing is written', async () => {
  const it = await settle(new BrokerWorld({ seed: 1, nodes: 3 }))
  const rows = () => it.up.map(({ node }) => node!.dataPlane.parts.usage).map((usage) => usage.rows(TENANT, usage.kept))
  const subscriber = await connected(it, it.machines[0]!, { id: 's', filters: ['t'] })
  const will = { topic: 'w', payload: Buffer.from('gone'), qos: 0, retain: false } as const
  const publisher = await connected(it, it.machines[1]!, { id: 'p', will })
  await it.world.resolve(publisher.publish('t', 'hello', { retain: true }))
  await it.world.run(2_000)
  subscriber.leave('disconnect')
  publisher.leave('cut')
  await it.world.run(500)
  for (const machine of it.machines) it.isolate(machine)
  await it.world.run(45_000)
  it.heal()
  await it.world.run(45_000)

  const leader = it.up.find(({ node }) => node!.ranges.led('retain').length > 0)!
  const storedBytes = leader.node!.dataPlane.stored().retain.bytes
  const expected = [{ messagesIn: 2, messagesOut: 1, bytesOut: 13, connectedSeconds: 4, storedBytes }]
  expect(storedBytes).toBeGreaterThan(0)
  expect(rows()).toMatchObject([expected, expected, expected])
  const { revision } = leader.node!.ranges.meta.records
  it.crash(leader)
  await it.world.run(45_000)
  expect(rows()).toMatchObject([expected, expected])
  expect(it.up[0]!.node!.ranges.meta.records.revision).toBe(revision)
})

test('three nodes store the usage of the same 10,000 tenants early in one interval', { tags: 'long' }, async () => {
  const it = await settle(new BrokerWorld({ seed: 1, nodes: 3 }))
  const tenants = Array.from({ length: 10_000 }, (_, i) => `t${i}` as TenantId)
  for (const { node } of it.up) for (const tenant of tenants) node!.dataPlane.parts.router.meter.received(tenant, 1, 10)
  const { usage } = it.up[0]!.node!.dataPlane.parts
  const countOf = (tenant: TenantId) => usage.rows(tenant, usage.kept)[0]?.messagesIn ?? 0
  for (let seconds = 0; seconds <= 30 && tenantAfter(usage.records, '') === null; seconds++) await it.world.run(1_000)
  await it.world.run(5_000)
  expect(new Set(tenants.map(countOf))).toEqual(new Set([3]))
})
