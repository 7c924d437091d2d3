import { describe, expect, test } from 'vitest'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import { runChaos } from './chaos.ts'
import { detectMs, eventsSince, measureScale, quantile, quietCluster } from './measure.ts'
import { SimCluster } from './sim-cluster.ts'

/** SEEDS=500 for the full set, with up to 64 nodes; SEED=42 replays one of it. */
const FULL = process.env.SEEDS !== undefined || process.env.SEED !== undefined
const count = Number(process.env.SEEDS ?? 60)
const report = (text: string) => process.stdout.write(`${text}\n`)

describe('chaos', () => {
  test.each(seeds(count, 15))(
    'no reachable node is lost for longer than the bound, and views converge, seed %i',
    (seed) => {
      // Even in the short run, every tenth seed uses a larger cluster.
      const membersMax = FULL ? 64 : seed % 10 === 0 ? 24 : 9
      const result = runChaos({ seed, membersMax, chaosMs: FULL ? 60_000 : 30_000 })
      if (FULL) report(`seed ${seed} ${JSON.stringify(result)}`)
      expect(result.problems).toEqual([])
    },
  )
})

describe('rollback', () => {
  test('a node on an old copy of its disk learns of the start that it has forgotten, whatever it hears first', () => {
    // With these seeds, a node refutes a report of its death before it has seen the record that the report is about.
    const unaware = [27, 41, 63, 107, 145].flatMap((seed) => {
      const cluster = quietCluster({ seed, hosts: 4, seeds: () => [0, 1, 2], expect: 3 })
      const reverted = cluster.hosts.slice(0, 3)
      const disks = reverted.map(({ disk }) => disk)
      const restart = () => {
        for (const host of reverted) host.step({ type: 'leave', forever: false })
        cluster.run(500)
        for (const host of reverted) host.crash()
        cluster.run(1 + cluster.world.random.float() * 600)
        for (const [i, host] of reverted.entries()) {
          cluster.run(1 + cluster.world.random.float() * 20)
          host.disk = disks[i]!
          host.start()
        }
        cluster.run(4_000)
      }
      restart()
      const forgotten = reverted.map(({ underlay }) => underlay.self.generation)
      restart()
      return reverted.flatMap(({ id, underlay }, i) =>
        underlay.predecessor?.generation === forgotten[i] ? [] : `${id}, seed ${seed}`,
      )
    })
    expect(unaware).toEqual([])
  })
})

describe('detection', () => {
  test('all of 5 nodes detect a killed one within 5 s at the median and 8 s at most', () => {
    const times = seeds(Math.min(count, 100)).map((seed) => detectMs(seed, 5, 0) ?? Number.POSITIVE_INFINITY)
    if (FULL) report(`killed among 5: median ${quantile(times, 0.5)}, p99 ${quantile(times, 0.99)}`)
    expect(quantile(times, 0.5)).toBeLessThanOrEqual(5_000)
    expect(quantile(times, 0.99)).toBeLessThanOrEqual(8_000)
  })

  test.each(seeds(10, 1))('with 10 percent loss no node is declared dead in 5 minutes, seed %i', (seed) => {
    const cluster = quietCluster({ seed, hosts: 5, network: { lossPercent: 10, delayMsMax: 30 } })
    const start = cluster.now
    cluster.run(300_000)
    expect(eventsSince(cluster.hosts, 'dead', start)).toBe(0)
  })

  test.each(seeds(20, 2))('a node that stalls for 3 s accuses no other and is not declared dead, seed %i', (seed) => {
    const cluster = quietCluster({ seed, hosts: 5 })
    const start = cluster.now
    const [stalled, ...others] = cluster.hosts
    for (let i = 0; i < 5; i++) {
      stalled!.stall(3_000)
      cluster.run(8_000 + cluster.world.random.float() * 1_000)
    }
    expect(eventsSince([stalled!], 'suspect', start)).toBe(0)
    expect(eventsSince(others, 'dead', start)).toBe(0)
    expect(eventsSince([stalled!], 'stalled', start)).toBeGreaterThan(0)
    expect(cluster.whole).toBe(true)
  })

  test('a node with a constant 300 ms of event loop lag accuses no other', () => {
    const cluster = quietCluster({ seed: 1, hosts: 5 })
    const start = cluster.now
    const [slow] = cluster.hosts
    cluster.run(60_000, () => slow!.stall(300), 350)
    expect(eventsSince(cluster.hosts, 'dead', start)).toBe(0)
    expect(eventsSince([slow!], 'suspect', start)).toBe(0)
  })

  test('a paused node is declared dead, and rejoins when it resumes', () => {
    const cluster = quietCluster({ seed: 1, hosts: 5 })
    const [paused, ...others] = cluster.hosts
    paused!.stall(20_000)
    cluster.run(19_000)
    expect(others.every((host) => host.sees(paused!) === 'dead')).toBe(true)
    expect(cluster.until(() => cluster.whole, 3_000)).not.toBeNull()
    expect(eventsSince([paused!], 'dead', 0)).toBe(0)
  })
})

