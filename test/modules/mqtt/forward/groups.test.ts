import { expect, test } from 'vitest'
import type { QoS } from '../../../../src/domain/message.ts'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import type { FakeSubscriber } from '../routing/fake-subscriber.ts'
import { type DeliveryNode, Nodes, TENANT } from './nodes.ts'

function three(options: ConstructorParameters<typeof Nodes>[1] = {}) {
  const nodes = new Nodes(3, options)
  const [a, b, c] = nodes.all as [DeliveryNode, DeliveryNode, DeliveryNode]
  return { nodes, a, b, c }
}

const counts = (...members: FakeSubscriber[]) =>
  members.map((member) => member.delivered.length + member.plain().length)

test('a message goes to one member: a local one with capacity, or else a remote one', () => {
  const { nodes, a, b, c } = three()
  const here = a.join('g', 't/1', 'here')
  const there = [b.join('g', 't/1', 'b1'), b.join('g', 't/1', 'b2'), c.join('g', 't/1', 'c1')]
  for (const qos of [0, 1, 2] as const) expect(a.publish('t/1', 'x', { qos })).toEqual(['ok 1'])
  nodes.run(100)
  expect(counts(here, ...there)).toEqual([3, 0, 0, 0])
  here.capacity = 0
  for (let i = 0; i < 300; i++) expect(a.publish('t/1', 'x', { qos: (i % 3) as QoS })).toEqual(['ok 1'])
  nodes.run(100)
  const after = counts(here, ...there)
  expect(after[0]).toBe(3)
  expect(after.slice(1).reduce((sum, count) => sum + count, 0)).toBe(300)
  for (const count of after.slice(1)) expect(count).toBeGreaterThan(50)
  expect(a.metricValues()).toMatchObject({ asks: 0, asked: 200, asked_again: 0 })
})

test('members on all nodes get an equal share if the tenant has that strategy', () => {
  const { nodes, a, b, c } = three()
  const members = [
    a.join('g', 't/1', 'a1'),
    b.join('g', 't/1', 'b1'),
    b.join('g', 't/1', 'b2'),
    c.join('g', 't/1', 'c1'),
  ]
  const send = () => {
    for (let i = 0; i < 400; i++) a.publish('t/1', 'x', { qos: (i % 3) as QoS })
    nodes.run(100)
    return counts(...members)
  }
  expect(send()).toEqual([400, 0, 0, 0])
  a.settings.set(TENANT, { groupStrategy: 'even' })
  const after = send()
  expect(after.reduce((sum, count) => sum + count, 0)).toBe(800)
  for (const count of [after[0]! - 400, ...after.slice(1)]) expect(Math.abs(count - 100)).toBeLessThan(40)
})

test.each([0, 1, 2] as const)('at QoS %i, the members on all workers of a node count as local', (qos) => {
  const { nodes, a, b, c } = three()
  a.deliveries.joined(b.name, true)
  const members = [a.join('g', 't/1', 'a1'), ...['b1', 'b2', 'b3'].map((id) => b.join('g', 't/1', id))]
  const remote = c.join('g', 't/1', 'c1')
  for (let i = 0; i < 400; i++) a.publish('t/1', 'x', { qos })
  nodes.run(100)
  expect(counts(...members).reduce((sum, count) => sum + count, 0)).toBe(400)
  for (const count of counts(...members)) expect(Math.abs(count - 100)).toBeLessThan(30)

  members[0]!.capacity = 0
  for (let i = 0; i < 90; i++) a.publish('t/1', 'x', { qos })
  nodes.run(100)
  expect(counts(...members).reduce((sum, count) => sum + count, 0)).toBe(490)
  expect(counts(remote)).toEqual([0])
})

