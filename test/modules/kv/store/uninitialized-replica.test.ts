import { expect, test } from 'vitest'
import { compareBytes } from '../../../../src/kv/engine/bytes.ts'
import type { Batch } from '../../../../src/kv/engine/engine.ts'
import type { RangeDescriptor } from '../../../../src/kv/range/coprocessor.ts'
import { emptyRange } from '../../../../src/kv/snapshot/index.ts'
import { markerKey } from '../../../../src/kv/snapshot/schema.ts'
import { RangeLog } from '../../../../src/kv/store/replica/range-log.ts'
import { uninitializedRecord } from '../../../../src/kv/store/replica/uninitialized-replica.ts'
import type { Packet } from '../../../../src/kv/store/transport/packet.ts'
import { SimulatedCluster } from '../../../simulation/simulator/cluster.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { WatchedEngine } from '../../../simulation/stores/watched-engine.ts'
import { bytes, Toy, ToyObserver } from '../toy.ts'
import { converged, LEFT, RIGHT, setup } from './merge-setup.ts'

test('a partial snapshot is cleared at startup, except for keys that another range now owns', async () => {
  const { world, cluster, append, read } = setup({ stores: ['s1'] })
  await world.resolve(append('z', 'x'))
  const engine = cluster.engine('s1')
  const descriptor: RangeDescriptor = {
    id: 'inbox-9',
    service: 'inbox',
    epoch: { version: 2, confVersion: 2 },
    start: undefined,
    end: undefined,
    replicas: [{ store: 's1', replica: 2, role: 'learner' }],
  }
  const snapshot = { index: 5, term: 1 }
  const writes = [
    ...emptyRange(descriptor, { replica: 2, snapshot, boundaries: [{}] }, []),
    uninitializedRecord(descriptor, 2, snapshot),
    ...RangeLog.begin(engine, descriptor.id, 0, 0).writes.map((write) => ({ family: 'raft', write }) as const),
  ]
  await world.resolve(engine.write({ writes, sync: true }))
  cluster.crash('s1')
  cluster.start('s1')
  await world.run(200)
  expect(await world.resolve(read('z'))).toBe('x')
})

test('a delayed snapshot from before a split does not create an uninitialized replica a second time', async () => {
  const world = new World({ seed: 1, network: { lossPercent: 0, delayMsMin: 0.2, delayMsMax: 2 } })
  const late: Packet[] = []
  let delays = true
  const cluster = new SimulatedCluster({
    world,
    stores: ['s1', 's2', 's3', 's4'],
    voters: 3,
    coprocessor: () => new Toy(),
    makeObserver: () => new ToyObserver(),
    altering: (packets) =>
      packets.filter((each) => {
        const isLate = delays && each.type === 'snapshot' && !each.toSender
        if (isLate) late.push(each)
        return !isLate
      }),
  })
  const client = cluster.client()
  const append = (key: string) => client.mutate(bytes(`k${key}`), { type: 'append', key, word: 'x' })
  await world.resolve(Promise.all([append('a'), append('z')]))
  const leader = cluster.leader('inbox-1')!
  await world.resolve(cluster.store(leader).change('inbox-1', [{ store: 's4', role: 'learner' }]))
  await world.runUntil(() => late.length > 0)
  await world.resolve(cluster.store(leader).split('inbox', bytes('km')))
  // Wait until both ranges have offered their snapshots.
  await world.runUntil(() => late.length > 1)
  delays = false
  cluster.store('s4').receive(leader, late.slice(0, 1))
  const served = () => cluster.store('s4').ranges().length
  await world.runUntil(() => served() === 2, 30_000)
  await world.run(1_000)
  cluster.crash('s4')
  cluster.start('s4')
  expect(served()).toBe(2)
  await world.resolve(Promise.all([append('a'), append('z')]))
  await world.runUntil(() => (cluster.observer('s4') as ToyObserver).state.get('kz') === 'x x')
})

test('a replica that is installing a snapshot votes when the sender dies', async () => {
  const world = new World({ seed: 1, network: { lossPercent: 0, delayMsMin: 0.2, delayMsMax: 2 } })
  const stores = ['s1', 's2', 's3']
  let chunks = 0
  const cluster = new SimulatedCluster({
    world,
    stores,
    coprocessor: () => new Toy(),
    makeObserver: () => new ToyObserver(),
    store: { snapshotBytesPerSecond: 600_000, limits: { logBytesGroup: 100_000, logBytesMax: 200_000 } },
    sending: (_from, _to, packets) => {
      for (const each of packets) if (each.type === 'snapshot' && each.message.type === 'chunk') chunks++
    },
  })
  const client = cluster.client()
  const append = (key: string, word: string) => client.mutate(bytes(`k${key}`), { type: 'append', key, word })
  await world.resolve(append('a', 'x'))
  const leader = cluster.leader('inbox-1')!
  const offline = stores.find((each) => each !== leader)!
  cluster.crash(offline)
  for (let i = 0; i < 20; i++) await world.resolve(append(`${i}`, 'w'.repeat(100_000)))
  cluster.start(offline)
  await world.runUntil(() => chunks > 5)
  cluster.crash(leader)
  const deadMs = world.clock.monotonic()
  expect((await world.resolve(append('a', 'y')))?.length).toBe(2)
  // Allow for an election and a new snapshot, but not for the 30 s sender timeout.
  expect(world.clock.monotonic() - deadMs).toBeLessThan(12_000)
})

