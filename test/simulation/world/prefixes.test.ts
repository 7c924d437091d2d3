/** `$delayed/`, `$stream/`, `$presence/` and `$sparkplug/` stay ordinary for the programs that used them before an upgrade. */

import { expect, onTestFinished, test, vi } from 'vitest'
import { ALL_GATES } from '../../../src/cluster/feature-gates.ts'
import type { NodeId, TenantId } from '../../../src/domain/ids.ts'
import { FeatureGateAdmin } from '../../../src/features/ranges/feature-gates.ts'
import { PrefixCheck } from '../../../src/features/tenant/migrations/prefix-check.ts'
import { MetaSettings } from '../../../src/kv/controller/meta-settings.ts'
import { MetaState } from '../../../src/kv/meta/state.ts'
import { REASON } from '../../../src/mqtt/codec/index.ts'
import { recordChecks } from '../../../src/runtime/migrations/gate-checks.ts'
import { fewerInCi } from '../../suite/long.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient, TENANT } from './scripted-client.ts'
import { BrokerWorld } from './world.ts'

const accessOf = ({ node }: Machine) => ({
  meta: node!.ranges.metaRanges,
  local: node!.ranges.meta,
  clock: node!.clock,
})
const gatesOf = (machine: Machine) => new FeatureGateAdmin({ ...accessOf(machine), names: { of: (id) => id } })

function featuresOf({ node }: Machine, tenant: string): boolean[] {
  const { delayedPublish, streamReplay } = node!.settings.of(tenant as TenantId)
  return [delayedPublish, streamReplay]
}

/** A cluster that was founded without these features, and whose nodes all have them now. */
async function upgraded(seed: number, nodes: number, beforeUpgrade: (it: BrokerWorld) => Promise<unknown>) {
  const gates = ALL_GATES.filter((gate) => !['delayed', 'streams', 'presence', 'rules'].includes(gate))
  const it = new BrokerWorld({ seed, nodes, gates })
  // The nodes stand for a release that records no checks.
  const setting = vi
    .spyOn(await import('../../../src/runtime/migrations/gate-checks.ts'), 'recordChecks')
    .mockResolvedValue()
  onTestFinished(() => setting.mockRestore())
  for (const machine of it.machines) it.start(machine)
  await it.untilReady()
  await it.world.run(20_000)
  await beforeUpgrade(it)
  for (const machine of it.machines) await it.stop(machine)
  it.declare(ALL_GATES)
  setting.mockRestore()
  for (const machine of it.machines) it.start(machine)
  for (const machine of it.machines) await it.untilListening(machine)
  await it.world.run(3_000)
  return it
}

const hold = (it: BrokerWorld) => it.world.resolve(gatesOf(it.machines[0]!).hold(true))

