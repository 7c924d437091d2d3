import { expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import type { Member } from '../../../../src/cluster/member-list.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import { NodeClient } from '../../../../src/features/cluster/node-service/client.ts'
import type { NodeServer } from '../../../../src/features/cluster/node-service/server.ts'
import { formatRebalance } from '../../../../src/features/maintenance/cli/rebalance.ts'
import { Rebalance } from '../../../../src/features/maintenance/rebalance.ts'
import type { Redirector, RedirectRequest } from '../../../../src/mqtt/index.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { InProcessServices } from '../../rpc/service-rig.ts'
import { serveNode } from '../cluster/node-service-rig.ts'

interface Node {
  rebalance: Rebalance
  connections: number
  ready: boolean
  /** The orders that the node received. */
  orders: (RedirectRequest | 'stop')[]
  server: NodeServer
}

/** Nodes that call each other through the Node service. Their connections are only counts. */
function flock(
  counts: number[],
  options: { automatic?: boolean; states?: Member['state'][]; clientless?: number[] } = {},
) {
  const world = new World({ seed: 1 })
  const nodes = new Map<string, Node>()
  const states = options.states ?? []
  const serves = (i: number) => options.clientless?.includes(i) !== true
  const services = new InProcessServices(() =>
    counts.map((_, j) => memberOf(`n${j}`, states[j] ?? 'alive', false, serves(j))),
  )
  counts.forEach((connections, i) => {
    const own = `n${i}`
    const members = () => counts.map((_, j) => memberOf(`n${j}`, states[j] ?? 'alive', i === j, serves(j)))
    const hub = services.hub(own)
    const orders: Node['orders'] = []
    const node: Node = {
      server: null!,
      connections,
      ready: true,
      orders,
      rebalance: new Rebalance({
        nodes: new NodeClient(hub),
        clock: world.clock,
        log: silentLogger,
        members,
        connections: () => node.connections,
        health: () => ({ ready: node.ready, reasons: [] }),
        redirector: serves(i) ? moverOf(orders) : null,
        settings: { automatic: options.automatic ?? false, spreadPercent: 20, perSecond: 50, reference: `${own}:1883` },
      }),
    }
    node.server = serveNode(hub, node)
    nodes.set(own, node)
  })
  return { world, nodes: [...nodes.values()] }
}

function memberOf(name: string, state: Member['state'], self: boolean, serves: boolean): Member {
  return { name, id: name, state, self, roles: serves ? ['mqtt'] : ['dist'] } as unknown as Member
}

function moverOf(orders: Node['orders']): Redirector {
  let progress = { left: 0, moved: 0 }
  return {
    get progress() {
      return progress
    },
    begin: (order: RedirectRequest) => {
      orders.push(order)
      progress = { left: 0, moved: order.count }
    },
    stop: () => void orders.push('stop'),
  } as unknown as Redirector
}

const ANY = { spreadPercent: null, perSecond: null }

test('any node can start a rebalance, and only overloaded nodes get orders', async () => {
  for (const asked of [0, 1, 2]) {
    const { nodes } = flock([100, 80, 0])
    const info = await nodes[asked]!.rebalance.begin({ spreadPercent: null, perSecond: 7 })
    const to = [{ reference: 'n2:1883', count: 40 }]
    expect(nodes.map(({ orders }) => orders)).toEqual([
      [{ count: 40, keep: 60, perSecond: 7, to }],
      [{ count: 20, keep: 60, perSecond: 7, to: [{ reference: 'n2:1883', count: 20 }] }],
      [],
    ])
    expect(info.nodes.map(({ excess, moving }) => [excess, moving.moved])).toEqual([
      [40, 40],
      [20, 20],
      [0, 0],
    ])
  }
})

test('a node without the mqtt role can coordinate, but is not counted and rejects orders', async () => {
  const { world, nodes } = flock([100, 0, 0], { clientless: [2], automatic: true })
  const info = await nodes[2]!.rebalance.begin(ANY)
  expect(info.nodes.map(({ name, excess }) => [name, excess])).toEqual([
    ['n0', 50],
    ['n1', 0],
  ])
  expect(nodes.map(({ orders }) => orders.length)).toEqual([1, 0, 0])
  const order = { count: 1, keep: 0, perSecond: 1, to: [] }
  await expect(nodes[2]!.server.moveLocalConnections(order)).rejects.toThrow('this node serves no MQTT clients')
  nodes[2]!.rebalance.start()
  await world.run(60_000)
  expect(nodes.map(({ orders }) => orders.length)).toEqual([1, 0, 0])
})

test('showing the plan moves nothing, and a cancel stops all nodes', async () => {
  const { nodes } = flock([100, 0])
  expect((await nodes[1]!.rebalance.info(ANY)).nodes.map(({ excess }) => excess)).toEqual([50, 0])
  expect(nodes.flatMap(({ orders }) => orders)).toEqual([])
  await nodes[1]!.rebalance.cancel()
  expect(nodes.map(({ orders }) => orders)).toEqual([['stop'], ['stop']])
})

function stall({ server }: Node, isStalled: () => boolean): void {
  for (const name of ['getLocalLoad', 'moveLocalConnections'] as const) {
    const respond = server[name].bind(server) as (request: unknown) => Promise<never>
    server[name] = (request?: unknown) =>
      isStalled() ? Promise.reject(new BrokerError('TIMEOUT', 'No response')) : respond(request)
  }
}

test('a cancel and the targets of a drain wait for a stalled node, and fail if it stays silent', async () => {
  const { world, nodes } = flock([100, 0])
  const [{ rebalance }, other] = nodes as [Node, Node]
  let untilMs = Number.POSITIVE_INFINITY
  stall(other, () => world.elapsedMs < untilMs)
  const unavailable = { code: 'UNAVAILABLE', message: expect.stringContaining('no response from n1') }
  await expect(world.resolve(rebalance.cancel())).rejects.toMatchObject(unavailable)
  expect(nodes.map(({ orders }) => orders)).toEqual([['stop'], []])
  await expect(world.resolve(rebalance.redirectTargetsFor('n0' as NodeId))).rejects.toMatchObject(unavailable)
  untilMs = world.elapsedMs + 5_000
  const [, targets] = await world.resolve(
    Promise.all([rebalance.cancel(), rebalance.redirectTargetsFor('n0' as NodeId)]),
  )
  expect([other.orders, targets]).toMatchObject([['stop'], [{ reference: 'n1:1883' }]])
})

test('a cancel is not confirmed by a dead node, which may only be stalled', async () => {
  const { world, nodes } = flock([100, 0], { states: ['alive', 'dead'] })
  await expect(world.resolve(nodes[0]!.rebalance.cancel())).rejects.toMatchObject({ code: 'UNAVAILABLE' })
})

test('a node that is not ready, dead or unresponsive is excluded and reported', async () => {
  const { nodes } = flock([100, 0, 0, 50], { states: ['alive', 'dead', 'alive', 'alive'] })
  nodes[2]!.ready = false
  nodes[3]!.server.getLocalLoad = () => {
    throw new BrokerError('TIMEOUT', 'No answer came')
  }
  const { nodes: shown } = await nodes[0]!.rebalance.begin(ANY)
  expect(shown.map(({ connections, error }) => [connections, error])).toEqual([
    [100, null],
    [null, 'it is dead'],
    [0, 'it is not ready: it is starting'],
    [null, 'No answer came'],
  ])
  expect(nodes.flatMap(({ orders }) => orders)).toEqual([])
  expect(formatRebalance({ nodes: shown, spreadPercent: 20, perSecond: 50 })).toBe(`\
NODE  CONNECTIONS  EXCESS  MOVING  NOTE
n0            100       -       -
n1              -       -       -  it is dead
n2              0       -       -  it is not ready: it is starting
n3              -       -       -  No answer came

No node is more than 20 % above the mean.
`)
})

test.each([
  [{ connections: -1, reference: null, unready: null, moving: { left: 0, moved: 0 } }],
  [{ connections: 1, reference: 'x'.repeat(300), unready: null, moving: { left: 0, moved: 0 } }],
  [{ connections: 1, reference: null, unready: null }],
  [[]],
])('a node with an invalid response is excluded: %j', async (answer) => {
  const { nodes } = flock([100, 0])
  nodes[1]!.server.getLocalLoad = async () => answer as never
  const { nodes: shown } = await nodes[0]!.rebalance.info(ANY)
  expect(shown[1]).toMatchObject({ connections: null, error: 'it sent an invalid response' })
})

test.each([
  [undefined],
  [{ count: -1, keep: 0, perSecond: 1, to: [] }],
  [{ count: 1, keep: 0, perSecond: 0, to: [] }],
  [{ count: 1, keep: 0, perSecond: 1e9, to: [] }],
  [{ count: 1, keep: 0, perSecond: 1, to: 'n2' }],
  [{ count: 1, keep: 0, perSecond: 1, to: [null] }],
  [{ count: 1, keep: 0, perSecond: 1, to: [{ reference: '', count: 1 }] }],
])('an invalid order is rejected: %j', async (order) => {
  const { nodes } = flock([100, 0])
  await expect(nodes[0]!.server.moveLocalConnections(order as never)).rejects.toThrow('invalid request')
  expect(nodes[0]!.orders).toEqual([])
})

test.each([
  [{ spreadPercent: -1, perSecond: null }, 'spreadPercent'],
  [{ spreadPercent: null, perSecond: 0 }, 'perSecond'],
  [{ spreadPercent: 1.5, perSecond: null }, 'spreadPercent'],
])('invalid parameters are rejected: %j', async (wish, name) => {
  const { nodes } = flock([100, 0])
  await expect(nodes[0]!.rebalance.begin(wish)).rejects.toThrow(`"${name}" is`)
})

test('automatic rebalancing is opt-in, moves only the local excess, and backs off if it does not help', async () => {
  const { world, nodes } = flock([100, 0, 80], { automatic: true })
  const off = flock([100, 0])
  off.nodes[0]!.rebalance.start()
  await off.world.run(3_600_000)
  expect(off.nodes[0]!.orders).toEqual([])

  nodes[0]!.rebalance.start()
  await world.run(14_000)
  expect(nodes[0]!.orders).toEqual([])
  await world.run(2_000)
  expect(nodes.map(({ orders }) => orders.length)).toEqual([1, 0, 0])
  // All clients reconnect, so checks follow after 15, 30, 60 ... s instead of 240 times an hour.
  await world.run(3_600_000)
  expect(nodes[0]!.orders.length).toBeLessThan(10)
  expect(nodes[0]!.orders.length).toBeGreaterThan(5)
  nodes[0]!.connections = 40
  await world.run(3_600_000)
  const until = nodes[0]!.orders.length
  nodes[0]!.connections = 100
  await world.run(16_000)
  expect(nodes[0]!.orders.length).toBe(until + 1)
  nodes[0]!.rebalance.stop()
  await world.run(7_200_000)
  expect(nodes[0]!.orders.length).toBe(until + 1)
})
