import { expect, test } from 'vitest'
import { sendEarlyAcks } from '../../../../src/kv/store/replica/apply.ts'
import type { Completion } from '../../../../src/kv/store/write-batch.ts'
import { SimulatedCluster } from '../../../simulation/simulator/cluster.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { bytes, Toy, type ToyCommand, ToyObserver } from '../toy.ts'

const STORES = ['s1', 's2', 's3']

/** Starts a group with a known leader. `append` returns the list of callbacks that its caller has received so far. */
async function setup(stores = STORES) {
  const world = new World({ seed: 1, network: { lossPercent: 0, delayMsMin: 0.2, delayMsMax: 2 } })
  let early = 0
  const cluster = new SimulatedCluster({
    world,
    stores,
    coprocessor: () => new Toy(),
    makeObserver: () => new ToyObserver(),
    codec: true,
    sending: (_from, _to, packets) => {
      for (const packet of packets) if (packet.type === 'raft' && packet.message.type === 'received') early++
    },
  })
  const client = cluster.client()
  const append = (word: string, waitsForLess = true) => {
    const notifications: string[] = []
    const command: ToyCommand = { type: 'append', key: 'a', word }
    const options = waitsForLess ? { received: (tag: number) => void notifications.push(`received ${tag}`) } : {}
    client.mutateWith(
      bytes('ka'),
      command,
      (error) => notifications.push(error === null ? 'done' : error.message),
      options,
      7,
    )
    return notifications
  }
  const first = append('x', false)
  await world.runUntil(() => first.length > 0)
  const leader = cluster.leader('inbox-1')!
  const others = stores.filter((each) => each !== leader)
  const readElsewhere = () => world.resolve(cluster.client().query(bytes('ka'), { key: 'a' }))
  return { world, cluster, readElsewhere, append, leader, others, earlyMessages: () => early }
}

test('an early acknowledgement does not wait for disk writes', async () => {
  const { world, cluster, append, others } = await setup()
  for (const name of others) cluster.engine(name).hang()
  const one = append('y')
  const two = append('z', false)
  await world.run(300)
  expect(one).toEqual(['received 7'])
  expect(two).toEqual([])
  for (const name of others) cluster.engine(name).resume()
  await world.runUntil(() => two.length > 0)
  expect(one).toEqual(['received 7', 'done'])
})

test('an early acknowledgement does not wait for the disk writes of an earlier command', async () => {
  const { world, cluster, append, others } = await setup()
  for (const name of others) cluster.engine(name).hang()
  const earlier = append('y', false)
  await world.run(50)
  const later = append('z')
  await world.run(50)
  expect([earlier, later]).toEqual([[], ['received 7']])
})

test('a command that a quorum has received survives the loss of the leader and the client', async () => {
  const { world, cluster, append, leader, others, readElsewhere } = await setup()
  const [second, third] = others
  world.network.partition([third!], [leader])
  for (const name of others) cluster.engine(name).hang()
  const notifications = append('y')
  await world.runUntil(() => notifications.length > 0, 100)
  cluster.crash(leader)
  world.network.detach('client-1')
  for (const name of [second!, third!]) cluster.engine(name).resume()
  expect(await readElsewhere()).toBe('x y')
})

test('there is no early acknowledgement while the followers are unreachable', async () => {
  const { world, append, leader, others } = await setup()
  world.network.partition([leader], others)
  const notifications = append('y')
  await world.run(300)
  expect(notifications).toEqual([])
  world.network.heal()
  await world.runUntil(() => notifications.length > 1)
  expect(notifications).toEqual(['received 7', 'done'])
})

test('after a leader change, the response also serves as the early acknowledgement', async () => {
  const { world, cluster, append, leader, others } = await setup()
  world.network.partition([leader], others)
  const notifications = append('y')
  await world.run(100)
  cluster.crash(leader)
  await world.runUntil(() => notifications.length > 1)
  expect(notifications).toEqual(['received 7', 'done'])
})

test('a single replica acknowledges early once the entry is in memory', async () => {
  const { world, cluster, append } = await setup(['s1'])
  cluster.engine('s1').hang()
  const notifications = append('y')
  await world.run(50)
  expect(notifications).toEqual(['received 7'])
})

test('followers send no extra messages unless an early acknowledgement is requested', async () => {
  const { world, append, earlyMessages } = await setup()
  const before = append('y', false)
  await world.runUntil(() => before.length > 0)
  expect(earlyMessages()).toBe(0)
  const after = append('z')
  await world.runUntil(() => after.length > 1)
  expect(earlyMessages()).toBe(2)
})

/**
 * Returns which batches of stream `c` get an early acknowledgement. Each is one entry, from index 1. `applied` is the
 * last applied sequence number.
 */
function acknowledged(
  entries: ([previous: number, first: number] | 'split')[],
  applied: number,
  epochVersion = 1,
): number[] {
  const notifications: number[] = []
  const underWay = new Map()
  const proposalOf = (each: (typeof entries)[number]) => {
    if (each === 'split') return { type: 'admin' }
    const [previous, first] = each
    const batch = { epochVersion: 1, run: { stream: 'c', previous, first, count: 1 } }
    const taken = [{ batch, early: true, answer: () => notifications.push(first) }]
    return { type: 'commands', taken }
  }
  for (const each of entries) underWay.set(underWay.size + 1, { proposal: proposalOf(each) })
  const streams = { has: (_: string, number: number) => number <= applied }
  const range = { streams, check: (version: number) => (version === epochVersion ? null : new Error()) }
  const shows: Completion[] = []
  const host = { range, group: { established: true } } as never
  for (const index of [entries.length - 1, entries.length]) sendEarlyAcks(host, underWay, index, shows)
  for (const show of shows) show.answer()
  return notifications
}

test.each([
  [
    'are consecutive',
    acknowledged(
      [
        [4, 5],
        [5, 6],
      ],
      4,
    ),
    [5, 6],
  ],
  [
    'follow a gap',
    acknowledged(
      [
        [5, 6],
        [6, 7],
      ],
      4,
    ),
    [],
  ],
  ['follow a split', acknowledged([[4, 5], 'split', [5, 6]], 4), [5]],
  ['have a stale epoch', acknowledged([[4, 5]], 4, 2), []],
])(
  'of commands that %s, only those that will be applied are acknowledged early, once',
  (_, notifications, expected) => {
    expect(notifications).toEqual(expected)
  },
)