test.each(fewerInCi([1, 2]))(
  'the release turns a feature off only for the tenants that use its prefix, seed %i',
  async (seed) => {
    const it = await upgraded(seed, 3, async (it) => {
      const use = async (tenant: string, filter: string) => {
        const client = new ScriptedClient(it, it.machines[1]!)
        await it.world.resolve(client.connect('user', { username: `${tenant}/u`, ...PERSISTENT_SESSION }))
        await it.world.resolve(client.subscribe(filter))
        return client
      }
      ;(await use('offline', '$stream/+/video')).leave('disconnect')
      await use('shared', '$share/g/$delayed/#')
      await use('explicit', '$delayed/#')
      await use(TENANT, '$delayed/orders')
      await it.world.resolve((await use('retained', '#')).publish('$stream/cam1', 'x', { retain: true }))
      await it.world.resolve((await use('near', '$delayed')).publish('$streams/a', 'x', { retain: true }))
      await hold(it)
    })
    const { world, machines } = it
    const [first, second, third] = machines as [Machine, Machine, Machine]
    const log = vi.spyOn(it, 'recordLog')
    for (const machine of machines) {
      machine.node!.settings.configure({ explicit: { delayedPublish: true } })
    }
    const takenOver = vi.fn()
    for (const { node } of machines) {
      node!.ranges.meta.follow(() => node!.settings.of(TENANT as TenantId).delayedPublish && takenOver())
    }

    const released = gatesOf(second).hold(false)
    await world.runUntil(() => machines.every(({ node }) => node!.admin.health().ready))
    const reader = await connected(it, first, { id: 'user', ...PERSISTENT_SESSION })
    const writer = new ScriptedClient(it, third, 4)
    await world.resolve(writer.connect('writer'))
    const sent = Array.from({ length: 100 }, (_, i) => String(i))
    for (const payload of sent) await world.resolve(writer.publish('$delayed/orders', payload))
    await world.resolve(released)
    expect(
      gatesOf(second)
        .list()
        .gates.filter(({ open }) => !open),
    ).toEqual([])
    await world.run(1_000)

    expect(reader.got).toEqual(sent)
    expect(takenOver).not.toHaveBeenCalled()
    const expected = {
      [TENANT]: [false, true],
      offline: [true, false],
      shared: [false, true],
      explicit: [true, true],
      retained: [true, false],
      near: [true, true],
      other: [true, true],
    }
    for (const machine of machines) {
      expect(Object.fromEntries(Object.keys(expected).map((each) => [each, featuresOf(machine, each)]))).toEqual(
        expected,
      )
    }
    const turnedOff = log.mock.calls.filter(([, , , text]) => text.startsWith('Turned a feature off'))
    expect(turnedOff.map(([, , fields]) => (fields as { tenant: string }).tenant).sort()).toEqual([
      TENANT,
      'offline',
      'retained',
      'shared',
    ])
  },
)

test('without a hold, the prefixes stay ordinary until the check is done, which happens only once', async () => {
  const postponed = vi.spyOn(PrefixCheck.prototype, 'start').mockReturnValue()
  onTestFinished(() => postponed.mockRestore())
  const it = await upgraded(1, 1, async () => {})
  const only = it.machines[0]!
  await it.world.run(5_000)
  expect(gatesOf(only).list().gates).toContainEqual({ feature: 'delayed', open: false, opening: true, lacking: [] })
  expect(featuresOf(only, TENANT)).toEqual([false, false])
  const check = postponed.mock.contexts.at(-1) as PrefixCheck
  postponed.mockRestore()
  check.start()
  await it.world.run(2_000)
  const client = await connected(it, only, { id: 'late' })
  await it.world.resolve(client.publish('$stream/cam1', 'x', { retain: true }))
  await it.stop(only)
  it.start(only)
  await it.world.run(5_000)
  expect(featuresOf(only, TENANT)).toEqual([true, true])
})

test('a new cluster has the features at every moment, and a node without metadata takes no client', async () => {
  const it = new BrokerWorld({ seed: 1, nodes: 2 })
  const [founder, joiner] = it.machines as [Machine, Machine]
  it.start(founder)
  await it.world.runUntil(() => founder.node!.broker !== undefined)
  const seen = new Set([featuresOf(founder, TENANT).join()])
  founder.node!.ranges.meta.follow(() => seen.add(featuresOf(founder, TENANT).join()))
  await it.untilReady()
  expect([...seen]).toEqual(['true,true'])

  it.isolate(joiner)
  it.start(joiner)
  await it.untilListening(joiner)
  expect((await it.world.resolve(new ScriptedClient(it, joiner).connect('early'))).code).toBe(REASON.SERVER_UNAVAILABLE)
})

test('a node whose copy of the metadata lags records no check for a gate that may have opened since', async () => {
  const state = new MetaState()
  state.members.set('old' as NodeId, { host: 'old', features: [] } as never)
  const mutate = vi.fn(async () => ({ type: 'done', revision: 0 }))
  const meta = { mutate, query: async () => ({ revision: 7 }) }
  const { world } = new BrokerWorld({ seed: 1, nodes: 1 })
  const settings = new MetaSettings({ meta, local: { state, watch: () => () => {} } } as never, world.clock)
  await world.resolve(recordChecks(settings))
  expect(mutate).not.toHaveBeenCalled()
  state.revision = 7
  await world.resolve(recordChecks(settings))
  expect(mutate).toHaveBeenCalledTimes(5)
})