test('another node gets messages only when no worker of this node has capacity', () => {
  const { nodes, a, b, c } = three()
  a.deliveries.joined(b.name, true)
  const members = [a.join('g', 't/1', 'a1'), b.join('g', 't/1', 'b1'), c.join('g', 't/1', 'c1')]
  const send = () => {
    for (let i = 0; i < 20; i++) a.publish('t/1', 'x', { qos: 1 })
    nodes.run(500)
    return counts(...members)
  }
  members[0]!.capacity = members[1]!.capacity = 0
  expect(send()).toEqual([0, 0, 20])
  members[0]!.capacity = 100
  expect(send()).toEqual([20, 0, 20])
})

test('if a node has no capacity, the message is offered to another', () => {
  const { nodes, a, b, c } = three()
  const full = b.join('g', 't/1', 'full')
  const free = c.join('g', 't/1', 'free')
  full.capacity = 0
  for (let i = 0; i < 60; i++) expect(a.publish('t/1', `${i}`, { qos: 1 })).toEqual(['ok 1'])
  nodes.run(100)
  expect([full.delivered, free.delivered.length]).toEqual([[], 60])
  expect(a.metricValues().asked_again).toBeGreaterThan(10)
  expect(a.metricValues().asks).toBe(0)
  // The node is skipped briefly, and then tried again.
  nodes.run(100)
  const rested = a.metricValues().asked_again!
  while (a.metricValues().asked_again === rested) {
    a.publish('t/1', 'w', { qos: 1 })
    nodes.run(20)
  }
  const again = a.metricValues().asked_again
  const before = free.delivered.length
  for (let i = 0; i < 30; i++) a.publish('t/1', 'y', { qos: 1 })
  nodes.run(50)
  expect([a.metricValues().asked_again, free.delivered.length]).toEqual([again, before + 30])
  nodes.run(200)
  full.capacity = 1
  for (let i = 0; i < 40; i++) a.publish('t/1', 'z', { qos: 2 })
  nodes.run(100)
  expect(full.delivered.length).toBeGreaterThan(5)
  expect(full.delivered.length + free.delivered.length).toBe(before + 70)
})

test('if no member has capacity, one is forced to take the message, preferably a local one', () => {
  const { nodes, a, b, c } = three()
  const members = [b.join('g', 't/1', 'b'), c.join('g', 't/1', 'c')]
  for (const member of members) member.capacity = 0
  for (let i = 0; i < 20; i++) a.publish('t/1', 'x', { qos: 1 })
  nodes.run(200)
  expect(counts(...members).reduce((sum, count) => sum + count, 0)).toBe(20)
  const here = a.join('g', 't/1', 'a')
  here.capacity = 0
  for (let i = 0; i < 20; i++) a.publish('t/1', 'x', { qos: 1 })
  nodes.run(200)
  expect(here.delivered).toHaveLength(20)
  expect([a.drops, b.drops, c.drops]).toEqual([[], [], []])
})

test('a node whose members have left is skipped', () => {
  const { nodes, a, b, c } = three()
  const left = b.join('g', 't/1', 'left')
  const stays = c.join('g', 't/1', 'stays')
  nodes.wires.partition(['n1'], ['n2', 'n3'])
  for (let i = 0; i < 40; i++) a.publish('t/1', `${i}`, { qos: 2 })
  // They leave while the messages are in flight.
  nodes.run(1)
  b.table.leave({ tenant: TENANT, group: 'g', filter: 't/1', ordered: false }, left)
  nodes.wires.heal()
  nodes.until(() => stays.delivered.length === 40, 'all go to who stays', 5_000)
  nodes.run(100)
  expect([left.delivered, a.metricValues().asks, a.drops]).toEqual([[], 0, []])
})

