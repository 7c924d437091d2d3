import { describe, expect, test } from 'vitest'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import { SimCluster, type SimHost } from './sim-cluster.ts'

const idOf = (host: SimHost) => host.underlay.cluster?.id ?? null
const foreignTo = (host: SimHost) => host.loop.foreignNodes.map(({ address }) => address).sort()

describe.each(seeds(10, 1))('seed %i', (seed) => {
  /** Forms a cluster of `a`, `b` and `c`, with the seeds that `invite` leaves. `d` is not started. */
  function invited() {
    const names = ['a', 'b', 'c', 'd']
    const seedsOf = [[], [0], [0, 1], []]
    const cluster = new SimCluster({
      seed,
      hosts: 4,
      exposed: true,
      network: { lossPercent: (seed % 2) * 10 },
      seeds: (i) => seedsOf[i]!,
      profile: (i) => ({ kind: 'storage', name: names[i]! }),
    })
    const [a, b, c, d] = cluster.hosts as [SimHost, SimHost, SimHost, SimHost]
    const whole = () => expect(cluster.until(() => cluster.whole, 60_000)).not.toBeNull()
    for (const host of [a, b, c]) host.start()
    whole()
    seedsOf[0] = [1, 2]
    const miss = ({ loop }: SimHost, { index, address }: SimHost) =>
      loop.setStorageNodes([{ name: 'abcd'[index]!, address: null, resolvedAt: [address] }])
    const rebuild = (host: SimHost) => {
      host.crash()
      host.wipe()
      host.move()
      host.start()
    }
    return { cluster, a, b, c, d, id: idOf(a), names, seedsOf, whole, miss, rebuild }
  }

  test('a rebuilt first host waits for peers that boot later', () => {
    const { cluster, a, b, c, id, whole, rebuild } = invited()
    for (const host of [b, c]) host.crash()
    rebuild(a)
    cluster.run(60_000)
    expect(idOf(a)).toBeNull()
    for (const host of [b, c]) host.start()
    whole()
    expect(idOf(a)).toBe(id)
  })

  test.each(['b', 'other'])('a node whose seed is retired rejoins only under its own name: %s', (name) => {
    const { cluster, a, b, c, id, names, miss, rebuild } = invited()
    a.crash()
    names[1] = name
    rebuild(b)
    miss(c, b)
    cluster.run(30_000)
    expect(idOf(b)).toBe(name === 'b' ? id : null)
  })

  test("an emptied node prefers its seed's cluster to the one that misses it", () => {
    const { cluster, b, c, d, seedsOf, miss, rebuild } = invited()
    d.userData = true
    d.start()
    cluster.run(5_000)
    seedsOf[1] = [3]
    rebuild(b)
    miss(c, b)
    cluster.run(30_000)
    expect(idOf(b)).toBe(d.underlay.cluster!.id)
  })

  test('a namesake whose only seed is itself founds its own cluster', () => {
    const { cluster, a, b, c, id, seedsOf, miss, rebuild } = invited()
    a.crash()
    seedsOf[2] = [2]
    rebuild(c)
    miss(b, c)
    cluster.run(30_000)
    expect([null, id]).not.toContain(idOf(c))
  })

  test('a node with data reports a seed of another cluster', () => {
    const { cluster, a, d, seedsOf } = invited()
    d.userData = true
    d.start()
    cluster.run(5_000)
    d.crash()
    seedsOf[3] = [0]
    d.start()
    cluster.run(30_000)
    expect(d.loop.foreignNodes).toEqual([{ address: a.address, name: 'a', isMissed: false, isSeed: true }])
    expect(foreignTo(a)).toEqual([d.address])
  })

  test('a restore founds nothing while a seed replies', () => {
    const { cluster, a, id, rebuild } = invited()
    rebuild(a)
    a.loop.restore()
    cluster.run(10_000, () => a.loop.restore(), 100)
    expect(idOf(a)).toBe(id)
  })

  test.each([[[1, 2]], [[]]])('a restored node with the seeds %j never yields, and both sides report it', (own) => {
    const { cluster, a, b, c, id, seedsOf, miss, rebuild } = invited()
    for (const host of [b, c]) host.crash()
    seedsOf[0] = own
    rebuild(a)
    cluster.run(10_000, () => a.loop.restore(), 500)
    const restored = a.underlay.cluster!.id
    a.crash()
    for (const host of [a, b, c]) host.start()
    for (const host of [b, c]) miss(host, a)
    cluster.run(30_000)
    expect([a, b, c].map(idOf)).toEqual([restored, id, id])
    expect(a.underlay.cluster!.claimed).toBeUndefined()
    expect([a, b, c].map(foreignTo)).toEqual([[b.address, c.address], [a.address], [a.address]])
    for (const host of [b, c]) host.crash()
    cluster.run(20_000)
    expect(foreignTo(a)).toEqual([])
  })
})
