import { expect, test } from 'vitest'
import { ProfileWriter, storedProfile } from '../../src/admin/members/profiles.ts'
import { Replacement, type Succession, type SuccessionStore } from '../../src/admin/members/replacement.ts'
import { NodeNames } from '../../src/admin/node-names.ts'
import { Decommissioner } from '../../src/admin/ranges/decommission.ts'
import { silentLogger as log } from '../../src/base/logging.ts'
import { MemberDirectory } from '../../src/cluster/member-list.ts'
import type { NodeId } from '../../src/model/ids.ts'
import type { Machine, Node } from './node.ts'
import { settle } from './settled-cluster.ts'
import { led, until, votersOf } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

/** A settled cluster whose nodes also run the admin services that the simulated node leaves out. */
async function cluster(names: readonly string[], started = names.length) {
  const it = new BrokerWorld({ seed: 1, nodes: names.length })
  const stores = new Map<NodeId, SuccessionStore>()
  const services = new Map<Machine, { replacement: Replacement; decommissioner: Decommissioner }>()
  const departed: NodeId[] = []
  const nameOf = (id: string) => names[Number(/^n(\d+)/.exec(id)![1]) - 1]!
  const onStart = it.onStart
  it.onStart = (node: Node) => {
    onStart(node)
    const { machine, ranges, gossip } = node
    const { hostId: self } = machine
    const clock = machine.process.clock()
    const state = () => ranges.meta.state
    const directory = new MemberDirectory(gossip, clock, 'sim')
    directory.registry = {
      ids: () => state().members.keys() as Iterable<NodeId>,
      profileOf: (id) => storedProfile(state(), id),
      isRemoved: (id) => state().gone.has(id),
    }
    const members = () => directory.list().members.map((member) => ({ ...member, name: nameOf(member.id) }))
    const profile = () => members().find((member) => member.self)!
    new ProfileWriter({ self, profile, meta: ranges.metaRanges, local: ranges.meta, clock, log })
    const decommissioner = new Decommissioner({
      meta: ranges.metaRanges,
      state,
      hasMetaReplica: () => ranges.meta.records.loaded,
      self,
      names: new NodeNames(members),
      clusterState: () => ranges.balanceController.clusterState(null),
      rules: () => ranges.rules(),
      held: () => ranges.store.ranges().length,
      leadsMeta: () => ranges.led('cluster').length > 0,
      isRegistered: () => ranges.registered,
      depart: () => departed.push(self),
      clock,
      log,
    })
    const store = stores.get(self) ?? memoryStore()
    stores.set(self, store)
    const replacement = new Replacement({
      store,
      members,
      state,
      isCurrent: () => ranges.registered && state().members.has(self),
      responds: async (id) => it.up.some((other) => other.hostId === id && !it.isCut(machine, other)),
      decommissioner,
      keys: node.overlay.keys,
      clock,
      log,
    })
    gossip.on(({ type }) => {
      if (type !== 'adopted') return
      store.save({ twins: [], requested: null })
      replacement.start()
    })
    decommissioner.start()
    replacement.start()
    services.set(machine, { replacement, decommissioner })
  }
  const spare = it.machines.splice(started)
  await settle(it)
  it.machines.push(...spare)
  const meta = () => it.up[0]!.node!.ranges.meta.state
  return {
    it,
    meta,
    departed,
    services,
    reasons: (machine: Machine) =>
      services
        .get(machine)!
        .replacement.health()
        .map(({ message }) => message),
    isLeaving: (id: NodeId) => meta().members.get(id)?.leaving === true,
    isSettled: (machine: Machine) => meta().members.has(machine.hostId) && stores.get(machine.hostId)!.current === null,
    /** Restarts a node on an empty disk, and returns its former id. */
    empty: (machine: Machine) => {
      const old = machine.hostId
      it.kill(machine)
      machine.wipe()
      it.start(machine)
      return old
    },
  }
}

function memoryStore(): SuccessionStore {
  const store = {
    current: null as Succession | null,
    save: (succession: Succession | null) => {
      store.current = succession
    },
  }
  return store
}

