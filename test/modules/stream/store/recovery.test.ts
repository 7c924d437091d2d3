import { expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { planRecovery, recoveryWrites } from '../../../../src/kv/store/offline/unsafe-recovery.ts'
import { StreamObserver } from '../../../../src/stream/observer.ts'
import { StreamReaders } from '../../../../src/stream/read/readers.ts'
import { STREAM_RECOVERY, streamCoprocessor } from '../../../../src/stream/store/coprocessor.ts'
import { partitionName, segmentKey } from '../../../../src/stream/store/schema.ts'
import { StreamStoreClient } from '../../../../src/stream/store-client.ts'
import { SimulatedCluster } from '../../../simulation/simulator/cluster.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { ClusterOfOne, EXISTING_KEY_SPACE } from '../../../support/cluster-of-one.ts'
import { readParts } from '../../../support/scheduler.ts'
import { Consumer } from '../read/consumer.ts'
import { messageOf, STREAM } from './harness.ts'

test.each(['record', 'split'])(
  'readers skip nothing after the recovery of a replica whose log ends with a %s',
  async (last) => {
    const world = new World({ seed: 1, network: { lossPercent: 0, delayMsMin: 0.2, delayMsMax: 2 } })
    const { clock, random } = world
    const stores = ['s1', 's2', 's3']
    const cluster = new SimulatedCluster({
      world,
      stores,
      coprocessor: () => streamCoprocessor,
      makeObserver: () => new StreamObserver(),
    })
    const store = new StreamStoreClient(cluster.client(), EXISTING_KEY_SPACE, new StreamObserver(), () => new Set())
    const append = async (...topics: string[]) => {
      for (const topic of topics) {
        const entry = { message: messageOf(topic), dedup: null }
        await world.resolve(new Promise((resolve) => store.append(STREAM, 0, entry, resolve)))
      }
    }
    await world.resolve(store.configure(STREAM))
    await append('a')
    await world.run(2_000)
    const leader = cluster.leader('stream-1')!
    const [survivor, other] = stores.filter((name) => name !== leader) as [string, string]
    await append('b')
    // The survivor syncs the entry, but writes its result only after 20 ms.
    await world.run(10)
    if (last === 'split') {
      // The survivor stores the split, but never learns that it is committed.
      world.network.cut(survivor, leader)
      world.network.cut(other, leader)
      void cluster
        .store(leader)
        .split('stream', segmentKey(partitionName(STREAM, 0), 1))
        .catch(() => {})
      await world.run(20)
    }
    cluster.crash(survivor)
    world.network.heal()
    await append('lost', 'lost', 'lost')
    for (const name of [leader, other]) cluster.crash(name)

    cluster.machine(survivor).restart()
    const engine = cluster.machine(survivor).disk('db')
    const plans = planRecovery(engine, survivor)
    expect(plans.map(({ applied, last }) => applied < last)).toEqual([true])
    const writes = recoveryWrites(engine, survivor, plans[0]!, [STREAM_RECOVERY])
    await world.resolve(engine.write({ writes, sync: true }))
    cluster.start(survivor)
    const fresh = ['c', 'd', 'e', 'f']
    await append(...fresh)
    expect(cluster.store(survivor).ranges()).toHaveLength(last === 'split' ? 2 : 1)

    const readers = new StreamReaders({
      peers: new ClusterOfOne('reader', clock, world.defer).peers,
      store,
      catalog: { get: () => STREAM, watch: () => () => {} },
      clock,
      random,
      defer: (callback) => void clock.after(0, callback),
      ...readParts(clock, (callback) => void clock.after(0, callback)),
      events: { report() {} },
      log: silentLogger,
    })
    const open = (offset: number) =>
      new Consumer(readers, STREAM, { position: { id: STREAM.id, offsets: [offset] }, credit: 0 })
    const consumers = [open(5), open(1)]
    await world.run(1_000)
    const gauges = new Map<string, number>()
    readers.collect({ counter() {}, gauge: (name, _, value) => void gauges.set(name, value), histogram() {} })
    expect(gauges.get('flockmq_stream_reader_lag_max_messages')).toBe(5)
    for (const consumer of consumers) consumer.grant(100)
    await world.run(1_000)
    expect(consumers.map(({ got }) => got.map(({ message }) => message.topic))).toEqual([fresh, ['b', ...fresh]])
    expect(consumers[1]!.got[0]!.offset).toBe(1)

    await world.resolve(store.configure({ ...STREAM, version: 2, retentionMs: 1 }))
    open(1).grant(100)
    await world.run(1_000)
    expect(readers.list(STREAM.tenant, STREAM.name).map(({ missed }) => missed)).toEqual([0, 0, 5])
  },
)
