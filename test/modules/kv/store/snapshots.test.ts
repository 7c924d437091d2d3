import { expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { MemoryEngine } from '../../../../src/kv/engine/memory/engine.ts'
import { type SnapshotSourceReplica, Snapshots } from '../../../../src/kv/store/lifecycle/snapshots.ts'
import { emptyWriteBatch } from '../../../../src/kv/store/write-batch.ts'
import { DESCRIPTOR, LIMITS, offerOf, put, records } from '../snapshot/fixture.ts'

/** Starts a snapshot of more than ten chunks, each of which takes `readMs`. */
async function setup(readMs: number, credit: number) {
  const engine = new MemoryEngine()
  await engine.write({ writes: [...records(), put('inbox', DESCRIPTOR.start!, 'x'.repeat(900))], sync: true })
  const time = { nowMs: 0 }
  const chunksAtMs: number[] = []
  const snapshots = new Snapshots({
    engine,
    log: silentLogger,
    limits: LIMITS,
    bytesPerSecond: undefined,
    clock: { monotonic: () => time.nowMs },
    outbox: {
      send: (_store, packet) => {
        if (packet.type !== 'snapshot' || packet.message.type !== 'chunk') return
        chunksAtMs.push(time.nowMs)
        time.nowMs += readMs
      },
    },
    registry: { admit: () => 'needless' },
    runQueue: { schedule: () => {}, wake: () => {} },
  })
  const host = {
    descriptor: DESCRIPTOR,
    halted: null,
    scrub: { audit: { checkMetadata: () => {} }, compare: () => ({ outcome: 'alone', bytes: 0, cancel: () => {} }) },
    group: { leads: true, config: { learners: [] }, term: 4, replica: 1, noteSnapshotBytes: (_bytes: number) => {} },
    snapshot: () => offerOf(1).snapshot,
  }
  snapshots.request(host as unknown as SnapshotSourceReplica, 2, 's2')
  snapshots.begin()
  snapshots.pump(emptyWriteBatch())
  snapshots.receive('s2', true, { type: 'credit', stream: 1, upTo: credit })
  return { snapshots, time, chunksAtMs }
}

test('a sender with slow reads leaves half of the time for writes, whatever its credit', async () => {
  const { snapshots, time, chunksAtMs } = await setup(10, 3)
  snapshots.pump(emptyWriteBatch())
  expect(snapshots.waitMs()).toBe(10)
  for (; time.nowMs < 100; time.nowMs++) snapshots.pump(emptyWriteBatch())
  expect(chunksAtMs).toEqual([0, 20, 40])
})

test('a sender whose loop runs rarely reads for longer, up to a limit', async () => {
  const { snapshots, time, chunksAtMs } = await setup(2, 100)
  for (time.nowMs of [0, 10, 100]) snapshots.pump(emptyWriteBatch())
  expect(chunksAtMs).toEqual([0, 10, 12, 14, 100, 102, 104, 106, 108])
})
