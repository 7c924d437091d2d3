import { describe, expect, test, vi } from 'vitest'
import type { MetricSink } from '../../../../src/base/metrics.ts'
import type { Family, Write } from '../../../../src/kv/engine/engine.ts'
import { ScanTimeout } from '../../../../src/kv/engine/scan.ts'
import { appliedKey, descriptorKey, markKey } from '../../../../src/kv/range/schema.ts'
import { entryKey } from '../../../../src/kv/store/replica/raft-schema.ts'
import type { StoreOptions } from '../../../../src/kv/store/store.ts'
import type { Packet } from '../../../../src/kv/store/transport/packet.ts'
import { SimulatedCluster } from '../../../simulation/simulator/cluster.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { bytes, Toy, ToyObserver, type ToyQuery } from '../toy.ts'

const RANGE = 'inbox-1'
const DAMAGE = {
  missing: { type: 'delete', key: bytes('kz') },
  extra: { type: 'put', key: bytes('kzz'), value: bytes('x') },
  changed: { type: 'put', key: bytes('kz'), value: bytes('y') },
} satisfies Record<string, Write>

/** Starts a range with `values` values of 100 kB, followed by the key `z`. A query for that key counts as an export. */
async function setup({
  voters = 3,
  values = 12,
  lazyResults = false,
  ...store
}: Partial<StoreOptions> & { voters?: number; values?: number; lazyResults?: boolean } = {}) {
  const world = new World({ seed: 3, network: { lossPercent: 0, delayMsMin: 1, delayMsMax: 1 } })
  const sent: { from: string; to: string; packet: Packet }[] = []
  const cluster = new SimulatedCluster({
    world,
    stores: ['s1', 's2', 's3', 's4'],
    voters,
    codec: true,
    coprocessor: () => Object.assign(new Toy(), { lazyResults, isExport: ({ key }: ToyQuery) => key === 'z' }),
    makeObserver: () => new ToyObserver(),
    store: {
      scrubIntervalMs: 60_000,
      limits: { logBytesGroup: 50_000, logBytesMax: 100_000 },
      ...store,
    },
    sending: (from, to, packets) => sent.push(...packets.map((packet) => ({ from, to, packet }))),
  })
  const client = cluster.client()
  const append = (key: string, word = 'x') =>
    world.resolve(client.mutate(bytes(`k${key}`), { type: 'append', key, word }))
  const fill = async (prefix: string, count: number) => {
    for (let i = 0; i < count; i++) await append(`${prefix}${i}`, 'w'.repeat(100_000))
  }
  await fill('a', values)
  await append('z')
  await world.run(1_000)
  const leader = cluster.leader(RANGE)!
  const [follower, third] = ['s1', 's2', 's3'].filter((each) => each !== leader) as [string, string]
  const stats = (name: string) => cluster.store(name).ranges()[0]
  const members = () => stats(cluster.leader(RANGE) ?? 's4')?.descriptor.replicas.map((each) => each.store)
  return {
    world,
    cluster,
    sent,
    append,
    fill,
    leader,
    follower,
    third,
    stats,
    members,
    read: () => world.resolve(client.query(bytes('kz'), { key: 'z' })),
    damage: (name: string, write: Write = DAMAGE.missing, family: Family = 'inbox') =>
      world.resolve(cluster.engine(name).write({ writes: [{ family, write }], sync: true })),
    hasRecord: (name: string) => cluster.engine(name).get('inbox', bytes('kz')) !== undefined,
    untilRemoved: (name: string, ms: number) => world.runUntil(() => members()?.includes(name) === false, ms),
    addLearner: (name: string) =>
      world.resolve(cluster.store(leader).change(RANGE, [{ store: name, role: 'learner' }])),
    snapshotMessages: (name: string) =>
      sent.flatMap(({ from, packet }) => (from === name && packet.type === 'snapshot' ? packet.message.type : [])),
    metric(name: string, wanted: string): number {
      const values = new Map<string, unknown>()
      const set = (metric: string, _help: string, value: unknown) => void values.set(metric, value)
      cluster.store(name).collect({ counter: set, gauge: set, histogram: set } as MetricSink)
      return values.get(`flockmq_scrub_${wanted}`) as number
    },
  }
}

