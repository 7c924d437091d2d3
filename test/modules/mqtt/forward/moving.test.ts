import { expect, test } from 'vitest'
import type { ClaimedConnection } from '../../../../src/mqtt/client-registry/index.ts'
import { type DeliveryNode, Nodes, TENANT } from './nodes.ts'

/** A publisher's connection to one of the nodes. */
class Connection implements ClaimedConnection {
  hasForwarded = false
  token = null
  accepted = false
  readonly #node: DeliveryNode

  constructor(nodes: Nodes, node: DeliveryNode, client = 'p') {
    this.#node = node
    const { clock } = nodes.world
    void node.clients.claim(TENANT, client, this, clock.now() * 1_024).then((granted) => {
      this.accepted = granted
    })
  }

  publish(payload: string): void {
    expect(this.accepted).toBe(true)
    this.hasForwarded = true
    expect(this.#node.publish('t/1', payload, { publisher: 'p', qos: 1 })).toEqual(['ok 1'])
  }

  takeOver(): Promise<void> {
    this.leave()
    return Promise.resolve()
  }

  leave(): void {
    this.#node.clients.release(this)
  }
}

/** Sets up a publisher on the first node and a subscriber on the second, with nothing in flight. */
async function setup() {
  const nodes = new Nodes(3)
  const { world, wires } = nodes
  const [a, b, c] = nodes.all as [DeliveryNode, DeliveryNode, DeliveryNode]
  const subscriber = b.subscribe('t/1', 's')
  const got = (count: number) => world.runUntil(() => subscriber.delivered.length === count, 1_000)
  const first = new Connection(nodes, a)
  await world.runUntil(() => first.accepted, 1_000)
  first.publish('one')
  await got(1)
  await world.run(100)
  wires.silence('n1', 'n2')
  return { nodes, world, wires, a, c, first, subscriber, got }
}

test.each(['left', 'open'])(
  'messages sent before a publisher moved arrive first; its old connection is %s',
  async (how) => {
    const { nodes, world, wires, c, first, subscriber, got } = await setup()
    first.publish('two')
    if (how === 'left') first.leave()
    await world.run(300)
    const second = new Connection(nodes, c)
    await world.run(500)
    expect(second.accepted).toBe(false)
    wires.restore('n1', 'n2')
    await world.runUntil(() => second.accepted, 100)
    second.publish('three')
    await got(3)
    expect(subscriber.delivered).toEqual(['one q1 []', 'two q1 []', 'three q1 []'])
  },
)

test('an unreachable node delays a moving publisher by 1.5 s, but not a client that has published nothing', async () => {
  const { nodes, world, a, c, first } = await setup()
  const silent = new Connection(nodes, a, 'q')
  await world.runUntil(() => silent.accepted, 50)
  first.publish('two')
  first.leave()
  silent.leave()
  const second = new Connection(nodes, c)
  const other = new Connection(nodes, c, 'q')
  await world.runUntil(() => other.accepted, 50)
  await world.run(1_400)
  expect(second.accepted).toBe(false)
  await world.runUntil(() => second.accepted, 250)
})

test('reconnecting to the same node does not wait, but a later move to another node does', async () => {
  const { nodes, world, a, c, first } = await setup()
  first.publish('two')
  first.leave()
  const second = new Connection(nodes, a)
  await world.runUntil(() => second.accepted, 50)
  second.leave()
  const third = new Connection(nodes, c)
  await world.run(500)
  expect(third.accepted).toBe(false)
})
