import { expect, test } from 'vitest'
import { seeds } from '../simulator/seeds.ts'
import { moveVoter } from './move-voter.ts'
import type { Machine } from './node.ts'
import { settle, settledCluster, votersFor } from './settled-cluster.ts'
import { until } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

const healthOf = ({ node }: Machine) => node!.dataPlane.health()
const textOf = (machine: Machine) =>
  healthOf(machine)
    .reasons.map(({ message }) => message)
    .join('\n')
const toleranceOf = ({ node }: Machine) => node!.ranges.readiness.tolerance()
const namesOf = (machines: Machine[]) => machines.map(({ name }) => name).join(', ')

function stateOf(machine: Machine): string {
  const { ready, degraded } = healthOf(machine)
  return degraded ? 'degraded' : ready ? 'ready' : 'not ready'
}

/** Runs for `ms`, and fails if one of `machines` fails its probe at any time. */
async function expectToStayReady(it: BrokerWorld, machines: Machine[], ms: number): Promise<void> {
  for (let elapsedMs = 0; elapsedMs < ms; elapsedMs += 200) {
    await it.world.run(200)
    expect(machines.filter((machine) => !healthOf(machine).ready).map(textOf)).toEqual([])
  }
}

const untilHealthy = (it: BrokerWorld) => until(it, () => it.up.every((machine) => stateOf(machine) === 'ready'))

/** Breaks RPC between the machine and all others, and leaves gossip alone. */
function blockRpc(it: BrokerWorld, machine: Machine): void {
  const others = it.machines.filter((other) => other !== machine).map(({ rpcAddress }) => rpcAddress)
  it.wires.partition([machine.rpcAddress], others)
}

/** Returns two machines that have the quorum of the service's range, and of no other. */
async function separateQuorum(it: BrokerWorld, service: 'inbox' | 'retain'): Promise<Machine[]> {
  const outsider = await moveVoter(it, service)
  const partner = votersFor(it, service).find((machine) => machine !== outsider)
  return it.machines.filter((machine) => machine === outsider || machine === partner)
}

test.each(seeds(2))('two of five nodes down: the survivors are degraded and name the range, seed %i', async (seed) => {
  const it = await settledCluster(seed, 5)
  expect(toleranceOf(it.machines[0]!)).toEqual({
    nodeFailures: 1,
    limitedBy: ['cluster-1', 'dist-1', 'inbox-1', 'retain-1'],
    rangesWithoutQuorum: 0,
  })
  const down = await separateQuorum(it, 'retain')
  for (const machine of down) it[seed % 2 === 0 ? 'kill' : 'crash'](machine)
  await expectToStayReady(it, it.up, 20_000)
  const reason = `Range retain-1 has no quorum: 1 of 3 voters reachable (down: ${namesOf(down)})`
  for (const machine of it.up) {
    expect(stateOf(machine)).toBe('degraded')
    expect(textOf(machine)).toContain(reason)
    expect(toleranceOf(machine)).toMatchObject({ nodeFailures: 0, limitedBy: expect.arrayContaining(['retain-1']) })
  }

  // A node that restarts has never heard from the range's leader, and holds no replica of it.
  const bystander = it.up.find(({ node }) =>
    node!.ranges.store.ranges().every((range) => range.descriptor.id !== 'retain-1'),
  )!
  it.kill(bystander)
  it.start(bystander)
  await until(it, () => stateOf(bystander) === 'degraded' && textOf(bystander).includes(reason))

  for (const machine of down) it.start(machine)
  await untilHealthy(it)
  await until(it, () => toleranceOf(bystander).nodeFailures === 1)
})

test('a side without routes and sessions is not ready, even if it holds the quorum of another range', async () => {
  const it = await settledCluster(3, 5)
  const minority = await separateQuorum(it, 'retain')
  const majority = it.machines.filter((machine) => !minority.includes(machine))
  it.split(minority)
  await expectToStayReady(it, majority, 20_000)
  expect(minority.map(stateOf)).toEqual(['not ready', 'not ready'])
  expect(textOf(minority[0]!)).toContain(
    `This node is cut off from the quorums that clients need: it cannot reach ${namesOf(majority)}`,
  )
  it.heal()
  await untilHealthy(it)
})

