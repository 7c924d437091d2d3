import { expect, test } from 'vitest'
import { SimulatedCluster } from '../../../simulation/simulator/cluster.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { bytes, Toy, ToyObserver } from '../toy.ts'

/** Starts ranges on s1 with the given numbers of 100 kB values. A snapshot sends 1 MB/s, and a log keeps 400 kB for it. */
async function setup(values: Record<string, number>) {
  const world = new World({ seed: 1, network: { lossPercent: 0, delayMsMin: 1, delayMsMax: 1 } })
  /** The receiver and type of each message that s1 has sent in a snapshot transfer. */
  const sent: string[] = []
  const prefixes = Object.keys(values)
  const cluster = new SimulatedCluster({
    world,
    stores: ['s1', 's2', 's3'],
    voters: 1,
    splits: prefixes.slice(1).map((prefix) => bytes(`k${prefix}`)),
    coprocessor: () => new Toy(),
    makeObserver: () => new ToyObserver(),
    store: { snapshotBytesPerSecond: 1_000_000, limits: { logBytesGroup: 50_000, logBytesMax: 100_000 } },
    sending: (from, to, packets) => {
      for (const each of packets) if (each.type === 'snapshot' && from === 's1') sent.push(`${to} ${each.message.type}`)
    },
  })
  const client = cluster.client()
  const append = (key: string, length: number) =>
    world.resolve(client.mutate(bytes(`k${key}`), { type: 'append', key, word: 'w'.repeat(length) }))
  for (const prefix of prefixes) for (let i = 0; i < values[prefix]!; i++) await append(`${prefix}${i}`, 100_000)
  const ranges = () => cluster.store('s1').ranges()
  const addLearners = async (...stores: string[]) => {
    const changes = stores.map((store) => ({ store, role: 'learner' as const }))
    for (const { descriptor } of ranges()) await world.resolve(cluster.store('s1').change(descriptor.id, changes))
  }
  const isCopied = () => ranges().every(({ lag }) => Object.values(lag).every((count) => count !== null && count < 3))
  /** Writes about 300 kB/s to one range until all learners have caught up. */
  const writeUntilCopied = async (prefix: string) => {
    for (let i = 0; !isCopied(); i++) {
      expect(i).toBeLessThan(1_000)
      await append(`${prefix}-more${i}`, 10_000)
      await world.run(30)
    }
  }
  return { world, sent, addLearners, isCopied, writeUntilCopied }
}

test('a range is copied once, although the writes during the copy exceed the limit of the log', async () => {
  const { sent, addLearners, writeUntilCopied } = await setup({ a: 60 })
  await addLearners('s2')
  await writeUntilCopied('a')
  expect(sent.filter((message) => message === 's2 offer')).toHaveLength(1)
})

test('a store gets the ranges of a service one by one, and each once, although a queued one is written', async () => {
  const { sent, addLearners, writeUntilCopied } = await setup({ a: 60, b: 10 })
  await addLearners('s2')
  await writeUntilCopied('b')
  expect(sent.filter((message) => message !== 's2 chunk')).toEqual(['s2 offer', 's2 end', 's2 offer', 's2 end'])
})

test('two stores get equal shares of the bandwidth', async () => {
  const { world, sent, addLearners, isCopied } = await setup({ a: 60 })
  await addLearners('s2', 's3')
  await world.runUntil(isCopied, 60_000)
  const afterFirstEnd = sent.slice(sent.findIndex((message) => message.endsWith('end')))
  expect(afterFirstEnd.filter((message) => message.endsWith('chunk')).length).toBeLessThanOrEqual(4)
})

test('a voter that was down is copied once, although the writes during the verification exceed the limit of the log', async () => {
  const world = new World({ seed: 1, network: { lossPercent: 0, delayMsMin: 100, delayMsMax: 100 } })
  const stores = ['s1', 's2', 's3']
  let offers = 0
  const cluster = new SimulatedCluster({
    world,
    stores,
    coprocessor: () => new Toy(),
    makeObserver: () => new ToyObserver(),
    store: { limits: { logBytesGroup: 50_000, logBytesMax: 100_000 } },
    sending: (_from, _to, packets) => {
      offers += packets.filter((each) => each.type === 'snapshot' && each.message.type === 'offer').length
    },
  })
  const client = cluster.client()
  const writes: Promise<unknown>[] = []
  const write = (length: number) => {
    const key = `${writes.length}`
    writes.push(client.mutate(bytes(`k${key}`), { type: 'append', key, word: 'w'.repeat(length) }))
  }
  write(1)
  await world.resolve(writes[0]!)
  const leader = cluster.leader('inbox-1')!
  const down = stores.find((each) => each !== leader)!
  cluster.crash(down)
  for (let i = 0; i < 24; i++) write(1_000_000)
  await world.resolve(Promise.all(writes))
  await world.run(2_000)
  cluster.start(down)
  // The verification takes six round trips, in which 600 kB are written.
  for (let i = 0; i < 80; i++) {
    write(50_000)
    await world.run(100)
  }
  await world.resolve(Promise.all(writes))
  await world.run(2_000)
  expect(offers).toBe(1)
  expect(cluster.store(down).ranges()[0]!.index).toBe(cluster.store(leader).ranges()[0]!.index)
})
