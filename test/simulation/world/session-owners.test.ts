/** A cluster from before 0.4.0 keeps its sessions with their client ids, and a later one with their users. */

import { expect, onTestFinished, test, vi } from 'vitest'
import { NoAuth } from '../../../src/auth/none.ts'
import { ALL_GATES } from '../../../src/cluster/feature-gates.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { gatesOfRelease } from '../../support/released-gates.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient, TENANT } from './scripted-client.ts'
import { STORING_MS } from './setup.ts'
import { BrokerWorld } from './world.ts'

async function started(release: Parameters<typeof gatesOfRelease>[0], nodes: number): Promise<BrokerWorld> {
  // The released versions record nothing about the gate.
  const record = vi
    .spyOn(await import('../../../src/runtime/migrations/gate-checks.ts'), 'recordChecks')
    .mockResolvedValue()
  onTestFinished(() => record.mockRestore())
  const it = new BrokerWorld({ seed: 1, nodes, gates: gatesOfRelease(release) })
  it.auth = { name: 'test', generation: 0, authenticate: (request) => new NoAuth().authenticate(request) }
  for (const machine of it.machines) it.start(machine)
  await it.untilReady()
  await it.world.run(5_000)
  record.mockRestore()
  return it
}

async function restartAll(it: BrokerWorld): Promise<void> {
  for (const machine of it.machines) await it.stop(machine)
  for (const machine of it.machines) it.start(machine)
  await it.untilReady()
  await it.world.run(3_000)
}

/** Queues a message for a device, upgrades the cluster, and connects the device with another user name. */
async function renamedAfterUpgrade(it: BrokerWorld) {
  const [machine] = it.machines
  const login = (user: string) => ({ username: `${TENANT}/${user}`, ...PERSISTENT_SESSION })
  ;(await connected(it, machine!, { id: 'device', filters: ['t'], ...login('token-1') })).leave('disconnect')
  await it.world.resolve((await connected(it, machine!, { id: 'publisher' })).publish('t', 'queued'))
  it.declare(ALL_GATES)
  await restartAll(it)
  expect(machine!.node!.ranges.meta.state.isFormed).toBe(true)
  const device = new ScriptedClient(it, machine!)
  const { code, present } = await it.world.resolve(device.connect('device', login('token-2')))
  await it.world.run(1_000)
  return { code, present, got: device.got }
}

test.each([1, 2])('%i nodes of 0.3.0: a device whose user name changes keeps its session', async (nodes) => {
  const it = await started('0.3.0', nodes)
  expect(await renamedAfterUpgrade(it)).toEqual({ code: 0, present: true, got: ['queued'] })
  await restartAll(it)
  const ownersOn = ({ node }: Machine) =>
    [TENANT, 'default'].map((each) => node!.settings.of(each as TenantId).sessionOwner)
  for (const machine of it.machines) expect(ownersOn(machine)).toEqual(['client-id', 'client-id'])
  for (const { node } of it.machines) node!.configure({ default: { sessionOwner: 'user' } })
  await it.world.run(STORING_MS)
  for (const machine of it.machines) expect(ownersOn(machine)).toEqual(['user', 'user'])
})

test('a cluster that began on 0.4.0 still refuses the other user', async () => {
  expect(await renamedAfterUpgrade(await started('0.4.0', 1))).toEqual({ code: 0x87, present: false, got: [] })
})
