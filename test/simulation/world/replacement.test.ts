import { expect, test } from 'vitest'
import type { NodeId } from '../../../src/domain/ids.ts'
import type { Machine } from './node.ts'
import { settle } from './settled-cluster.ts'
import { led, until, votersOf } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

/** A settled cluster whose nodes have these names. */
async function cluster(names: readonly string[], started = names.length) {
  const it = new BrokerWorld({ seed: 1, nodes: names.length })
  for (const machine of it.machines) machine.nodeName = names[machine.index]!
  const spare = it.machines.splice(started)
  await settle(it)
  it.machines.push(...spare)
  const meta = () => it.up[0]!.node!.ranges.meta.state
  return {
    it,
    meta,
    reasons: ({ node }: Machine) => node!.admin?.replacement.health().map(({ message }) => message) ?? [],
    isLeaving: (id: NodeId) => meta().members.get(id)?.leaving === true,
    isSettled: (machine: Machine) => meta().members.has(machine.hostId) && machine.files.succession.current === null,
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
  const { it, meta, reasons, isSettled, isLeaving } = await cluster(['a', 'b', 'c', 'c'], 3)
  const [first, , namesake, added] = machinesOf(it)
  it.kill(namesake)
  it.start(added)
  await until(it, () => isLeaving(namesake.hostId))
  if (event === 'the namesake returns') it.start(namesake)
  else await it.world.resolve(first.node!.admin.rangeAdmin.decommissioner.cancel(namesake.hostId))
  await until(it, () => isSettled(added))
  await it.world.run(30_000)
  expect([isLeaving(namesake.hostId), meta().gone.size, reasons(first)]).toEqual([false, 0, []])
})

test('a namesake that was only cut off loses its votes, and stops when it is back', async () => {
  const { it, meta } = await cluster(['a', 'b', 'c', 'c'], 3)
  const [, , namesake, added] = machinesOf(it)
  it.isolate(namesake)
  it.start(added)
  await until(it, () => meta().gone.has(namesake.hostId))
  it.heal()
  await until(it, () => it.departed.length > 0)
  expect(it.departed).toEqual([namesake.hostId])
  expect(led(it).flatMap(votersOf)).not.toContain(namesake.hostId)
})
