import { describe, expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { HybridClock } from '../../../../src/base/time/hlc.ts'
import type { NodeId, TenantId } from '../../../../src/domain/ids.ts'
import { ClientRegistryDriver } from '../../../../src/mqtt/client-registry/index.ts'
import { ReachableMembers } from '../../../../src/mqtt/client-registry/reachable-members.ts'
import { bytesCodec, CHANNEL } from '../../../../src/rpc/index.ts'
import { LINK_OPTIONS } from '../../../../src/rpc/link/core/index.ts'
import { LinkedPeers } from '../../../../src/rpc/peers/peers.ts'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import { Wires } from '../../../simulation/simulator/wires.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { secretOf } from '../../rpc/link/sim-links.ts'

const TENANT = 't' as TenantId
const LINK = {
  ...LINK_OPTIONS.deliveries,
  keepaliveMs: 500,
  silenceMsMax: 1_500,
  handshakeMsMax: 1_000,
  backoffMsMin: 10,
  backoffMsMax: 200,
}

/** A connection that detaches its session some time after a takeover. */
class FakeConnection {
  readonly node: FakeNode
  readonly key: string
  readonly hasForwarded = false
  token = null
  state: 'connecting' | 'open' | 'refused' | 'closing' | 'closed' = 'connecting'

  constructor(node: FakeNode, key: string) {
    this.node = node
    this.key = key
    const { world, clients, hlc } = node
    void clients.claim(TENANT, key, this, hlc.next(world.clock.now())).then((granted) => {
      if (this.state !== 'connecting') return
      this.state = granted ? 'open' : 'refused'
      if (!granted) clients.release(this)
    })
  }

  takeOver(): Promise<void> {
    this.state = 'closing'
    return new Promise((resolve) => {
      this.node.world.clock.after(30, () => {
        this.state = 'closed'
        resolve()
      })
    })
  }

  leave(): void {
    this.state = 'closed'
    this.node.clients.release(this)
  }
}

interface FakeNode {
  name: NodeId
  world: World
  peers: LinkedPeers
  clients: ClientRegistryDriver
  hlc: HybridClock
}

function cluster(seed = 1, isOwner?: (member: string) => boolean) {
  const world = new World({ seed })
  const wires = new Wires(world)
  const nodes = ['n1', 'n2', 'n3'].map((name): FakeNode => {
    const process = world.process(name)
    const clock = process.clock()
    const peers = new LinkedPeers({
      cluster: 'sim',
      node: name as NodeId,
      incarnation: 1,
      authenticator: secretOf(world, 'secret'),
      clock,
      transport: wires.transport(name),
      random: world.random,
      log: silentLogger,
      defer: process.defer(),
      links: { raft: LINK, deliveries: LINK, bulk: LINK },
      pendingMax: 1_000,
      streamsMax: 16,
      unauthenticatedMax: 64,
      sessionsMax: 64,
    })
    wires.listen(name, (wire) => peers.accept(wire))
    return {
      name: name as NodeId,
      world,
      peers,
      clients: new ClientRegistryDriver({ peers, incarnation: 1, clock, whenFlushed: (done) => done(), isOwner }),
      hlc: new HybridClock(),
    }
  })
  for (const a of nodes) for (const b of nodes) a.peers.join({ node: b.name, address: b.name })
  const see = (node: FakeNode, members: readonly FakeNode[]) => node.clients.setMembers(members.map(({ name }) => name))
  for (const node of nodes) see(node, nodes)
  return { world, wires, nodes, see }
}

function figure(node: FakeNode, name: string): number {
  let found = Number.NaN
  const note = (metric: string, _help: string, value: number) => {
    if (metric === `flockmq_clients_${name}`) found = value
  }
  node.clients.collect({ counter: note, gauge: note, histogram: () => {} })
  return found
}

test('a CONNECT on any node closes the previous connection, over real links', async () => {
  const { world, nodes } = cluster()
  const connections: FakeConnection[] = []
  for (const node of [...nodes, ...nodes]) {
    const connection = new FakeConnection(node, 'c')
    connections.push(connection)
    await world.runUntil(() => connection.state !== 'connecting', 1_000)
    await world.run(100)
  }
  expect(connections.map(({ state }) => state)).toEqual(['closed', 'closed', 'closed', 'closed', 'closed', 'open'])
  expect(nodes.map((node) => figure(node, 'held'))).toEqual([0, 0, 1])
  expect(nodes.reduce((sum, node) => sum + figure(node, 'evicted_total'), 0)).toBe(5)
  connections.at(-1)!.leave()
  await world.run(100)
  expect(nodes.map((node) => figure(node, 'owned'))).toEqual([0, 0, 0])
})

test('workers hand their client ids to the main process when it becomes the only owner, and own them again without it', async () => {
  let isMainOnly = false
  const { world, nodes, see } = cluster(1, (member) => member === 'n1' || !isMainOnly)
  const [, second, third] = nodes as [FakeNode, FakeNode, FakeNode]
  const owned = () => nodes.map((node) => figure(node, 'owned'))
  const connections = Array.from({ length: 30 }, (_, i) => new FakeConnection(second, `c${i}`))
  await world.run(500)
  expect(Math.min(...owned())).toBeGreaterThan(0)
  isMainOnly = true
  await world.run(500)
  expect(owned()).toEqual([30, 0, 0])
  const takeOver = async (index: number) => {
    const later = new FakeConnection(third, `c${index}`)
    await world.run(500)
    expect([connections[index]!.state, later.state]).toEqual(['closed', 'open'])
  }
  await takeOver(0)
  for (const node of [second, third]) see(node, [second, third])
  await world.run(500)
  expect(owned()[1]! + owned()[2]!).toBe(30)
  await takeOver(1)
})

test('the claim of a client that leaves before it is granted resolves with false and blocks no other', async () => {
  const { world, wires, nodes } = cluster()
  wires.partition(['n1'], ['n2', 'n3'])
  const waiting = Array.from({ length: 9 }, (_, i) => new FakeConnection(nodes[0]!, `c${i}`))
  await world.run(100)
  const asking = waiting.filter(({ state }) => state === 'connecting')
  expect(asking.length).toBeGreaterThan(1)
  for (const connection of waiting) nodes[0]!.clients.abandon(connection)
  await world.run(1)
  expect(asking.every(({ state }) => state === 'refused')).toBe(true)
  expect(figure(nodes[0]!, 'held')).toBe(9 - asking.length)
})

describe('a node whose links are broken while gossip still reports it alive', () => {
  /** Connects client ids of every owner to every node. */
  async function connected() {
    const it = cluster()
    const before = Array.from({ length: 30 }, (_, i) => new FakeConnection(it.nodes[i % 3]!, `c${i}`))
    await it.world.run(500)
    it.wires.partition(['n3'], ['n1', 'n2'])
    const [a, b] = it.nodes as [FakeNode, FakeNode]
    await it.world.runUntil(() => [a, b].every(({ peers }) => peers.linkState('n3' as NodeId, 'raft') !== 'open'))
    const again = before.map(({ node, key }) => new FakeConnection(node === a ? b : a, key))
    return { ...it, before, again }
  }
  const statesOf = (connections: FakeConnection[]) => [...new Set(connections.map(({ state }) => state))]

  test('delays no CONNECT by a second, and takeovers between other nodes still work', async () => {
    const { world, before, again } = await connected()
    await world.run(900)
    expect(statesOf(again)).toEqual(['open'])
    expect(statesOf(before.filter(({ node }) => node.name !== 'n3'))).toEqual(['closed'])
  })

  test('owns its client ids again when the links reopen, and its older connections are closed', async () => {
    const { world, wires, nodes, before, again } = await connected()
    await world.run(2_000)
    wires.heal()
    await world.run(3_000)
    expect([statesOf(before), statesOf(again)]).toEqual([['closed'], ['open']])
    expect(figure(nodes[2]!, 'owned')).toBeGreaterThan(0)
  })
})

test('a link that reopens immediately does not change the members', () => {
  const reach = new ReachableMembers()
  reach.setMembers(['a', 'b'])
  expect(reach.changed(0)).toEqual(['a', 'b'])
  reach.broke('b', 0)
  expect(reach.changed(300)).toBeNull()
  reach.opened('b')
  expect(reach.changed(1_000)).toBeNull()
})

test('malformed messages are counted', async () => {
  const { world, nodes } = cluster()
  const raw = {
    type: 'message',
    number: CHANNEL.clients,
    name: 'clients',
    kind: 'raft',
    message: bytesCodec,
  } as const
  nodes[0]!.peers.send(nodes[1]!.name, raw, Buffer.from('nonsense'))
  await world.runUntil(() => figure(nodes[1]!, 'malformed_total') === 1, 1_000)
})

test.each(seeds(10))(
  'after a partition heals, only the latest connection of each client id is left, seed=%i',
  async (seed) => {
    const { world, wires, nodes, see } = cluster(seed)
    const all: FakeConnection[] = []
    const { random } = world
    const connect = (node: FakeNode, key: string) => {
      const connection = new FakeConnection(node, key)
      all.push(connection)
      return connection
    }
    const [a, b, c] = nodes as [FakeNode, FakeNode, FakeNode]
    for (let i = 0; i < 10; i++) connect(nodes[random.below(3)]!, `c${i}`)
    await world.run(500)
    wires.partition(['n1'], ['n2', 'n3'])
    await world.run(random.below(2_000))
    see(a, [a])
    await world.run(random.below(2_000))
    see(b, [b, c])
    see(c, [b, c])
    const latest: FakeConnection[] = []
    for (let i = 0; i < 10; i++) {
      // Use two different nodes, because the local registry handles duplicates on one node.
      const [first, second] = i % 2 === 0 ? [a, b] : [c, a]
      for (const old of all) if (old.key === `c${i}` && (old.node === first || old.node === second)) old.leave()
      connect(first!, `c${i}`)
      await world.run(10 + random.below(50))
      latest.push(connect(second!, `c${i}`))
      await world.run(random.below(100))
    }
    await world.run(3_500)
    wires.heal()
    for (const node of nodes) {
      await world.run(random.below(500))
      see(node, nodes)
      wires.cutSome(30)
    }
    await world.run(5_000)
    const open = all.filter(({ state }) => state === 'open')
    expect(new Set(open)).toEqual(new Set(latest))
    expect(nodes.reduce((sum, node) => sum + figure(node, 'owned'), 0)).toBe(10)
  },
)