describe('partitions', () => {
  test.each(seeds(10, 1))('two halves reconnect within 15 s after a one-minute partition, seed %i', (seed) => {
    const cluster = quietCluster({ seed, hosts: 9, network: { lossPercent: (seed % 2) * 20 } })
    const [left, right] = [cluster.hosts.slice(0, 4), cluster.hosts.slice(4)]
    cluster.partition(left, right)
    cluster.run(60_000)
    // A node whose own side also loses packets has a worse health score, and takes longer to declare the others dead.
    const apart = () => left.every((host) => right.every((other) => host.sees(other) === 'dead'))
    expect(cluster.until(apart, 30_000)).not.toBeNull()
    cluster.heal()
    expect(cluster.until(() => cluster.whole, 15_000)).not.toBeNull()
  })

  test('when a partition heals, neither half suspects its own members', () => {
    const cluster = quietCluster({ seed: 3, hosts: 8 })
    cluster.partition(cluster.hosts.slice(0, 4), cluster.hosts.slice(4))
    cluster.run(60_000)
    cluster.heal()
    const start = cluster.now
    cluster.until(() => cluster.whole, 15_000)
    expect(eventsSince(cluster.hosts, 'suspect', start)).toBe(0)
    expect(eventsSince(cluster.hosts, 'dead', start)).toBe(0)
  })

  test('two nodes that cannot reach each other stay alive through a third', () => {
    const cluster = quietCluster({ seed: 4, hosts: 3 })
    const start = cluster.now
    cluster.partition([cluster.hosts[0]!], [cluster.hosts[1]!])
    cluster.run(60_000)
    expect(eventsSince(cluster.hosts, 'suspect', start)).toBe(0)
    expect(cluster.whole).toBe(true)
  })

  test('a node that was down past the retention is no longer probed, but rejoins through its seed', () => {
    const cluster = quietCluster({ seed: 5, hosts: 3, swim: { deadKeepMs: 600_000 } })
    const [, , crashed] = cluster.hosts
    crashed!.crash()
    cluster.run(600_000)
    expect(cluster.hosts[0]!.sees(crashed!)).toBe('dead')
    cluster.run(70_000)
    expect(cluster.hosts[0]!.sees(crashed!)).toBe('unknown')
    expect(cluster.hosts[0]!.events.at(-1)!.event.type).toBe('forgotten')
    crashed!.start()
    expect(cluster.until(() => cluster.whole, 5_000)).not.toBeNull()
  })
})

describe('ids and addresses', () => {
  test('a restart with the same address and id changes only the generation', () => {
    const cluster = quietCluster({ seed: 1, hosts: 4 })
    const start = cluster.now
    cluster.hosts[2]!.crash()
    cluster.run(200)
    cluster.hosts[2]!.start()
    expect(cluster.until(() => cluster.whole, 3_000)).not.toBeNull()
    expect(eventsSince(cluster.hosts, 'restarted', start)).toBe(3)
    expect(eventsSince(cluster.hosts, 'dead', start)).toBe(0)
  })

  test('a restart with a new id leaves the old id dead and the new one alive', () => {
    const cluster = quietCluster({ seed: 2, hosts: 4 })
    const host = cluster.hosts[2]!
    const { id } = host
    host.crash()
    host.wipe()
    host.start()
    expect(cluster.until(() => cluster.whole, 30_000)).not.toBeNull()
    expect(cluster.hosts[0]!.underlay.member(id)?.state).toBe('dead')
  })

  test('the cluster follows a node that restarts on another address', () => {
    const cluster = quietCluster({ seed: 3, hosts: 4 })
    const host = cluster.hosts[2]!
    host.crash()
    cluster.run(20_000)
    host.move()
    host.start()
    expect(cluster.until(() => cluster.whole, 3_000)).not.toBeNull()
    expect(
      cluster.hosts.every((other) => other === host || other.underlay.member(host.id)!.address === host.address),
    ).toBe(true)
  })

  test('a node that lost its incarnation raises it above the one that peers know', () => {
    const cluster = quietCluster({ seed: 4, hosts: 4 })
    const host = cluster.hosts[2]!
    for (let i = 0; i < 5; i++) host.step({ type: 'update', metadata: new Map([['i', `${i}`]]) })
    cluster.run(2_000)
    host.crash()
    host.disk = { ...host.disk, incarnation: 0 }
    host.start()
    expect(cluster.until(() => cluster.whole, 3_000)).not.toBeNull()
    const generation = host.underlay.self.generation
    expect(
      cluster.until(
        () =>
          cluster.hosts.every((other) => other === host || other.underlay.member(host.id)!.generation === generation),
        3_000,
      ),
    ).not.toBeNull()
  })

  test('of two nodes with one id, the later is refused, the first stays, and both report it', () => {
    const cluster = new SimCluster({ seed: 5, hosts: 5 })
    const [, , first, later] = cluster.hosts
    for (const host of cluster.hosts) if (host !== later) host.start()
    cluster.run(5_000)
    later!.id = first!.id
    later!.disk = { ...first!.disk }
    later!.start()
    expect(cluster.until(() => later!.underlay.silent, 5_000)).not.toBeNull()
    expect(later!.events.at(-1)!.event).toEqual({ type: 'duplicate-id', address: first!.address, refused: true })
    expect(first!.events.map(({ event }) => event)).toContainEqual({
      type: 'duplicate-id',
      address: later!.address,
      refused: false,
    })
    cluster.run(5_000)
    expect(first!.underlay.silent).toBe(false)
    expect(cluster.hosts[0]!.underlay.member(first!.id)).toMatchObject({ address: first!.address, state: 'alive' })
  })

  test('leaving is announced immediately and is permanent', () => {
    const cluster = quietCluster({ seed: 6, hosts: 5 })
    const [leaver, ...others] = cluster.hosts
    leaver!.step({ type: 'leave', forever: true })
    expect(cluster.until(() => others.every((host) => host.sees(leaver!) === 'left'), 1_000)).not.toBeNull()
    cluster.run(2_000)
    expect(leaver!.underlay.silent).toBe(true)
    leaver!.crash()
    cluster.run(60_000)
    expect(others.every((host) => host.sees(leaver!) === 'left')).toBe(true)
  })
})

/** Set SCALE=256 to run this measurement. */
test.runIf(process.env.SCALE !== undefined)('scale', () => {
  for (const hosts of process.env.SCALE!.split(',').map(Number)) report(JSON.stringify(measureScale(1, hosts)))
})