describe('the periodic pass', () => {
  const cases = (['leader', 'follower'] as const).flatMap((role) =>
    Object.entries(DAMAGE).map(([kind, write]) => ({ role, kind, write })),
  )

  test.each(cases)('outvotes an idle $role with a $kind record within a minute', async ({ role, write }) => {
    const it = await setup()
    await it.damage(it[role], write)
    await it.untilRemoved(it[role], 70_000)
    expect(it.members()).toHaveLength(2)
    expect(await it.read()).toBe('x')
  })

  test.each(['leader', 'follower'] as const)('waits for a %s whose reads time out, and halts nothing', async (role) => {
    const it = await setup()
    const engine = it.cluster.engine(it[role])
    const open = engine.cursor.bind(engine)
    const cursor = vi.spyOn(engine, 'cursor').mockImplementation((family, bounds, options) => {
      if (options?.msMax !== undefined) throw new ScanTimeout()
      return open(family, bounds, options)
    })
    await it.world.run(130_000)
    expect(it.metric(it[role], 'age_seconds')).toBeGreaterThan(120)
    expect(it.members()!.map((name) => it.stats(name)!.halted)).toEqual([null, null, null])
    expect(await it.read()).toBe('x')
    cursor.mockRestore()
    await it.world.run(60_000)
    expect(it.metric(it[role], 'age_seconds')).toBeLessThan(60)
  })

  test('verifies a restarted replica within seconds', async () => {
    const it = await setup()
    await it.damage(it.follower)
    it.cluster.crash(it.follower)
    it.cluster.start(it.follower)
    await it.untilRemoved(it.follower, 5_000)
    expect(it.members()).toHaveLength(2)
  })

  test('leaves an idle group asleep, and reads at most 1.5 MiB a second', async () => {
    const it = await setup({ values: 100 })
    await it.world.runUntil(() => it.metric(it.follower, 'bytes_total') > 0, 60_000)
    it.sent.length = 0
    await it.world.run(3_000)
    expect(it.metric(it.follower, 'bytes_total')).toBeLessThan(6 * 2 ** 20)
    await it.world.run(66_000)
    for (const name of it.members()!) {
      expect(it.metric(name, 'passes_total')).toBe(2)
      expect(it.metric(name, 'age_seconds')).toBeLessThan(12)
    }
    expect(it.sent.filter(({ packet }) => packet.type === 'raft')).toEqual([])
  })

  test('is continued by the next leader', async () => {
    const it = await setup({ values: 100 })
    await it.damage(it.third)
    await it.world.runUntil(() => it.metric(it.follower, 'bytes_total') > 8e6, 70_000)
    await it.world.resolve(it.cluster.store(it.leader).transfer(RANGE, it.follower))
    await it.untilRemoved(it.third, 10_000)
    expect(it.metric(it.follower, 'bytes_total')).toBeLessThan(12e6)
  })

  test('stops the range and erases nothing until a third voter decides', async () => {
    const it = await setup()
    it.cluster.crash(it.third)
    await it.damage(it.leader)
    await it.world.run(90_000)
    for (const name of [it.leader, it.follower]) expect(it.stats(name)!.halted).toContain('no checksum has a majority')
    await expect(it.read()).rejects.toThrow('is stopped')
    it.cluster.start(it.third)
    await it.untilRemoved(it.leader, 30_000)
    expect(await it.read()).toBe('x')
  })

  test.each([false, true])('lets a sole voter outvote its learner only if that is a cache: %s', async (isCache) => {
    const it = await setup({ voters: 1, isCache: () => isCache })
    await it.addLearner('s2')
    await it.world.run(2_000)
    await it.damage('s2')
    await it.world.run(80_000)
    expect(it.members()).toEqual(isCache ? ['s1'] : ['s1', 's2'])
    expect(it.stats('s1')!.halted === null).toBe(isCache)
    // The operator decides the dispute by discarding the damaged copy.
    it.cluster.crash('s2')
    it.cluster.loses('s2')
    it.cluster.start('s2')
    await it.untilRemoved('s2', 40_000)
    expect(await it.read()).toBe('x')
  })

  test.each([
    ['log entry', 'raft', entryKey(RANGE, 3)],
    ['applied index', 'meta', appliedKey('inbox', RANGE)],
    ['sequence number', 'meta', null],
  ] as const)('finds a missing %s', async (_, family, key) => {
    const it = await setup({ values: 0 })
    const marks = { start: markKey('inbox', RANGE, ''), end: markKey('inbox', RANGE, '~') }
    await it.damage(it.follower, key === null ? { type: 'deleteRange', ...marks } : { type: 'delete', key }, family)
    await it.untilRemoved(it.follower, 70_000)
    expect(it.members()).toHaveLength(2)
  })

  test('finds a changed descriptor although lazy results are always waiting', async () => {
    const it = await setup({ values: 0, lazyResults: true, scrubIntervalMs: 5_000 })
    await it.append('b')
    await it.damage(it.follower, { type: 'put', key: descriptorKey('inbox', RANGE), value: bytes('x') }, 'meta')
    for (let i = 0; i < 30; i++) {
      await it.append('b')
      await it.world.run(210)
    }
    expect(it.members()?.sort()).toEqual([it.leader, it.third].sort())
  })

  test('leaves the last good copy to win if two replicas find their own damage', async () => {
    const it = await setup({ values: 0 })
    for (const name of [it.leader, it.follower])
      await it.damage(name, { type: 'delete', key: entryKey(RANGE, 3) }, 'raft')
    await it.world.runUntil(() => it.members()?.length === 1, 120_000)
    await it.world.resolve(it.cluster.store(it.third).change(RANGE, [{ store: 's4', role: 'learner' }]))
    await it.world.runUntil(() => it.hasRecord('s4'))
    expect(await it.read()).toBe('x')
  })
})

