/** A leader knows which entries a replica has received, but not which of them it has applied. */
import { expect, test } from 'vitest'
import { slowedBy } from './budget.ts'
import type { Machine } from './node.ts'
import { connected } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { setRule } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

const RANGE = 'retain-1'
/** With this slowdown, a replica takes about 55 ms to apply an entry. */
const SLOWDOWN = 1_000

const replicaOn = ({ node }: Machine) => node!.ranges.store.ranges().find(({ descriptor }) => descriptor.id === RANGE)
const backlogOn = (machine: Machine) => replicaOn(machine)!.commit - replicaOn(machine)!.index

/** Returns a cluster in which `target` has just received the `entries` that it missed while it was down. */
async function withBacklog(nodes: 2 | 3, entries: number) {
  const it = new BrokerWorld({ seed: 1, nodes, costs: slowedBy(0) })
  const { world, machines } = it
  if (nodes === 3) await settle(it)
  else {
    for (const machine of machines) it.start(machine)
    await it.untilReady()
    await world.runUntil(() => machines.every((machine) => replicaOn(machine) !== undefined), 60_000)
  }
  await setRule(it, 'enabled.range-spread', 'false')
  const leader = machines.find((machine) => replicaOn(machine)!.leads)!
  const target = machines.find((machine) => machine !== leader)!
  const publisher = await connected(it, leader, { id: 'publisher' })
  const publish = () => world.resolve(publisher.publish('state', 'x', { retain: true }))
  it.kill(target)
  for (let i = 0; i < entries; i++) await publish()
  target.budget!.costs.slowdown = SLOWDOWN
  it.start(target)
  await world.runUntil(() => replicaOn(leader)!.lag[target.hostId] === 0, 60_000)
  expect(backlogOn(target)).toBeGreaterThan(entries * 0.7)
  return { it, leader, target, publish, admin: leader.node!.admin.rangeAdmin.rangeAdmin }
}

/** Moves the range's only vote to a replica with a backlog, and returns when the range has no leader. */
async function moveOnlyVote(entries: number) {
  const scene = await withBacklog(2, entries)
  const { it, leader, target, admin } = scene
  await it.world.resolve(admin.actLocally(RANGE, { type: 'move', from: leader.hostId, to: target.hostId }))
  await it.world.runUntil(() => it.machines.every((machine) => replicaOn(machine)?.leads !== true), 10_000)
  return scene
}

test('after the only vote has moved, a publish waits until the new voter has applied its backlog', async () => {
  const { target, publish } = await moveOnlyVote(120)
  const { code, tookMs } = await publish()
  expect(code).toBeLessThan(0x80)
  expect(tookMs).toBeGreaterThan(4_000)
  expect(tookMs).toBeLessThan(8_000)
  expect(replicaOn(target)!.leads).toBe(true)
})

test('if that takes over 30 s, the publish fails, and the range recovers by itself', { tags: 'long' }, async () => {
  const { publish } = await moveOnlyVote(750)
  const { code, tookMs } = await publish()
  expect(code).toBeGreaterThanOrEqual(0x80)
  expect(Math.round(tookMs / 1_000)).toBe(30)
  expect((await publish()).code).toBeLessThan(0x80)
})

test('with three voters, a transfer to such a replica fails after 2 s, and the leader continues', async () => {
  const { it, leader, target, publish } = await withBacklog(3, 120)
  const transfer = leader.node!.ranges.store.transfer(RANGE, target.hostId).catch(({ message }: Error) => message)
  const { code, tookMs } = await publish()
  expect(code).toBeLessThan(0x80)
  expect(tookMs).toBeLessThan(3_000)
  expect(await it.world.resolve(transfer)).toContain('it did not take over in time')
  expect(replicaOn(leader)!.leads).toBe(true)
})
