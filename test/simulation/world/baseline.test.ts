/** A node serves no clients while a gate of an earlier release is kept closed, and has no links to a release before 0.8.0. */

import { expect, test, vi } from 'vitest'
import { ALL_GATES } from '../../../src/cluster/feature-gates.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { FeatureGateAdmin } from '../../../src/features/ranges/feature-gates.ts'
import { fileRecord } from '../../../src/kv/files/records.ts'
import { REASON } from '../../../src/mqtt/codec/index.ts'
import { TENANTS_KIND } from '../../../src/runtime/settings/tenant-fields.ts'
import { gatesOfRelease } from '../../support/released-gates.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient, TENANT } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { until } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

function hold(it: BrokerWorld, isHeld: boolean): Promise<unknown> {
  const { ranges, clock } = it.up[0]!.node!
  const gates = new FeatureGateAdmin({ meta: ranges.metaRanges, local: ranges.meta, clock, names: { of: (id) => id } })
  return it.world.resolve(gates.hold(isHeld))
}

/** A cluster whose nodes declare the gates of 0.7.0, with a message in the queue of the session `device`. */
async function older(nodes: number): Promise<BrokerWorld> {
  const it = new BrokerWorld({ seed: 1, nodes, gates: gatesOfRelease('0.7.0') })
  const [first] = it.machines as [Machine]
  if (nodes > 1) await settle(it)
  else it.start(first)
  await it.untilReady()
  ;(await connected(it, first, { id: 'device', filters: ['t'], ...PERSISTENT_SESSION })).leave('disconnect')
  await it.world.resolve((await connected(it, first, { id: 'publisher' })).publish('t', 'queued'))
  return it
}

/** Stops all nodes, and starts `machines` with all gates. */
async function upgrade(it: BrokerWorld, machines = it.machines): Promise<void> {
  for (const machine of it.machines) it.kill(machine)
  it.declare(ALL_GATES)
  for (const machine of machines) it.start(machine)
  for (const machine of machines) await it.untilListening(machine)
}

const reasonsOf = ({ node }: Machine) => node!.admin.health().reasons.map(({ message }) => message)

async function expectRefused(it: BrokerWorld, notice: string): Promise<void> {
  await it.world.run(10_000)
  for (const machine of it.up) {
    expect(machine.node!.admin.health().ready).toBe(false)
    expect(reasonsOf(machine)).toContainEqual(expect.stringContaining(notice))
    const { code } = await it.world.resolve(new ScriptedClient(it, machine).connect('early'))
    expect(code).toBe(REASON.SERVER_UNAVAILABLE)
  }
}

async function expectServed(it: BrokerWorld): Promise<void> {
  await until(it, () => it.up.every(({ node }) => node!.admin.health().ready))
  const device = await connected(it, it.up[0]!, { id: 'device', ...PERSISTENT_SESSION })
  await until(it, () => device.got.length > 0)
  expect(device.got).toEqual(['queued'])
}

test('a single node serves its first client after the upgrade', async () => {
  const it = await older(1)
  await upgrade(it)
  expect((await it.world.resolve(new ScriptedClient(it, it.up[0]!).connect('early'))).code).toBe(0)
  await expectServed(it)
})

test('a hold is not lifted silently, and the latest file is stored only after its release', async () => {
  const it = await older(1)
  await hold(it, true)
  await upgrade(it)
  const node = it.up[0]!.node!
  node.configure({ [TENANT]: { queueMessagesMax: 7 } })
  await expectRefused(it, 'The gates are held: run `flockmq gates release`')
  expect(fileRecord(node.ranges.meta.state, TENANTS_KIND, TENANT)).toBeNull()
  await hold(it, false)
  await expectServed(it)
  expect(fileRecord(node.ranges.meta.state, TENANTS_KIND, TENANT)?.value).toMatchObject({ queueMessagesMax: 7 })
  expect(node.settings.of(TENANT as TenantId).queueMessagesMax).toBe(7)
})

test.each(['starts', 'is decommissioned'])('the nodes wait for a dead member until it %s', async (end) => {
  const it = await older(3)
  const [first, second, dead] = it.machines as [Machine, Machine, Machine]
  await upgrade(it, [first, second])
  await expectRefused(it, 'Not registered since the upgrade: n3.')
  if (end === 'starts') {
    it.start(dead)
    await it.untilListening(dead)
  } else await it.world.resolve(first.node!.admin.rangeAdmin.decommissioner.begin(dead.name, true))
  await expectServed(it)
})

test('a node logs that it is ready again only once it accepts clients', async () => {
  const it = await older(3)
  const [first, , last] = it.machines as [Machine, Machine, Machine]
  await hold(it, true)
  await upgrade(it)
  const log = vi.spyOn(it, 'recordLog')
  const hasLogged = (line: string) => log.mock.calls.some(([, name, , text]) => name === first.name && text === line)
  await until(it, () => first.node!.dataPlane.health().reasons.length === 0)
  for (const machine of it.machines.slice(1)) it.kill(machine)
  await until(it, () => hasLogged('Node is degraded') || hasLogged('Node is not ready'))
  for (const machine of it.machines.slice(1)) it.start(machine)
  await it.untilListening(last)
  await until(it, () => first.node!.dataPlane.health().reasons.length === 0)
  await it.world.run(1_000)
  expect(hasLogged('Node is ready again')).toBe(false)
  await hold(it, false)
  await until(it, () => hasLogged('Node is ready again'))
  expect(first.node!.admin.health().ready).toBe(true)
})

test('a node has no links to an older release in either direction, until that node is upgraded', async () => {
  const it = await older(3)
  const [first, second, old] = it.machines as [Machine, Machine, Machine]
  const log = vi.spyOn(it, 'recordLog')
  await it.stop(old)
  old.version = '0.7.0+1a2b3c4d'
  it.start(old)
  await it.world.run(10_000)
  const linkOf = (from: Machine, to: Machine) => from.node!.broker!.cluster.peers.linkState(to.hostId, 'raft')
  const notice = /^Node n3 runs version 0\.7\.0\+1a2b3c4d, .* before 0\.8\.0\. Stop all nodes/
  for (const machine of [first, second]) {
    expect(linkOf(machine, old)).toBe('refused')
    expect(linkOf(old, machine)).not.toBe('open')
    expect(reasonsOf(machine)).toContainEqual(expect.stringMatching(notice))
    expect(log.mock.calls.filter(([, name, , text]) => name === machine.name && notice.test(text))).toHaveLength(1)
  }
  await expect(it.world.resolve(first.node!.broker!.nodeClient.status(old.hostId))).rejects.toThrow('before 0.8.0')

  it.kill(old)
  old.version = '0.8.0'
  it.start(old)
  await until(it, () => [first, second].every((each) => linkOf(each, old) === 'open' && linkOf(old, each) === 'open'))
  expect(reasonsOf(first)).not.toContainEqual(expect.stringMatching(notice))
})