const machinesOf = (it: BrokerWorld) => it.machines as [Machine, Machine, Machine, Machine]

test.each([
  ['its name', ['a', 'b', 'c']],
  ['its address, if all nodes have one name', ['host', 'host', 'host']],
])('an emptied node replaces the dead node with %s', async (_, names) => {
  const { it, meta, reasons, empty, isSettled } = await cluster(names)
  const [first, second, emptied] = machinesOf(it)
  const old = empty(emptied)
  await until(it, () => it.up.every((machine) => reasons(machine).length === 1))
  expect(reasons(first)[0]).toContain(`has not replaced its former identity ${old} yet`)
  await until(it, () => isSettled(emptied) && it.up.every((machine) => reasons(machine).length === 0))
  expect([...meta().gone.keys()]).toEqual([old])
  for (const range of led(it)) expect(votersOf(range).sort()).toEqual([first.hostId, second.hostId, emptied.hostId])
})

test('the namesake is found although gossip has forgotten it', async () => {
  const { it, meta, empty } = await cluster(['a', 'b', 'c'])
  const [first, second, emptied] = machinesOf(it)
  for (const machine of it.machines) it.kill(machine)
  for (const machine of [first, second]) it.start(machine)
  const old = empty(emptied)
  await until(it, () => meta().gone.has(old))
  expect(first.node!.gossip.member(old)).toBeNull()
})

test('without a quorum nothing is removed, and the replacement follows once there is one', async () => {
  const { it, meta, reasons, empty, isLeaving } = await cluster(['a', 'b', 'c'])
  const [first, second, emptied] = machinesOf(it)
  it.kill(second)
  const old = empty(emptied)
  await it.world.run(60_000)
  expect([isLeaving(old), meta().gone.size, reasons(first).length]).toEqual([false, 0, 1])
  it.kill(emptied)
  for (const machine of [second, emptied]) it.start(machine)
  await until(it, () => meta().gone.has(old))
})

test.each([
  ['has run beside it', ['a', 'b', 'host', 'host'], 'after'],
  ['is one of several with that name', ['host', 'host', 'host', 'host'], 'before'],
])('a new node keeps a dead namesake that %s', async (_, names, dies) => {
  const { it, meta, reasons, isSettled, isLeaving } = await cluster(names, 3)
  const [first, , namesake, added] = machinesOf(it)
  if (dies === 'before') it.kill(namesake)
  it.start(added)
  await until(it, () => isSettled(added))
  it.kill(namesake)
  it.kill(added)
  it.start(added)
  await it.world.run(60_000)
  expect([isLeaving(namesake.hostId), meta().gone.size, reasons(first)]).toEqual([false, 0, []])
})

test.each(['the namesake returns', 'an operator cancels it'])('a replacement ends if %s', async (event) => {
  const { it, meta, reasons, services, isSettled, isLeaving } = await cluster(['a', 'b', 'c', 'c'], 3)
  const [first, , namesake, added] = machinesOf(it)
  it.kill(namesake)
  it.start(added)
  await until(it, () => isLeaving(namesake.hostId))
  if (event === 'the namesake returns') it.start(namesake)
  else await it.world.resolve(services.get(first)!.decommissioner.cancel(namesake.hostId))
  await until(it, () => isSettled(added))
  await it.world.run(30_000)
  expect([isLeaving(namesake.hostId), meta().gone.size, reasons(first)]).toEqual([false, 0, []])
})

test('a namesake that was only cut off loses its votes, and stops when it is back', async () => {
  const { it, meta, departed } = await cluster(['a', 'b', 'c', 'c'], 3)
  const [, , namesake, added] = machinesOf(it)
  it.isolate(namesake)
  it.start(added)
  await until(it, () => meta().gone.has(namesake.hostId))
  it.heal()
  await until(it, () => departed.length > 0)
  expect(departed).toEqual([namesake.hostId])
  expect(led(it).flatMap(votersOf)).not.toContain(namesake.hostId)
})