test('an ordered group gives one publisher to one member, whichever node it publishes from, in order', () => {
  const { nodes } = three()
  const members = nodes.all.flatMap((node) => [
    node.join('g', 't/1', `${node.name}-1`, true),
    node.join('g', 't/1', `${node.name}-2`, true),
  ])
  const [, full] = members
  full!.capacity = 0
  for (let i = 0; i < 300; i++) {
    const publisher = `p${i % 30}`
    const node = nodes.all[Math.floor(i / 100)]!
    node.publish('t/1', `${publisher} ${i}`, { qos: (i % 2) as QoS, publisher })
    if (i % 100 === 99) nodes.run(100)
  }
  const memberOf = new Map<string, string>()
  let total = 0
  for (const member of members) {
    const lines = [...member.delivered, ...member.plain()]
    total += lines.length
    for (const line of lines) {
      const [publisher] = line.split(' ') as [string]
      expect(memberOf.get(publisher) ?? member.clientId).toBe(member.clientId)
      memberOf.set(publisher, member.clientId)
    }
  }
  expect(total).toBe(300)
  expect(new Set(memberOf.values()).size).toBeGreaterThan(3)
})

test('an ordered group uses another node if its last local member has left but the route remains', () => {
  const { nodes, a, b } = three()
  const stays = b.join('g', 't/1', 'stays', true)
  const member = { kind: 'node', node: a.name, count: 1 } as const
  const receiver = { kind: 'group', group: 'g', ordered: true, member } as const
  a.dist.changeWith({ op: 'add', tenant: TENANT, filter: 't/1', incarnation: 4, receiver }, () => {})
  for (let i = 0; i < 10; i++) a.publish('t/1', `${i}`, { qos: 1, publisher: `p${i}` })
  nodes.run(100)
  expect(stays.delivered).toHaveLength(10)
})

test('an ordered group skips a suspended member on any node, unless all are suspended', () => {
  const { nodes, a, b, c } = three()
  const key = { tenant: TENANT, group: 'g', filter: 't/1', ordered: true }
  const members = [b.join('g', 't/1', 'b1', true), b.join('g', 't/1', 'b2', true), c.join('g', 't/1', 'c', true)]
  const send = () => {
    for (let i = 0; i < 40; i++) a.publish('t/1', `${i}`, { qos: 1, publisher: `p${i}` })
    nodes.run(100)
    return members.map(({ delivered }) => delivered.splice(0).length > 0)
  }
  expect(send()).toEqual([true, true, true])
  b.table.setSuspended(key, members[0]!, true)
  expect(send()).toEqual([false, true, true])
  b.table.setSuspended(key, members[1]!, true)
  expect(send()).toEqual([false, false, true])
  c.table.setSuspended(key, members[2]!, true)
  expect(send()).toContain(true)
  b.table.setSuspended(key, members[0]!, false)
  expect(send()).toEqual([true, false, false])
})

test('an ordered group reassigns the publishers of a dead node before its routes are removed', () => {
  const { nodes, a, b, c } = three()
  b.join('g', 't/1', 'b', true)
  const survivor = c.join('g', 't/1', 'c', true)
  a.deliveries.left(b.name)
  for (let i = 0; i < 20; i++) a.publish('t/1', `${i}`, { qos: 1, publisher: `p${i}` })
  nodes.run(100)
  expect([survivor.delivered.length, a.drops]).toEqual([20, []])
})

test('when a node dies, its in-flight QoS 1 goes to another member of an ordered group, but its QoS 2 does not', () => {
  const { nodes, a, b, c } = three()
  b.join('g', 't/1', 'dies', true)
  const survivor = c.join('g', 't/1', 'lives', true)
  nodes.wires.partition(['n1'], ['n2'])
  for (let i = 0; i < 100; i++) a.publish('t/1', `${i}`, { qos: (1 + (i % 2)) as QoS, publisher: `p${i % 20}` })
  nodes.run(500)
  const before = survivor.delivered.length
  expect(before).toBeLessThan(90)
  a.peers.forget(b.name)
  a.deliveries.left(b.name)
  nodes.run(500)
  expect(a.drops.length).toBeGreaterThan(5)
  expect(new Set(a.drops)).toEqual(new Set(['link-lost t t/1 q2 x1']))
  expect(survivor.delivered).toHaveLength(100 - a.drops.length)
  // In the order of each publisher.
  const numbers = survivor.delivered.slice(before).map((line) => Number.parseInt(line, 10))
  expect(numbers).toEqual(numbers.toSorted((x, y) => x - y))
})