describe('a snapshot', () => {
  test('of a damaged leader is never completed', async () => {
    const it = await setup({ values: 100, scrubIntervalMs: undefined })
    await it.damage(it.leader)
    await it.addLearner('s4')
    await it.world.runUntil(() => it.stats('s4') !== undefined, 60_000)
    expect(it.hasRecord('s4')).toBe(true)
    expect(it.snapshotMessages(it.leader)).not.toContain('end')
  })

  async function withStaleFollower() {
    const it = await setup({ scrubIntervalMs: undefined })
    it.cluster.crash(it.follower)
    await it.fill('b', 10)
    return it
  }

  test('of a damaged leader is not offered to a replica that has data', async () => {
    const it = await withStaleFollower()
    await it.damage(it.leader)
    it.cluster.start(it.follower)
    await it.world.run(30_000)
    expect(it.stats(it.leader)!.halted).toContain('no checksum has a majority')
    expect(it.snapshotMessages(it.leader)).not.toContain('offer')
  })

  test('is sent without a witness if the quorum needs it', async () => {
    const it = await withStaleFollower()
    it.cluster.crash(it.third)
    it.cluster.start(it.follower)
    await it.append('z', 'y')
    expect(it.snapshotMessages(it.leader)).toContain('end')
    expect(await it.read()).toBe('x y')
  })
})

describe('a backup', () => {
  test.each(['missing', 'changed'] as const)('does not get a %s record from the leader', async (kind) => {
    const it = await setup({ scrubIntervalMs: undefined })
    await it.damage(it.leader, DAMAGE[kind])
    expect(await it.read()).toBe('x')
  })

  test('can have the local replica verified', async () => {
    const it = await setup({ scrubIntervalMs: undefined })
    const verify = (name: string) => it.world.resolve(it.cluster.store(name).verify(RANGE))
    await verify(it.follower)
    await it.damage(it.follower)
    await expect(verify(it.follower)).rejects.toThrow("differs from the majority's")
    await verify(it.leader)
  })
})
