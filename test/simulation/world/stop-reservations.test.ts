import { expect, test } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import { silentLogger } from '../../../src/base/logging.ts'
import type { Member } from '../../../src/cluster/member-list.ts'
import { NodeNames } from '../../../src/cluster/node-names.ts'
import { RESERVATION_MS, StopPermission } from '../../../src/features/maintenance/stop-permission.ts'
import { RangeCollector } from '../../../src/features/ranges/range-collector.ts'
import { pageOf } from '../../../src/features/ranges/views.ts'
import { MetaSettings } from '../../../src/kv/controller/meta-settings.ts'
import { reservedNodes } from '../../../src/kv/controller/stop-reservations.ts'
import { seeds } from '../simulator/seeds.ts'
import type { Machine } from './node.ts'
import { FIVE_META_VOTERS, settledCluster, votersFor } from './settled-cluster.ts'
import { led, setRule, until, votersOf } from './spread-cluster.ts'
import type { BrokerWorld } from './world.ts'

/**
 * Builds the node's service, which the simulated node leaves out. It reads the other nodes' replicas directly.
 * @param busy a node that runs, but does not list its replicas in time
 */
function permissionOf(it: BrokerWorld, machine: Machine, busy?: Machine): StopPermission {
  const { ranges, clock } = machine.node!
  const members = () =>
    it.machines.map((other) => ({ name: other.name, id: other.hostId, state: stateOf(other, machine) }) as Member)
  const names = new NodeNames(members)
  const clusterState = () => ranges.balanceController.clusterState(null)
  const collector = new RangeCollector({
    nodes: {
      replicas: async (id, query) => {
        const other = it.up.find(({ hostId }) => hostId === id)
        if (other === undefined || other === busy) throw new BrokerError('UNAVAILABLE', 'no response')
        return pageOf(other.node!.ranges.store.ranges(), query)
      },
    },
    members,
    names,
    ranges: () => ranges.store.ranges(),
    gossiped: () => ranges.storeReports.ranges(),
    clusterState,
    rules: () => ranges.rules(),
    clock,
  })
  return new StopPermission({
    self: machine.hostId,
    incarnation: ranges.meta.state.members.get(machine.hostId)!.incarnation,
    settings: new MetaSettings({ meta: ranges.metaRanges, local: ranges.meta }, clock),
    collector,
    readiness: ranges.readiness,
    draining: () => clusterState().stores.flatMap(({ id, draining }) => (draining ? [id] : [])),
    names,
    clock,
    log: silentLogger,
  })
}

function stateOf({ hostId }: Machine, observer: Machine): Member['state'] {
  if (hostId === observer.hostId) return 'alive'
  return observer.node!.gossip.members().find(({ id }) => id === hostId)?.state ?? 'dead'
}

const request = (it: BrokerWorld, machine: Machine) => it.world.resolve(permissionOf(it, machine).request())
const holdersOn = ({ node }: Machine) => reservedNodes(node!.ranges.meta.state, node!.clock.now())

/** Lets the machines request permission in the same instant, and returns those that get it. */
async function permitted(it: BrokerWorld, machines: Machine[]): Promise<Machine[]> {
  const results = await it.world.resolve(Promise.all(machines.map((machine) => permissionOf(it, machine).request())))
  return machines.filter((_, at) => results[at]!.safe)
}

function rangesLostWithout(it: BrokerWorld, stopped: Machine[]): string[] {
  const ranges = [...led(it), ...it.up.flatMap(({ node }) => node!.ranges.led('cluster'))]
  expect(ranges).toHaveLength(4)
  const isLost = (voters: string[]) =>
    stopped.filter(({ hostId }) => voters.includes(hostId)).length > voters.length / 2
  return ranges.filter((range) => isLost(votersOf(range))).map(({ id }) => id)
}

test.each(seeds(2, 1).flatMap((seed) => [3, 5, 7].map((nodes) => [nodes, seed] as const)))(
  'when all %i nodes request at once, those that may stop cost no quorum, and no other could join them, seed %i',
  async (nodes, seed) => {
    const it = await settledCluster(seed, nodes)
    const stopping = await permitted(it, it.machines)
    expect(stopping.length).toBeGreaterThan(0)
    expect(rangesLostWithout(it, stopping)).toEqual([])
    for (const other of it.machines.filter((machine) => !stopping.includes(machine))) {
      expect(rangesLostWithout(it, [...stopping, other])).not.toEqual([])
    }
  },
)

