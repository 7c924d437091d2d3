import { afterEach, expect, test, vi } from 'vitest'
import { civilNow } from '../../../src/base/time/civil-time.ts'
import { NodeLeader } from '../../../src/kv/lease/index.ts'
import { RaftNode } from '../../../src/kv/raft/index.ts'
import { StreamRepairer } from '../../../src/stream/catalog/repairer.ts'
import { StreamStoreClient } from '../../../src/stream/store-client.ts'
import { slowedBy } from './budget.ts'
import { ScaleCounts } from './scale-counts.ts'
import { connected, PERSISTENT_SESSION, TENANT } from './scripted-client.ts'
import { settle, votersFor } from './settled-cluster.ts'
import { led, setRule, until } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

const SECONDS = 10

afterEach(() => void vi.restoreAllMocks())

function start(nodes: number): Promise<BrokerWorld> {
  return settle(new BrokerWorld({ seed: 1, nodes, costs: slowedBy(0) }))
}

function untilQuiesced(it: BrokerWorld): Promise<void> {
  return until(it, () => it.up.every(({ node }) => node!.ranges.store.ranges().every(({ quiescent }) => quiescent)))
}

/** Counts the work of a cluster that is left alone. The frames are per node and second. */
async function idleWork(it: BrokerWorld) {
  // A node with clients stores a heartbeat for their connected time every 30 s. The count begins after one.
  await it.world.run(31_000 - (civilNow(it.up[0]!.node!.clock) % 30_000))
  await untilQuiesced(it)
  await it.world.run(2_000)
  const steps = vi.spyOn(RaftNode.prototype, 'step')
  const visits = [vi.spyOn(NodeLeader.prototype, 'handleRequest'), vi.spyOn(NodeLeader.prototype, 'toFence')]
  const work = new ScaleCounts(it).begin()
  await it.world.run(SECONDS * 1_000)
  const { frames, syncs } = work()
  const raftInputs = steps.mock.calls.length
  const leaseVisits = visits.reduce((sum, { mock }) => sum + mock.calls.length, 0)
  vi.restoreAllMocks()
  return { raftInputs, leaseVisits, syncs, frames: frames / it.up.length / SECONDS }
}

test('idle ranges take no Raft input or lease request, and 30 send no more frames than one on each node', async () => {
  const it = await start(3)
  const client = await connected(it, it.machines[0]!, { id: 'c20', filters: ['a'], ...PERSISTENT_SESSION })
  const splitInto = async (ranges: number) => {
    const keys = Array.from({ length: ranges - 1 }, (_, i) => Buffer.from(`${TENANT}\0c${10 + i}`).toString('hex'))
    await setRule(it, 'services.inbox.preSplit', keys.join())
    await until(
      it,
      () => led(it).length === ranges + 2 && it.up.every(({ node }) => node!.ranges.led('inbox').length > 0),
    )
    await it.world.run(10_000)
  }
  await splitInto(3)
  const few = await idleWork(it)
  await splitInto(30)
  const many = await idleWork(it)
  expect([few, many]).toMatchObject([
    { raftInputs: 0, leaseVisits: 0, syncs: 0 },
    { raftInputs: 0, leaseVisits: 0, syncs: 0 },
  ])
  expect(many.frames).toBeLessThan(few.frames * 1.1)

  await it.world.resolve(client.publish('a', 'still served', { qos: 1 }))
  await it.world.run(100)
  expect(client.got).toEqual(['still served'])
})

test('six idle nodes send few frames, and a restarted learner finds the leader of a quiesced range', async () => {
  const it = await start(6)
  const { raftInputs, frames } = await idleWork(it)
  expect(raftInputs).toBe(0)
  expect(frames).toBeLessThan(25)

  const voters = votersFor(it, 'dist')
  const learner = it.machines.find((machine) => !voters.includes(machine))!
  it.kill(learner)
  it.start(learner)
  await it.untilReady()
  const publisher = await connected(it, learner, { id: 'p' })
  const { code, tookMs } = await it.world.resolve(publisher.publish('a', 'x', { qos: 1 }))
  expect(code).toBeLessThan(0x80)
  expect(tookMs).toBeLessThan(1_000)
})

test.each([
  ['kill', 2_000],
  ['isolate', 5_000],
] as const)('the quiesced ranges of a node are led again after "%s" within %i ms', async (fail, withinMs) => {
  const it = await start(3)
  await untilQuiesced(it)
  const failed = it.machines.find(({ node }) => node!.ranges.led('inbox').length > 0)!
  it[fail](failed)
  const others = it.machines.filter((machine) => machine !== failed)
  const leaders = () => others.flatMap(({ node }) => node!.ranges.store.ranges().filter(({ leads }) => leads))
  await it.world.run(withinMs - 500)
  expect(leaders()).toHaveLength(4)
  expect(failed.node?.ranges.led('inbox') ?? []).toEqual([])
})

test('no periodic work visits the partitions of empty streams', async () => {
  const it = new BrokerWorld({ seed: 1, nodes: 1 })
  const machine = it.machines[0]!
  it.start(machine)
  await it.untilReady()
  await until(it, () => machine.node!.ranges.meta.state.isFormed)
  const { catalog } = machine.node!.dataPlane.parts.streams
  const definition = { tenant: TENANT, name: 's', filters: ['s/#'], partitions: 64 }
  await it.world.resolve(catalog.create({ ...definition, retentionMs: 60_000, retentionBytes: 2 ** 30 }))
  await it.world.run(2_000)
  const visits = [
    vi.spyOn(StreamStoreClient.prototype, 'usage'),
    vi.spyOn(StreamRepairer.prototype, 'isOutdated'),
    vi.spyOn(machine.node!.ranges, 'led'),
  ]
  await it.world.run(SECONDS * 1_000)
  expect(visits.map(({ mock }) => mock.calls.filter(([service]) => service !== 'inbox').length)).toEqual([0, 0, 0])
})
