import { expect, test } from 'vitest'
import type { Decommissioner } from '../../../src/features/ranges/decommission.ts'
import type { Machine } from './node.ts'
import { FIVE_META_VOTERS, settledCluster, votersFor } from './settled-cluster.ts'
import { led, until, votersOf } from './spread-cluster.ts'
import type { BrokerWorld } from './world.ts'

const departureOf = ({ node }: Machine): Decommissioner => node!.admin.rangeAdmin.decommissioner

/** Returns the resulting state, or the message of the refusal. */
const attempt = (departure: Decommissioner, { name }: Machine, yes: boolean) =>
  departure.begin(name, yes).then(
    ({ state }) => state,
    (error: Error) => error.message,
  )

const metaOf = (it: BrokerWorld) => it.up[0]!.node!.ranges.meta.state
const untilDead = (it: BrokerWorld, down: Machine[]) =>
  until(it, () => it.up.every(({ node }) => down.every(({ hostId }) => node!.gossip.member(hostId)?.state === 'dead')))

test('dead nodes that a range needs are not decommissioned, and restarting one heals it', async () => {
  const it = await settledCluster(1, 5)
  const [first, second] = votersFor(it, 'retain') as [Machine, Machine]
  for (const machine of [first, second]) it.kill(machine)
  await untilDead(it, [first, second])
  const departures = it.up.map(departureOf)
  for (const departure of departures) {
    for (const machine of [first, second]) {
      const refusal = await it.world.resolve(attempt(departure, machine, true))
      expect(refusal).toMatch(/^Cannot decommission n\d: .*range "retain-1" has no leader/)
      expect(refusal).toContain(`Restarting the nodes that are down (${first.name}, ${second.name})`)
    }
  }

  it.start(first)
  await until(it, () => led(it).length === 3 && departures[0]!.info(second.name).plan!.refused.length === 0)
  expect(await it.world.resolve(attempt(departures[0]!, second, true))).toBe('leaving')
  await until(it, () => metaOf(it).gone.has(second.hostId))
  expect(led(it).flatMap(votersOf)).not.toContain(second.hostId)
})

test('a decommission that has begun does not ban a node while a range needs it', async () => {
  const it = await settledCluster(2, 5, FIVE_META_VOTERS)
  const down = votersFor(it, 'retain').slice(0, 2)
  for (const machine of down) it.kill(machine)
  const [departure] = it.up.map(departureOf)
  // Both requests passed the check just before the crashes.
  const begun = down.map(({ hostId: host }) =>
    it.up[0]!.node!.ranges.metaRanges.mutate(new Uint8Array(1), { type: 'leave', host, leaving: true }),
  )
  await it.world.resolve(Promise.all(begun))
  await untilDead(it, down)
  await it.world.run(15_000)
  expect([...metaOf(it).gone.keys()]).toEqual([])
  expect(await it.world.resolve(attempt(departure!, down[0]!, true))).toContain('range "retain-1" has no leader')

  for (const machine of down) it.start(machine)
  await until(it, () => it.up.some(({ node }) => node!.ranges.led('retain').length > 0))
})

test.each(['is down', 'restarts'])(
  'a leaving node that %s while it loses its replicas still finishes',
  async (fault) => {
    const it = await settledCluster(1, 4)
    const ranges = () => it.machines[0]!.node!.ranges.storeReports.ranges()
    const voters = ranges().flatMap(({ descriptor }) => (descriptor.service === 'cluster' ? votersOf(descriptor) : []))
    const leaving = it.machines.findLast(({ hostId }) => !voters.includes(hostId))!
    const host = leaving.hostId
    const other = it.machines.find((machine) => machine !== leaving)!.node!.ranges
    if (fault === 'is down') it.kill(leaving)
    await it.world.resolve(other.metaRanges.mutate(new Uint8Array(1), { type: 'leave', host, leaving: true }))
    await until(it, () =>
      other.storeReports.ranges().every(({ descriptor }) => descriptor.replicas.every(({ store }) => store !== host)),
    )
    if (fault === 'is down') it.start(leaving)
    await until(it, () => leaving.node!.ranges.store.ranges().length === 0)
    if (fault === 'restarts') {
      it.kill(leaving)
      it.start(leaving)
      await it.world.run(0)
    }
    expect(leaving.node!.ranges.meta.state.members.get(host)?.leaving).not.toBe(true)
    await until(it, () => other.meta.state.gone.has(host))
  },
)

test.each(['voter', 'learner'])(
  'a %s of the metadata that was removed while cut off stops when it is back',
  async (role) => {
    const it = await settledCluster(1, 4)
    const descriptor = it.up.flatMap(({ node }) => node!.ranges.led('cluster'))[0]!
    const removed = it.machines.findLast(({ hostId }) => votersOf(descriptor).includes(hostId) === (role === 'voter'))!
    const others = it.machines.filter((machine) => machine !== removed)
    const [departure] = others.map(departureOf)
    it.isolate(removed)
    await it.world.run(20_000)
    expect(await it.world.resolve(attempt(departure!, removed, true))).toBe('leaving')
    await until(it, () => others[0]!.node!.ranges.meta.state.gone.has(removed.hostId))
    expect(it.departed).toEqual([])
    it.heal()
    await until(it, () => removed.node === null)
    expect(it.departed).toEqual([removed.hostId])
  },
)

test('a node does not propose a command that would damage the metadata', async () => {
  const it = await settledCluster(1, 4)
  const changes = [{ section: 'a\0b', name: 'c', value: new Uint8Array(1), expected: null }]
  const written = it.up[0]!.node!.ranges.metaRanges.mutate(new Uint8Array(1), { type: 'set', changes })
  expect(await it.world.resolve(written.catch((error) => error))).toMatchObject({ code: 'INVALID_ARGUMENT' })
})

test('no dead node is decommissioned while a range has no reachable replica', async () => {
  const it = await settledCluster(1, 7)
  const down = votersFor(it, 'retain')
  for (const machine of down) it.kill(machine)
  await untilDead(it, down)
  // The restart erases what this node remembered of the range.
  const asked = it.up[0]!
  it.kill(asked)
  it.start(asked)
  await it.untilListening(asked)
  await until(it, () => asked.node!.gossip.members().filter(({ state }) => state === 'alive').length === 3)
  const refusal = await it.world.resolve(attempt(departureOf(asked), down[0]!, true))
  expect(refusal).toContain('a range of the retain service has no reachable replica')
})

test('of two concurrent decommissions that together need --yes, at most one proceeds', async () => {
  const it = await settledCluster(1, 4)
  const [a, b, c, d] = it.machines as [Machine, Machine, Machine, Machine]
  const results = await it.world.resolve(
    Promise.all([attempt(departureOf(a), c, false), attempt(departureOf(b), d, false)]),
  )
  expect(results.join()).toContain('requires --yes')
  await it.world.run(1_000)
  const leaving = [...metaOf(it).members.values()].filter((member) => member.leaving)
  expect(leaving).toHaveLength(results.filter((result) => result === 'leaving').length)
})