test('a snapshot that is cancelled during its final write is installed, and survives a restart', async () => {
  const world = new World({ seed: 1, network: { lossPercent: 0, delayMsMin: 1, delayMsMax: 1 } })
  const marker = markerKey('inbox', 'inbox-1')
  let stream = 0
  let cancelled = false
  const submitted = ({ writes }: Batch): void => {
    if (!writes.some(({ write }) => write.type === 'delete' && compareBytes(write.key, marker) === 0)) return
    const message = { type: 'cancel', stream, reason: 'the leader has changed' } as const
    cluster.store('s2').receive('s1', [{ type: 'snapshot', service: 'inbox', toSender: false, message }])
    cancelled = true
  }
  const cluster = new SimulatedCluster({
    world,
    stores: ['s1', 's2'],
    voters: 1,
    coprocessor: () => new Toy(),
    makeObserver: () => new ToyObserver(),
    starting: (_store, engine) =>
      new WatchedEngine(engine, { submitted, persisted: () => {}, freeBytes: () => Number.POSITIVE_INFINITY }),
    sending: (_from, _to, packets) => {
      for (const each of packets) if (each.type === 'snapshot') stream = each.message.stream
    },
  })
  await world.resolve(cluster.client().mutate(bytes('ka'), { type: 'append', key: 'a', word: 'x' }))
  await world.resolve(cluster.store('s1').change('inbox-1', [{ store: 's2', role: 'learner' }]))
  await world.runUntil(() => cancelled)
  // Without the leader, no second snapshot can repair the replica.
  cluster.crash('s1')
  await world.run(1_000)
  expect(cluster.store('s2').ranges()).toHaveLength(1)
  cluster.crash('s2')
  cluster.start('s2')
  expect((cluster.observer('s2') as ToyObserver).state.get('ka')).toBe('x')
})

test("a new replica's term survives the removal of its predecessor in the same write batch", async () => {
  const { world, cluster, append } = setup({ splits: [] })
  await world.resolve(append('a', 'x'))
  for (const store of ['s1', 's2']) cluster.crash(store)
  await world.run(1_000)
  const { descriptor } = cluster.store('s3').ranges()[0]!
  const replicas = descriptor.replicas.map((each) =>
    each.store === 's3' ? { store: 's3', replica: 9, role: 'learner' as const } : each,
  )
  const replaced: Packet = {
    type: 'descriptor',
    descriptor: { ...descriptor, replicas, epoch: { ...descriptor.epoch, confVersion: 5 } },
  }
  const message = { type: 'heartbeat', from: 1, to: 9, term: 50, commit: 0, round: 0, quiesce: false } as const
  // The first packet removes the old replica, and the second creates the new one.
  cluster.store('s3').receive('s1', [replaced, replaced, { type: 'raft', range: LEFT, message }])
  await world.run(1_000)
  expect(RangeLog.open(cluster.engine('s3'), LEFT)?.hardState.term).toBe(50)
})

test('a merge followed by a split, both waiting for a slow disk, creates the child once', async () => {
  const held = setup()
  const { world, cluster, append, lead, merge, ranges, observed } = held
  await world.resolve(Promise.all([append('a', 'x'), append('z', 'x')]))
  for (const range of [LEFT, RIGHT]) await lead(range, 's1')
  const merged = merge()
  await world.runUntil(() => ranges('s1').length === 1)
  cluster.engine('s3').hang()
  await world.resolve(merged)
  await world.resolve(cluster.store('s1').split('inbox', bytes('kt')))
  await world.resolve(append('z', 'y'))
  // On the disk of s3, the left range ends before the child's keys, and it does so again after the split.
  expect(ranges('s3')).toContain('inbox-1 [, km)')
  const child = cluster
    .store('s1')
    .ranges()
    .find(({ descriptor }) => descriptor.id !== LEFT)!
  cluster.store('s3').receive('s1', [{ type: 'descriptor', descriptor: child.descriptor }])
  await world.run(100)
  cluster.engine('s3').resume()
  await converged(held)
  expect([ranges('s3'), observed('s3').get('kz'), cluster.health()]).toEqual([ranges('s1'), 'x y', []])
})