test('messages in flight to a node whose last ordered member has left are redirected promptly', () => {
  const { nodes, a, b, c } = three()
  const [leaves, stays] = [b.join('g', 't/1', 'b', true), c.join('g', 't/1', 'c', true)]
  nodes.wires.partition(['n1'], ['n2'])
  const timestamp = nodes.world.clock.now() * 1024
  for (let i = 0; i < 20; i++) {
    a.publish('t/1', `${i}`, { qos: (1 + (i % 2)) as QoS, publisher: `p${i}`, expirySeconds: 8, timestamp })
  }
  nodes.run(5_000)
  const before = stays.delivered.length
  expect(before).toBeLessThan(20)
  b.table.leave({ tenant: TENANT, group: 'g', filter: 't/1', ordered: true }, leaves)
  nodes.wires.heal()
  nodes.until(() => stays.delivered.length === 20, 'all go to who stays', 2_000)
  expect([leaves.delivered, b.drops, c.drops]).toEqual([[], [], []])
})

test.each([true, false])(
  'a full member gets all messages after those of three nodes have left, ordered=%s',
  (ordered) => {
    const nodes = new Nodes(5)
    const [a, b, ...left] = nodes.all as [DeliveryNode, DeliveryNode, ...DeliveryNode[]]
    const stays = b.join('g', 't/1', 'stays', ordered)
    stays.capacity = 0
    for (const { name } of left) {
      const receiver = { kind: 'group', group: 'g', ordered, member: { kind: 'node', node: name, count: 1 } } as const
      a.dist.changeWith({ op: 'add', tenant: TENANT, filter: 't/1', incarnation: 4, receiver }, () => {})
    }
    for (let i = 0; i < 60; i++) a.publish('t/1', `${i}`, { qos: (1 + (i % 2)) as QoS, publisher: `p${i}` })
    nodes.run(500)
    expect(nodes.all.flatMap(({ drops }) => drops)).toEqual([])
    expect(stays.delivered).toHaveLength(60)
  },
)

test('a redirected message that finds no member on any node is dropped and counted', () => {
  const { nodes, a, b, c } = three()
  for (const { name } of [b, c]) {
    const receiver = {
      kind: 'group',
      group: 'g',
      ordered: true,
      member: { kind: 'node', node: name, count: 1 },
    } as const
    a.dist.changeWith({ op: 'add', tenant: TENANT, filter: 't/1', incarnation: 4, receiver }, () => {})
  }
  for (let i = 0; i < 10; i++) a.publish('t/1', `${i}`, { qos: 1, publisher: `p${i}` })
  nodes.run(100)
  expect([...b.drops, ...c.drops]).toEqual(Array.from({ length: 10 }, () => 'unroutable t t/1 q1 x1'))
})

test('a message for a group inbox whose last session is leaving goes to a clean member', () => {
  const { a } = three()
  const here = a.join('g', 't/1', 'a', true)
  const member = { kind: 'inbox', inbox: 'g-inbox' as never, incarnation: 4 } as const
  const receiver = { kind: 'group', group: 'g', ordered: true, member } as const
  a.dist.changeWith({ op: 'add', tenant: TENANT, filter: 't/1', incarnation: 4, receiver }, () => {})
  a.inbox.insertResult = 'absent'
  a.inbox.inserts.shut()
  const reported = Array.from({ length: 30 }, (_, i) => a.publish('t/1', `${i}`, { qos: 1, publisher: `p${i}` }))
  expect(here.delivered.length).toBeLessThan(30)
  a.inbox.inserts.open()
  expect(here.delivered).toHaveLength(30)
  expect(reported.flat()).toEqual(Array.from({ length: 30 }, () => 'ok 1'))
})

