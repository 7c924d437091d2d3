import { describe, expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import { MATCH_LEASE } from '../../../../src/kv/lease/index.ts'
import { MatchLeases } from '../../../../src/kv/lease-driver/match-leases.ts'
import type { WatchedReplica } from '../../../../src/kv/store/replica-observer.ts'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { fewerInCi } from '../../../suite/long.ts'
import { bytes } from '../toy.ts'
import { MATCH_BUGS } from './match-bugs.ts'
import { MatchRig, matchChaos } from './match-chaos.ts'

test('waiting for the lease holders adds little latency to a route change', async () => {
  const rig = new MatchRig({})
  const { world } = rig
  await world.resolve(rig.add('a'))
  await world.runUntil(() => rig.able())
  await world.run(2_000)
  rig.waits.length = 0
  for (let i = 0; i < 20; i++) {
    await world.resolve(rig.add('a'))
    for (const store of rig.stores) rig.match(store, 'a')
  }
  await world.run(1)
  expect(rig.refused).toBe(0)
  // Two round trips of at most 4 ms, two writes of at most 5 ms, and a report.
  expect(Math.max(...rig.waits)).toBeLessThan(30)
})

describe('a lazy learner', () => {
  async function withLearner(voters: number): Promise<MatchRig> {
    const rig = new MatchRig({ stores: ['s1', 's2', 's3', 's4'], voters })
    await rig.addLearners(['s4'])
    await rig.world.run(2_000)
    rig.waits.length = 0
    return rig
  }

  async function addAndMatch(rig: MatchRig, count: number): Promise<void> {
    for (let i = 0; i < count; i++) {
      await rig.world.resolve(rig.add('a'))
      rig.match('s4', 'a')
    }
    await rig.world.run(1)
    expect(rig.refused).toBe(0)
  }

  test.each([1, 3])('gets one append per entry, and rarely acknowledges or syncs, voters=%i', async (voters) => {
    const rig = await withLearner(voters)
    const counts = new Map<string, number>()
    rig.onPacket = (from, to, packet) => {
      if (packet.type !== 'raft' || (from !== 's4' && to !== 's4')) return
      counts.set(packet.message.type, (counts.get(packet.message.type) ?? 0) + 1)
    }
    const before = rig.cluster.engine('s4').stats().batches
    await addAndMatch(rig, 300)
    const heartbeats = counts.get('heartbeat')!
    expect(heartbeats).toBeLessThan(30)
    // Each heartbeat leads to one acknowledgement. One more heartbeat may have been sent before the counting began.
    expect(counts.get('append')).toBeLessThanOrEqual(300 + heartbeats + 1)
    expect(counts.get('append-answer')).toBeLessThanOrEqual(heartbeats + 1)
    expect(rig.cluster.engine('s4').stats().batches - before).toBeLessThanOrEqual(heartbeats + 1)
  })

  /** Adds a route every ms. Returns the number of log entries that the routes took. */
  async function entriesFor(rig: MatchRig, count: number): Promise<number> {
    const lastIndex = () => rig.cluster.store('s1').ranges()[0]!.lastIndex
    const before = lastIndex()
    for (let i = 0; i < count; i++) {
      void rig.add('a')
      await rig.world.run(1)
    }
    return lastIndex() - before
  }

  test('gets the next entry only after it has applied the previous one', async () => {
    const rig = await withLearner(1)
    const index = (store: string) => rig.cluster.store(store).ranges()[0]!.index
    let aheadMax = 0
    rig.onPacket = () => {
      aheadMax = Math.max(aheadMax, index('s1') - index('s4'))
    }
    rig.world.network.options.delayMsMax = 20
    expect(await entriesFor(rig, 300)).toBeLessThan(30)
    expect(aheadMax).toBe(1)
  })

  test('holds back each entry for only 100 ms while it is stalled', async () => {
    const rig = await withLearner(1)
    rig.pause('s4', 5_000, false)
    expect(await entriesFor(rig, 700)).toBeGreaterThanOrEqual(6)
    expect(rig.waits).toEqual([])
    // The responses are sent as soon as its lease has expired.
    await rig.world.run(MATCH_LEASE.leaseMs - 700 + 50)
    expect(rig.waits).toHaveLength(700)
  })

  test('delays no response while its disk hangs', async () => {
    const rig = await withLearner(3)
    rig.cluster.engine('s4').hang()
    await addAndMatch(rig, 300)
    expect(Math.max(...rig.waits)).toBeLessThan(30)
  })

  test('gets the entries that it lost in a crash again before it matches', async () => {
    const rig = await withLearner(3)
    const { world, cluster } = rig
    const applied = () => cluster.store('s4').ranges()[0]!.index
    cluster.engine('s4').hang()
    await addAndMatch(rig, 20)
    const before = applied()
    cluster.crash('s4')
    cluster.start('s4')
    expect(applied()).toBeLessThan(before)
    await world.runUntil(() => rig.hasLease('s4', 'a'))
    rig.match('s4', 'a')
    await addAndMatch(rig, 1)
  })

  test('has persisted its log by the time that it counts towards a quorum', async () => {
    const rig = await withLearner(1)
    const { world, cluster } = rig
    await addAndMatch(rig, 20)
    await world.resolve(cluster.store('s1').change('inbox-1', [{ store: 's4', role: 'voter' }]))
    await addAndMatch(rig, 1)
    const { lastIndex } = cluster.store('s1').ranges()[0]!
    cluster.crash('s4')
    cluster.start('s4')
    expect(cluster.store('s4').ranges()[0]!.lastIndex).toBe(lastIndex)
  })
})

test('a single replica matches and responds immediately, without a timer, until another replica joins', async () => {
  const rig = new MatchRig({ stores: ['s1', 's2'], voters: 1 })
  const { world, cluster } = rig
  await world.resolve(rig.add('a'))
  expect(rig.waits[0]).toBeLessThan(20)
  // The lease expires and is granted again on demand.
  for (let i = 0; i < 3; i++) {
    await world.run(5_000)
    expect(rig.hasLease('s1', 'a')).toBe(false)
    cluster.leases('s1').want()
    expect(rig.hasLease('s1', 'a')).toBe(true)
  }
  await world.resolve(cluster.store('s1').change('inbox-1', [{ store: 's2', role: 'learner' }]))
  await world.runUntil(() => rig.hasLease('s2', 'a'))
  await world.resolve(rig.add('a'))
  for (const store of rig.stores) rig.match(store, 'a')
  // From now on responses are held back, because the other replica is unreachable.
  world.network.partition(['s1', 'client-1', 'client-2'], ['s2'])
  rig.waits.length = 0
  await world.resolve(rig.add('a'))
  expect(rig.waits[0]).toBeGreaterThan(1_000)
  expect(rig.hasLease('s2', 'a')).toBe(false)
})

test('a single replica responds promptly at every moment around the end of its own lease', async () => {
  const rig = new MatchRig({ stores: ['s1'], voters: 1 })
  const { world, cluster } = rig
  await world.resolve(rig.add('a'))
  for (let ageMs = 1_000; ageMs <= 1_700; ageMs += 10) {
    await world.run(5_000)
    cluster.leases('s1').want()
    await world.run(ageMs)
    await world.resolve(rig.add('a'))
  }
  expect(rig.waits).toHaveLength(72)
  expect(Math.max(...rig.waits)).toBeLessThan(250)
})

test('a partitioned leader fails its held responses, and the next leader responds', async () => {
  const rig = new MatchRig({})
  const { world, cluster } = rig
  await world.resolve(rig.add('a'))
  await world.runUntil(() => rig.able())
  const leader = cluster.leader('inbox-1')!
  const others = rig.stores.filter((store) => store !== leader)
  // The entry commits, but one lease holder does not report that it has applied it.
  rig.loses = { range: 'inbox-1', store: leader }
  const added = rig.add('a')
  await world.run(200)
  world.network.partition([leader], [...others, 'client-1', 'client-2'])
  rig.loses = null
  await world.resolve(added)
  expect(cluster.leader('inbox-1')).not.toBe(leader)
  for (const store of rig.stores) rig.match(store, 'a')
  expect(rig.refused).toBe(1)
  await world.run(1)
})

/** Transfers the range's leadership to `store` and waits until it leads. */
async function ledBy({ world, cluster }: MatchRig, range: string, store: string): Promise<void> {
  await world.runUntil(() => cluster.leader(range) !== null)
  for (let leader = cluster.leader(range); leader !== store; leader = cluster.leader(range)) {
    if (leader !== null)
      void cluster
        .store(leader)
        .transfer(range, store)
        .catch(() => {})
    await world.run(100)
  }
}

/** s3 holds a lease and is partitioned away before a new leader acknowledges a route change. */
async function leaderBehind(rig: MatchRig): Promise<void> {
  const { world } = rig
  await ledBy(rig, 'inbox-1', 's1')
  await world.resolve(rig.add('a'))
  await world.runUntil(() => rig.hasLease('s3', 'a'))
  world.network.partition(['s1', 's2', 'client-1', 'client-2'], ['s3'])
  await ledBy(rig, 'inbox-1', 's2')
  const added = rig.add('a')
  for (let ms = 0; ms < 2_000; ms += 5) {
    rig.match('s3', 'a')
    await world.run(5)
  }
  await world.resolve(added)
}

/**
 * s3 holds a lease only on the right range, and is partitioned away after it has logged the freeze but before it
 * applies it.
 */
async function mergeBehind(rig: MatchRig): Promise<void> {
  const { world, cluster } = rig
  for (const range of ['inbox-1', 'inbox-2']) await ledBy(rig, range, 's1')
  rig.loses = { range: 'inbox-1', store: 's3' }
  await world.resolve(rig.add('p'))
  await world.run(3_000)
  expect([rig.hasLease('s3', 'a'), rig.hasLease('s3', 'p')]).toEqual([false, true])
  const right = () =>
    cluster
      .store('s3')
      .ranges()
      .find(({ descriptor }) => descriptor.id === 'inbox-2')!
  const before = right().lastIndex
  const merged = cluster.store('s1').merge('inbox-1', 'inbox-2')
  await world.runUntil(() => right().lastIndex > before)
  // s3 acknowledges the append and then receives nothing more.
  world.network.cut('s1', 's3')
  world.network.cut('s2', 's3')
  await world.resolve(merged)
  const added = rig.add('p')
  for (let ms = 0; ms < 2_000; ms += 5) {
    rig.match('s3', 'p')
    await world.run(5)
  }
  await world.resolve(added)
}

test('a new leader holds responses until the leases of the previous leader expire', async () => {
  const rig = new MatchRig({})
  await leaderBehind(rig)
  expect(rig.matched).toBeGreaterThan(10)
})

test('after a merge, responses wait for leases on the right range', async () => {
  const rig = new MatchRig({ splits: ['km'] })
  await mergeBehind(rig)
  expect(rig.matched).toBeGreaterThan(10)
})

/** A fake replica whose range state the test controls. */
function fake(id: string, [start, end]: (string | undefined)[]) {
  const bound = (key: string | undefined) => (key === undefined ? undefined : bytes(key))
  const range = {
    descriptor: { id, start: bound(start), end: bound(end) },
    merge: { taking: null, frozen: null as { left: string; index: number } | null },
    applied: { index: 1 },
  }
  const group = {
    leads: true,
    established: true,
    term: 1,
    alone: true,
    nextReplica: 2,
    replica: 1,
    leaderStore: 'n1',
    status: () => ({ commit: range.applied.index }),
  }
  const confirm = (done: (leads: boolean) => void) => done(true)
  return { id, range, group, confirm }
}

test('a frozen range may be matched only while its left neighbour has a lease too', () => {
  const world = new World({ seed: 1 })
  const { clock, random } = world
  const leases = new MatchLeases({ name: 'n1', clock, random, log: silentLogger, send: () => {} })
  const [left, right] = [fake('left', [undefined, 'm']), fake('right', ['m', undefined])]
  const watchers = [left, right].map((replica) => leases.watch(replica as unknown as WatchedReplica))
  let changes = 0
  leases.onChange(() => changes++)
  for (const watcher of watchers) watcher.leaderChanged()
  const held = () => leases.spans().map(({ range, untilMs }) => [range, untilMs > leases.now()])
  expect(changes).toBeGreaterThan(0)
  expect(held()).toEqual([
    ['left', true],
    ['right', true],
  ])
  right.range.merge.frozen = { left: 'elsewhere', index: 2 }
  right.range.applied.index = 2
  const before = changes
  watchers[1]!.applied(2)
  expect(changes).toBeGreaterThan(before)
  expect(held()).toEqual([
    ['left', true],
    ['right', false],
  ])
  right.range.merge.frozen = { left: 'left', index: 2 }
  watchers[1]!.applied(2)
  expect(held()).toEqual([
    ['left', true],
    ['right', true],
  ])
  watchers[0]!.closed()
  expect(held()).toEqual([['right', false]])
})

test('a suspend of the machine invalidates the leases, and a step of the wall clock does not', () => {
  const world = new World({ seed: 1 })
  let suspendedMs = 0
  const clock = { ...world.clock, suspendedMs: () => suspendedMs }
  const leases = new MatchLeases({
    name: 'n1',
    clock,
    random: seededRandom(1),
    log: silentLogger,
    send: () => {},
  })
  const replica = fake('all', [])
  leases.watch(replica as unknown as WatchedReplica).leaderChanged()
  leases.want()
  const held = () => leases.now() < leases.spans()[0]!.untilMs
  expect(held()).toBe(true)
  world.jumpWallClock(5_000)
  expect(held()).toBe(true)
  world.jumpWallClock(-5_000)
  expect(held()).toBe(true)
  suspendedMs += 40
  expect(held()).toBe(false)
})

describe('under random faults', () => {
  for (const seed of seeds(6, 1)) {
    test(`a replica with a lease never misses an acknowledged route, seed=${seed}`, async () => {
      await matchChaos(seed)
    })
  }
})

describe('a planted bug is caught', () => {
  const runs: Record<string, (seed: number) => Promise<unknown>> = {
    'after a merge, leases on the right range are ignored': (seed) =>
      mergeBehind(new MatchRig({ seed, splits: ['km'] })),
    'a new leader does not wait for the leases of the previous leader': (seed) => leaderBehind(new MatchRig({ seed })),
  }
  test.each(fewerInCi(Object.entries(MATCH_BUGS), 2))('%s', async (name, plant) => {
    const take = plant()
    try {
      let found: Error | null = null
      for (let seed = 1; seed <= 12 && found === null; seed++) {
        await (runs[name] ?? matchChaos)(seed).catch((error: Error) => {
          found = error
        })
      }
      expect(found).toMatchObject({ message: expect.stringMatching(/ matches "\w" without /) })
    } finally {
      take()
    }
  })
})
