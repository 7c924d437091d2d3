import { expect, test } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import { NodeNames } from '../../../src/cluster/node-names.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { BalancerAdmin } from '../../../src/features/ranges/balancer-admin.ts'
import { SettingsAdmin } from '../../../src/features/tenant/settings-admin.ts'
import { MetaSettings } from '../../../src/kv/controller/meta-settings.ts'
import { encodePacket } from '../../../src/mqtt/codec/index.ts'
import { connectOf, willOf } from '../../modules/mqtt/session/values.ts'
import type { Node } from './node.ts'
import { BrokerWorld } from './world.ts'

const acme = 'acme' as TenantId
const other = 'other' as TenantId

test('a setting changed on one node takes effect on all others within a second', async () => {
  const it = new BrokerWorld({ seed: 7, nodes: 3 })
  const { world } = it
  it.start(it.machines[0]!)
  await it.untilReady()
  for (const machine of it.machines.slice(1)) it.start(machine)
  const nodes = () => it.machines.map(({ node }) => node!)
  await world.runUntil(() => nodes().every(({ ready, ranges }) => ready && ranges.meta.state.cluster !== null))
  const deskOf = ({ ranges, settings, clock }: Node) =>
    new SettingsAdmin({
      meta: ranges.metaRanges,
      state: () => ranges.meta.state,
      gates: new MetaSettings({ meta: ranges.metaRanges, local: ranges.meta }, clock),
      settings,
      limits: { packetBytesMax: 2 ** 20 },
      log: silentLogger,
    })
  const [first, second, third] = nodes()
  const inForce = () =>
    nodes().map(({ settings }) => [settings.of(acme), settings.of(other)].map((each) => each.maximumQos))
  const by = 'test'

  await world.resolve(deskOf(second!).change(acme, { settings: { maximumQos: 1 }, version: null, by }))
  await world.run(1_000)
  expect(inForce()).toEqual(Array(3).fill([1, 2]))
  await world.resolve(deskOf(third!).change(null, { settings: { maximumQos: 0 }, version: null, by }))
  await world.run(1_000)
  expect(inForce()).toEqual(Array(3).fill([1, 0]))
  await world.resolve(deskOf(first!).change(acme, { settings: { maximumQos: null }, version: null, by }))
  await world.run(1_000)
  expect(inForce()).toEqual(Array(3).fill([0, 0]))

  // The responding node does not lag, even if it is a follower.
  for (const [i, node] of nodes().entries()) {
    const { connections } = node.quotas.of(acme).totals
    const raised = deskOf(node).change(acme, { settings: { connectionsMax: i + 1 }, version: null, by })
    expect(await world.resolve(raised.then(() => connections.limit))).toBe(i + 1)
  }
})

test('an inbox range is split once, near the key that a rule names', async () => {
  const it = new BrokerWorld({ seed: 7, nodes: 1 })
  it.start(it.machines[0]!)
  await it.untilReady()
  const { ranges } = it.machines[0]!.node!
  const steering = new BalancerAdmin({
    meta: ranges.metaRanges,
    replication: () => ranges.replication,
    now: () => 0,
    state: () => ranges.meta.state,

    rules: () => ranges.rules(),
    clusterState: () => ranges.balanceController.clusterState(null),
    names: new NodeNames(() => []),
  })
  const cuts: string[] = []
  it.onLogLine = (line) => void (line.includes('as the balancer policy preSplit requires') && cuts.push(line))
  await it.world.resolve(steering.set('services.inbox.preSplit', Buffer.from('acme\0m').toString('hex')))
  await it.world.run(60_000)
  const starts = ranges.store.ranges().flatMap(({ descriptor: { service, start } }) => {
    return service === 'inbox' ? [Buffer.from(start ?? []).toString()] : []
  })
  expect(starts).toEqual(['', 'acme\0m\0'])
  expect(cuts).toHaveLength(1)
})

test('a will that a quota rejects is reported once and not retried', async () => {
  const it = new BrokerWorld({ seed: 7, nodes: 1 })
  const [machine] = it.machines
  it.start(machine!)
  await it.untilReady()
  machine!.node!.settings.set(acme, { retainTopicsMax: 0 })
  const told: string[] = []
  it.onEvent = (_node, { type, detail }) => {
    if (type.startsWith('will.')) told.push(`${type} ${detail.reason}`)
  }
  let connected = false
  const leaving = () => () => {
    connected = true
  }
  const line = it.dial(machine!, { leaving, closed: () => {} })!
  const connect = connectOf({ username: 'acme/device', will: willOf({ retain: true }) })
  line.send(encodePacket(connect, 5))
  await it.world.runUntil(() => connected)
  line.cut()
  await it.world.run(70_000)
  expect(told).toEqual(['will.failed quota'])
})