test('an ordered group makes its publisher wait if its member is behind a full link', () => {
  const { nodes, a, b } = three({ limits: { heldBytesMax: 1_000 } })
  const member = b.join('g', 't/1', 'b', true)
  nodes.wires.partition(['n1'], ['n2'])
  const reported = Array.from({ length: 20 }, (_, i) => a.publish('t/1', `${i}`.padEnd(100), { qos: 1 }))
  nodes.run(100)
  expect(reported.filter((list) => list.length === 0).length).toBeGreaterThan(5)
  nodes.wires.heal()
  nodes.until(() => member.delivered.length === 20, 'all arrive, in order')
  expect(member.delivered.map((line) => Number.parseInt(line, 10))).toEqual(Array.from({ length: 20 }, (_, i) => i))
  expect(reported.flat()).toEqual(Array.from({ length: 20 }, () => 'ok 1'))
})

test('when a node dies with messages in flight, QoS 1 goes to another node, and QoS 2 is dropped and counted', () => {
  const { nodes, a, b, c } = three()
  b.join('g', 't/1', 'dies')
  const survivor = c.join('g', 't/1', 'lives')
  nodes.wires.partition(['n1'], ['n2'])
  for (let i = 0; i < 100; i++) a.publish('t/1', `${i}`, { qos: (1 + (i % 2)) as QoS })
  nodes.run(500)
  const before = survivor.delivered.length
  expect(before).toBeLessThan(90)
  a.peers.forget(b.name)
  a.deliveries.left(b.name)
  nodes.run(500)
  const lost = a.drops.length
  expect(lost).toBeGreaterThan(5)
  expect(new Set(a.drops)).toEqual(new Set(['link-lost t t/1 q2 x1']))
  expect(survivor.delivered).toHaveLength(100 - lost)
  expect(survivor.delivered.filter((line) => line.includes(' q1'))).toHaveLength(50)
  expect(a.metricValues().asks).toBe(0)
})

test('messages are refused when too many are pending', () => {
  const { nodes, a, b } = three({ groupLimits: { messagesMax: 10 } })
  const member = b.join('g', 't/1', 'b')
  const reported = Array.from({ length: 15 }, () => a.publish('t/1', 'x', { qos: 1 })[0])
  expect(reported.filter((text) => text === 'ok 1')).toHaveLength(10)
  expect(reported.at(-1)).toContain('too many messages are pending')
  nodes.run(100)
  expect(member.delivered).toHaveLength(10)
  expect(a.publish('t/1', 'x', { qos: 1 })).toEqual(['ok 1'])
})

test.each(seeds(10, 3))(
  'a group message reaches one member despite broken links and members without capacity, seed=%i',
  (seed) => {
    const nodes = new Nodes(3, { seed })
    const { world } = nodes
    const members = nodes.all.flatMap((node) => [
      node.join('g', 't/+', `${node.name}-1`),
      node.join('g', 't/+', `${node.name}-2`),
    ])
    let sent = 0
    for (let round = 0; round < 40; round++) {
      for (const member of members) member.capacity = world.random.below(3) === 0 ? 0 : 1
      for (let i = world.random.below(30); i > 0; i--) {
        nodes.all[world.random.below(3)]!.publish(`t/${i % 3}`, `${sent++}`, {
          qos: (1 + world.random.below(2)) as QoS,
        })
      }
      if (world.random.below(4) === 0) nodes.wires.cutSome(50)
      nodes.run(world.random.below(60))
    }
    for (let rounds = 0; rounds < 100 && nodes.all.some((node) => node.metricValues().asks! > 0); rounds++)
      nodes.run(100)
    const numbers = members.flatMap(({ delivered }) => delivered.map((line) => Number.parseInt(line, 10)))
    expect(numbers.sort((x, y) => x - y)).toEqual(Array.from({ length: sent }, (_, i) => i))
    expect(nodes.all.flatMap(({ drops }) => drops)).toEqual([])
  },
)
