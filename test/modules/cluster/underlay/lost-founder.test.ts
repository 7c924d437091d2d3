import { describe, expect, test } from 'vitest'
import type { ClusterId } from '../../../../src/cluster/underlay/core/index.ts'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import { SimCluster, type SimHost } from './sim-cluster.ts'

const typesOf = (host: SimHost) => host.events.map(({ event }) => event.type)
const isClaimed = (host: SimHost) => host.underlay.cluster?.claimed !== undefined

describe.each(seeds(20, 1))('a founder that has lost its disk, seed %i', (seed) => {
  /** Forms a cluster of nodes 0 to 2, and empties node 0. Node 3 is not started. */
  function loseFounder({ staysSeed = true, staysRegistered = true } = {}) {
    const names = ['a', 'b', 'c', 'd']
    const cluster = new SimCluster({
      seed,
      hosts: 4,
      exposed: true,
      network: { lossPercent: (seed % 2) * 10 },
      swim: { deadKeepMs: 30_000 },
      profile: (i) => ({ kind: 'storage', name: names[i]! }),
    })
    const [founder, ...members] = cluster.hosts.slice(0, 3) as [SimHost, SimHost, SimHost]
    for (const host of [founder, ...members]) host.start()
    expect(cluster.until(() => cluster.whole, 30_000)).not.toBeNull()
    founder.crash()
    founder.wipe()
    founder.events.length = 0
    if (!staysSeed) cluster.options.seeds = (i) => (i === 0 ? [] : [1])
    if (staysRegistered)
      for (const { loop } of members) loop.setStorageNodes([{ name: 'a', address: null, missingAt: founder.address }])
    return { cluster, founder, members, names }
  }

  /** Also restarts it while it is cut off, so that it stores data in a second cluster. `prepare` runs before it starts. */
  function meetLater(prepare: (lost: ReturnType<typeof loseFounder>) => void = () => {}) {
    const lost = loseFounder()
    const { cluster, founder, members } = lost
    cluster.partition([founder, cluster.hosts[3]!], members)
    founder.userData = true
    prepare(lost)
    founder.start()
    cluster.run(20_000)
    cluster.heal()
    cluster.run(10_000)
    expect(typesOf(founder)).toContain('refused-cluster')
    return lost
  }

  test.each([
    ['immediately', 1, {}],
    ['while it is dead', 20_000, {}],
    ['after gossip has forgotten it, although it is no seed', 130_000, { staysSeed: false }],
    ['after it was removed, while it is a seed', 130_000, { staysRegistered: false }],
  ])('rejoins without founding a cluster: %s', (_, downMs, options) => {
    const { cluster, founder } = loseFounder(options)
    cluster.run(downMs)
    founder.start()
    expect(cluster.until(() => cluster.whole, 60_000)).not.toBeNull()
    expect(typesOf(founder)).not.toContain('formed')
  })

  test('does not count a stall as listening', () => {
    const { cluster, founder } = loseFounder()
    founder.start()
    founder.stall(5_000)
    expect(cluster.until(() => cluster.whole, 60_000)).not.toBeNull()
    expect(typesOf(founder)).not.toContain('formed')
  })

  test('keeps its data, and stays claimed through silence and restarts until it is renamed', () => {
    const { cluster, founder, members, names } = meetLater()
    expect(typesOf(founder)).not.toContain('dissolve')
    expect([founder, ...members].map(isClaimed)).toEqual([true, false, false])
    expect(members[0].loop.foreignNodes).toMatchObject([{ name: 'a', address: founder.address }])
    cluster.partition([founder], members)
    founder.crash()
    founder.start()
    cluster.run(60_000)
    expect(isClaimed(founder)).toBe(true)
    cluster.heal()
    founder.crash()
    names[0] = 'other'
    founder.start()
    cluster.run(10_000)
    expect([isClaimed(founder), members[0].loop.foreignNodes]).toMatchObject([
      false,
      [{ name: 'other', isMissed: false }],
    ])
  })

  test('rejoins once its clients have left no data behind', () => {
    const { cluster, founder } = meetLater()
    founder.loop.setUserData(false)
    expect(cluster.until(() => cluster.whole, 60_000)).not.toBeNull()
    expect(isClaimed(founder)).toBe(false)
  })

  test.each<[string, Parameters<typeof meetLater>[0]]>([
    ['has another name', ({ names }) => names.fill('other', 0, 1)],
    ['has a peer', ({ cluster }) => cluster.hosts[3]!.start()],
    [
      'succeeds a cluster without a quorum',
      ({ members }) => {
        for (const host of members) host.hasQuorum = false
      },
    ],
    [
      'has an older cluster',
      ({ founder }) => {
        founder.disk.cluster = { id: 'old' as ClusterId, formedAtMs: 1, lonely: true, founding: false }
      },
    ],
  ])('is not confused with a node at its address that %s', (_, prepare) => {
    const { founder, members } = meetLater(prepare)
    expect([founder, ...members].map(isClaimed)).toEqual([false, false, false])
  })
})