test('if one side has the routes and the other the sessions, both stay in the balancer', { tags: 'long' }, async () => {
  const it = await settledCluster(3, 5)
  it.split(await separateQuorum(it, 'inbox'))
  await it.world.run(15_000)
  await expectToStayReady(it, it.machines, 10_000)
  expect(new Set(it.machines.map(stateOf))).toEqual(new Set(['degraded']))
})

test('one of three nodes down: the others are ready and tolerate no further failure', async () => {
  const it = await settledCluster(1, 3)
  expect(it.machines[0]!.node!.ranges.readiness.rangesNeedingSelf()).toEqual([])
  it.kill(it.machines[2]!)
  await expectToStayReady(it, it.up, 12_000)
  expect(it.up.map(stateOf)).toEqual(['ready', 'ready'])
  expect(toleranceOf(it.machines[0]!)).toMatchObject({ nodeFailures: 0, rangesWithoutQuorum: 0 })
  expect(it.machines[0]!.node!.ranges.readiness.rangesNeedingSelf()).toEqual([
    'cluster-1',
    'dist-1',
    'inbox-1',
    'retain-1',
  ])
})

test.each([0, 1, 2])('a node whose RPC links all fail is not ready, also after a restart, node %i', async (index) => {
  const it = await settledCluster(1, 3)
  const blocked = it.machines[index]!
  const others = it.machines.filter((machine) => machine !== blocked)
  blockRpc(it, blocked)
  await expectToStayReady(it, others, 8_000)
  expect(stateOf(blocked)).toBe('not ready')
  expect(textOf(blocked)).toContain(
    `Other nodes can reach more of the data, so clients should connect to them: ${namesOf(others)}`,
  )
  expect(textOf(blocked)).toContain(`RPC links with ${namesOf(others)} are down`)
  expect(toleranceOf(others[0]!).nodeFailures).toBe(0)

  it.kill(blocked)
  it.start(blocked)
  for (let i = 0; i < 80; i++) {
    await it.world.run(100)
    expect(stateOf(blocked)).toBe('not ready')
  }
  it.wires.heal()
  await untilHealthy(it)
})

test('when the RPC links of all nodes fail, none is better and all stay in the balancer', async () => {
  const it = await settledCluster(2, 3)
  for (const machine of it.machines) blockRpc(it, machine)
  await expectToStayReady(it, it.machines, 15_000)
  expect(it.machines.map(stateOf)).toEqual(['degraded', 'degraded', 'degraded'])
  expect(textOf(it.machines[0]!)).toContain(
    'Range inbox-1 has no quorum: 1 of 3 voters reachable (no RPC link: n2, n3)',
  )
})

test('a full disk takes a node out of the balancer only while another node can write', async () => {
  const it = new BrokerWorld({ seed: 1, nodes: 3 })
  const full = new Set<Machine>()
  for (const machine of it.machines) {
    const disk = machine.process.disk(machine.disk)
    const stats = disk.stats.bind(disk)
    const pressure = { oldestWriteMs: 0, stalled: false, level0Files: 0 }
    disk.stats = () => ({ ...stats(), pressure, freeBytes: full.has(machine) ? 2 ** 20 : 2 ** 40 })
  }
  await settle(it)
  const [first, ...others] = it.machines as [Machine, Machine, Machine]

  for (const machine of it.machines) {
    full.add(machine)
    await expectToStayReady(it, it.machines, 400)
  }
  await expectToStayReady(it, it.machines, 10_000)
  expect(it.machines.map(stateOf)).toEqual(['degraded', 'degraded', 'degraded'])
  expect(textOf(first)).toContain('the disk is nearly full')

  for (const machine of others) full.delete(machine)
  await until(it, () => it.machines.map(stateOf).join() === 'not ready,ready,ready')
  full.clear()
  await untilHealthy(it)
})
