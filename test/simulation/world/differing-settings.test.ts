/** One node's configuration file never weakens the cluster. */

import { expect, test } from 'vitest'
import { ALL_GATES } from '../../../src/cluster/feature-gates.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION } from './scripted-client.ts'
import { settle, settledCluster, votersFor } from './settled-cluster.ts'
import { configOf } from './setup.ts'
import { setRule, until, votersOf } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

const QUIET_MS = 15_000

/** Until the gate opens, the nodes go by the files that they report in gossip. */
function withoutStoredSettings(seed: number, nodes: number): Promise<BrokerWorld> {
  return settle(new BrokerWorld({ seed, nodes, gates: ALL_GATES.filter((gate) => gate !== 'stored-settings') }))
}

function writeFile(machine: Machine, ...settings: string[]) {
  machine.config = configOf(settings)
}

function reload(machine: Machine, ...settings: string[]): void {
  machine.node!.reload(configOf(settings))
}

async function restart(it: BrokerWorld, machine: Machine, ...settings: string[]): Promise<void> {
  await it.world.resolve(it.stop(machine))
  writeFile(machine, ...settings)
  it.start(machine)
  await it.untilReady()
}

const leaderOf = (it: BrokerWorld) => it.up.find(({ node }) => node!.ranges.led('retain').length > 0)
const hasVoters = (it: BrokerWorld, count: number) => () =>
  leaderOf(it) !== undefined && votersOf(leaderOf(it)!.node!.ranges.led('retain')[0]!).length === count

test('replicas are reduced only once every storage node is up and has the lower count', async () => {
  const it = await withoutStoredSettings(1, 4)
  await setRule(it, 'enabled.leader-spread', 'false')
  const [odd, ...others] = votersFor(it, 'retain') as [Machine, ...Machine[]]
  const spare = it.machines.find((machine) => machine !== odd && !others.includes(machine))!
  for (const machine of it.machines) reload(machine)
  const warnings: string[] = []
  it.onLogLine = (line) => void (line.includes('Setting differs between nodes: retain.replicas') && warnings.push(line))
  await restart(it, odd, 'retain.replicas=1')
  await it.world.run(3_000)
  await it.world.resolve(leaderOf(it)!.node!.ranges.store.transfer('retain-1', odd.hostId))
  await it.world.run(2 * QUIET_MS)
  expect([leaderOf(it)!.name, votersFor(it, 'retain').length, warnings.length]).toEqual([odd.name, 3, 4])

  // The nodes that restart never see the report of the one that is down.
  it.kill(spare)
  await it.world.run(QUIET_MS)
  for (const machine of [odd, ...others]) await restart(it, machine, 'retain.replicas=1')
  await it.world.run(QUIET_MS)
  expect([leaderOf(it)!.node!.ranges.replication.retain, votersFor(it, 'retain').length]).toEqual([1, 3])

  // A node of an older release is up, but has no report.
  writeFile(spare, 'retain.replicas=1')
  it.start(spare)
  await it.world.run(0)
  spare.node!.overlay.keys.delete('settings/0')
  await it.world.run(QUIET_MS)
  expect(votersFor(it, 'retain')).toHaveLength(3)

  await restart(it, spare, 'retain.replicas=1')
  await until(it, hasVoters(it, 1))
  expect(leaderOf(it)!.node!.ranges.clusterSettings.comparison().differing).toBe(0)
})

test('while a node is down, a count of 1 stays, and a command changes it both ways', { tags: 'long' }, async () => {
  const it = new BrokerWorld({ seed: 2, nodes: 4 })
  for (const machine of it.machines) {
    writeFile(machine, 'retain.replicas=1')
    it.start(machine)
    await it.untilReady()
  }
  await it.world.run(QUIET_MS)
  it.kill(it.machines.findLast((machine) => machine !== leaderOf(it))!)
  await it.world.run(QUIET_MS)
  expect(votersFor(it, 'retain')).toHaveLength(1)
  for (const count of [3, 1]) {
    await setRule(it, 'services.retain.voters', String(count))
    await until(it, hasVoters(it, count))
  }
})

test("a node's smaller queue limit drops nothing from a session or a group, from its first moment", async () => {
  const it = await withoutStoredSettings(3, 3)
  const [usual, , odd] = it.machines as [Machine, Machine, Machine]
  const filters = { session: 't', member: '$share/g/t' }
  for (const [id, filter] of Object.entries(filters))
    (await connected(it, usual, { id, filters: [filter], ...PERSISTENT_SESSION })).leave('disconnect')
  await it.world.resolve(it.stop(odd))
  writeFile(odd, 'tenants.default.queueMessagesMax=2')
  it.start(odd)
  await it.world.run(1)
  const publisher = await connected(it, odd, { id: 'publisher' })
  const payloads = [...'abcdefgh']
  for (const payload of payloads) expect((await it.world.resolve(publisher.publish('t', payload))).code).toBe(0)
  for (const id of Object.keys(filters)) {
    const { got } = await connected(it, odd, { id, ...PERSISTENT_SESSION })
    await it.world.run(2_000)
    expect(got).toEqual(payloads)
  }
})

test('the limits of a stream and a declared group are lowered once all files agree', async () => {
  const it = await settledCluster(4, 3)
  const tenant = 'default' as TenantId
  const daysAfter = async (days: number, machines: Machine[]) => {
    const limits = [`streams.s.retentionMs=${days}d`, `groups.g.messagesMax=${days}`]
    for (const machine of machines) reload(machine, 'streams.s.filters=a', 'groups.g.filter=a', ...limits)
    await it.world.run(QUIET_MS)
    const { streams, groups } = it.machines[0]!.node!.dataPlane.parts
    const [stream, group] = await it.world.resolve(
      Promise.all([streams.catalog.get(tenant, 's'), groups.get(tenant, 'g')]),
    )
    return [stream.retentionMs / 86_400_000, group.messagesMax]
  }
  expect(await daysAfter(7, it.machines)).toEqual([7, 7])
  expect(await daysAfter(1, it.machines.slice(2))).toEqual([7, 7])
  // Each of these two reloads before it has the other's new report.
  expect(await daysAfter(1, it.machines.slice(0, 2))).toEqual([1, 1])
  expect(await daysAfter(9, it.machines.slice(2))).toEqual([9, 9])
})

test('a group keeps `refuse` and its limit until every file sets weaker ones', async () => {
  const it = await settledCluster(5, 3)
  const after = async (machines: Machine[], ...options: string[]) => {
    for (const machine of machines) reload(machine, ...['filter=a', ...options].map((text) => `groups.g.${text}`))
    await it.world.run(QUIET_MS)
    const group = await it.world.resolve(machines[0]!.node!.dataPlane.parts.groups.get('default' as TenantId, 'g'))
    return [group.dropPolicy, group.messagesMax]
  }
  const weaker = ['dropPolicy=oldest', 'messagesMax=10']
  expect(await after(it.machines, 'dropPolicy=refuse')).toEqual(['refuse', 0])
  expect(await after(it.machines.slice(2), ...weaker)).toEqual(['refuse', 0])
  expect(await after(it.machines.slice(0, 2), ...weaker)).toEqual(['oldest', 10])
  expect(await after(it.machines.slice(2), 'dropPolicy=refuse')).toEqual(['refuse', 0])
})