test('the meta range counts like any other', async () => {
  const it = await settledCluster(1, 5, FIVE_META_VOTERS)
  for (const service of ['dist', 'inbox', 'retain']) await setRule(it, `services.${service}.voters`, '1')
  await until(it, () => led(it).length === 3 && led(it).every((range) => votersOf(range).length === 1))
  await it.world.run(5_000)
  const stopping = await permitted(it, it.machines)
  expect(stopping).toHaveLength(2)
  const other = it.machines.find((machine) => !stopping.includes(machine))!
  expect(await request(it, other)).toMatchObject({ safe: false, ranges: ['cluster-1'] })
})

test('a reservation lasts until it expires, and its holder can renew it', async () => {
  const it = await settledCluster(1, 3)
  const [holder, other] = it.machines as [Machine, Machine]
  expect(await request(it, holder)).toEqual({ node: 'n1', safe: true, ranges: [], reserved: true })
  await it.world.run(RESERVATION_MS / 2)
  expect(await request(it, holder)).toMatchObject({ safe: true, reserved: true })
  await it.world.run(RESERVATION_MS - 2_000)
  expect(other.node!.ranges.readiness.rangesNeedingSelf()).toHaveLength(4)
  expect(await request(it, other)).toMatchObject({ safe: false, reserved: false })
  await it.world.run(3_000)
  expect(await permitted(it, [other])).toEqual([other])
  expect(await permitted(it, [holder])).toEqual([])
})

test('steps of the wall clocks neither end nor prolong a reservation', async () => {
  const it = await settledCluster(2, 3)
  const [holder, ahead, behind] = it.machines as [Machine, Machine, Machine]
  await request(it, holder)
  ahead.process.skewMs += 3_600_000
  behind.process.skewMs -= 3_600_000
  await it.world.run(20_000)
  expect(await permitted(it, [ahead, behind])).toEqual([])
  await it.world.run(RESERVATION_MS)
  expect(await permitted(it, [behind])).toEqual([behind])
})

test("the holder's restart ends its reservation", async () => {
  const it = await settledCluster(1, 3)
  const [holder, other] = it.machines as [Machine, Machine]
  await request(it, holder)
  const reservedMs = it.world.elapsedMs
  await it.stop(holder)
  expect(await permitted(it, [other])).toEqual([])
  it.start(holder)
  await until(it, () => holdersOn(other).length === 0)
  await it.world.run(5_000)
  expect(await permitted(it, [other])).toEqual([other])
  expect(it.world.elapsedMs - reservedMs).toBeLessThan(RESERVATION_MS / 2)
})

test('a holder gets no new vote', async () => {
  const it = await settledCluster(1, 4)
  const holder = it.machines.find((machine) => !votersFor(it, 'dist').includes(machine))!
  const leaving = votersFor(it, 'dist')[0]!
  await request(it, holder)
  const command = { type: 'leave', host: leaving.hostId, leaving: true } as const
  await it.world.resolve(holder.node!.ranges.metaRanges.mutate(new Uint8Array(1), command))
  await it.world.run(RESERVATION_MS / 2)
  expect(votersFor(it, 'dist')).not.toContain(holder)
  await until(it, () => votersFor(it, 'dist').includes(holder), RESERVATION_MS)
})

test('a failed write gives no permission while the meta range has a quorum', async () => {
  const it = await settledCluster(1, 3)
  const [machine] = it.machines as [Machine]
  machine.node!.ranges.metaRanges.mutate = () => Promise.reject(new BrokerError('UNAVAILABLE', 'no leader'))
  expect(await request(it, machine)).toMatchObject({ safe: false, reserved: false, error: 'no leader' })
})

test('without a quorum of the meta range, the check alone decides', async () => {
  const it = await settledCluster(1, 5, FIVE_META_VOTERS)
  const [first, second] = votersFor(it, 'inbox') as [Machine, Machine]
  for (const machine of it.machines) if (machine !== first && machine !== second) it.kill(machine)
  await until(it, () => it.up.every(({ node }) => !node!.ranges.readiness.hasQuorum('cluster')))
  expect(await request(it, first)).toMatchObject({ safe: false, ranges: expect.arrayContaining(['inbox-1']) })
  it.kill(second)
  expect(await request(it, first)).toMatchObject({ safe: false })
  await until(it, () => stateOf(second, first) === 'dead')
  expect(await request(it, first)).toMatchObject({ safe: true, reserved: false })
})

test('while one of three nodes is dead, a late response of either other node gives no permission', async () => {
  const it = await settledCluster(1, 3)
  const [dead, other, self] = it.machines as [Machine, Machine, Machine]
  it.kill(dead)
  await until(it, () => stateOf(dead, self) === 'dead')
  for (const busy of [other, self]) {
    const result = await it.world.resolve(permissionOf(it, self, busy).request())
    expect(result).toMatchObject({ safe: false, ranges: expect.arrayContaining(['inbox-1']) })
  }
})
