import { describe, expect, onTestFinished, test, vi } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import { Outbound } from '../../../src/mqtt/session/outbound.ts'
import { PositionWriter } from '../../../src/mqtt/subscriptions/stream-positions.ts'
import { Reader } from '../../../src/stream/read/reader.ts'
import { StreamStoreClient } from '../../../src/stream/store-client.ts'
import { RUNS_LONG_TESTS } from '../../suite/long.ts'
import { slowedBy } from './budget.ts'
import { LivenessWatch } from './liveness.ts'
import { connected, type ScriptedClient, TENANT } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { until } from './spread-cluster.ts'
import { runStreams, type StreamRunOptions } from './stream-check.ts'
import { routeRetransmissionsAgain } from './unrecorded-routing.ts'
import { BrokerWorld } from './world.ts'

describe('under faults', () => {
  test('every record is read once and in order through splits, merges, moves and expiry', async () => {
    const counts = await runStreams(2, { nodes: 4, durationMs: RUNS_LONG_TESTS ? 6_000 : 3_000 })
    expect(counts.streamRepeatedAfterFailure).toBe(0)
    for (const name of [
      'segment split',
      'streamExpired',
      'streamDeletedByAge',
      'streamDeletedBySize',
      'streamRedelivered',
    ]) {
      expect(counts[name], name).toBeGreaterThan(0)
    }
  })

  test('every record is read once and in order through crashes and partitions', { tags: 'long' }, async () => {
    const meanMs = { crash: 2_500, 'symmetric partition': 4_000, split: 500 }
    const counts = await runStreams(2, { nodes: 3, durationMs: 6_000, meanMs })
    expect(counts.streamRecords).toBeGreaterThan(20)
  })
})

test('a QoS 2 publish is recorded once although it is routed again', { tags: 'long' }, async () => {
  routeRetransmissionsAgain()
  const counts = await runStreams(1, { nodes: 3, durationMs: 3_000, meanMs: {} })
  expect(counts.streamRecords).toBeGreaterThan(20)
})

describe('a planted bug is caught', { tags: 'long' }, () => {
  const SHORT: StreamRunOptions = { nodes: 3, meanMs: {}, settleMsMax: 3_000 }
  const { position, offer } = Reader.prototype
  const { sendRecord } = Outbound.prototype
  const { append } = StreamStoreClient.prototype

  test.each<[string, RegExp, () => void]>([
    [
      'the stored position is one record ahead',
      /M14: gap/,
      () => {
        vi.spyOn(Reader.prototype, 'position').mockImplementation(function (this: Reader) {
          const { id, offsets } = position.call(this)
          return { id, offsets: offsets.map((offset) => offset + 1) }
        })
      },
    ],
    [
      'the position is not stored when a connection ends',
      /M14: repeat/,
      () => {
        vi.spyOn(PositionWriter.prototype, 'close').mockImplementation(() => {})
      },
    ],
    [
      'the position passes a QoS 0 record without a PUBACK',
      /M14: (gap|lost).* stream-qos0/,
      () => {
        vi.spyOn(Outbound.prototype, 'sendRecord').mockImplementation(function (
          this: Outbound,
          record,
          retain,
          ids,
          sent,
        ) {
          return sendRecord.call(this, record, retain, ids, record.qos === 0 ? null : sent)
        })
      },
    ],
    [
      'a live record is offered twice',
      /M14: repeat/,
      () => {
        vi.spyOn(Reader.prototype, 'offer').mockImplementation(function (this: Reader, record) {
          if (record.offset === 20) offer.call(this, record)
          offer.call(this, record)
        })
      },
    ],
    [
      'appends overtake each other',
      /M14: order/,
      () => {
        let count = 0
        const held: (() => void)[] = []
        vi.spyOn(StreamStoreClient.prototype, 'append').mockImplementation(function (this: StreamStoreClient, ...args) {
          held.push(() => append.apply(this, args))
          if (++count > 200 || held.length === 8) for (const release of held.splice(0).reverse()) release()
        })
      },
    ],
    [
      'a retransmitted QoS 2 publish is recorded again',
      /M14: doubled/,
      () => {
        routeRetransmissionsAgain()
        vi.spyOn(StreamStoreClient.prototype, 'append').mockImplementation(function (
          this: StreamStoreClient,
          stream,
          partition,
          entry,
          done,
        ) {
          append.call(this, stream, partition, { ...entry, dedup: null }, done)
        })
      },
    ],
    [
      'expired records are not counted',
      /M14: .* were counted/,
      () => {
        vi.spyOn(Reader.prototype, 'reportGap').mockImplementation(() => {})
      },
    ],
  ])('%s', async (_, violation, plant) => {
    onTestFinished(() => void vi.restoreAllMocks())
    plant()
    await expect(untilCaught()).rejects.toThrow(violation)
  })

  async function untilCaught(): Promise<void> {
    for (let seed = 1; seed <= 6; seed++) await runStreams(seed, { ...SHORT, durationMs: 1_000 + seed * 1_000 })
  }
})

test('a stalled reader and a hundred replays do not hold up live traffic', { tags: 'long' }, async () => {
  const RECORDS = 500
  const it = await settle(new BrokerWorld({ seed: 2, nodes: 3, costs: slowedBy(0) }))
  const { world, machines } = it
  const [first, second] = [machines[0]!, machines[1]!]
  const definition = { name: 's', filters: ['t/#'], retentionMs: 3_600_000, retentionBytes: 2 ** 30, partitions: 2 }
  await world.resolve(first.node!.dataPlane.parts.streams.catalog.create({ ...definition, tenant: TENANT as TenantId }))
  const publisher = await connected(it, second, { id: 'publisher' })
  await world.resolve(
    Promise.all(Array.from({ length: RECORDS }, (_, at) => publisher.publish(`t/${at % 7}`, `${at}`))),
  )
  const live = await connected(it, first, { id: 'live', filters: ['t/live'] })
  const stalled = await connected(it, first, { id: 'stalled', filters: ['$stream/s@earliest'] })
  stalled.line.stop()
  const readers: ScriptedClient[] = []
  while (readers.length < 100) readers.push(await connected(it, first, { id: `reader${readers.length}` }))
  for (const { budget } of machines) Object.assign(budget!.costs, slowedBy(5))
  const liveness = new LivenessWatch(it)
  /** Returns the time until a publish is both acknowledged and delivered. */
  const roundTripMs = async () => {
    const [sentMs, count] = [world.elapsedMs, live.got.length]
    expect((await world.resolve(publisher.publish('t/live', 'live'))).code).toBe(0)
    await world.runUntil(() => live.got.length > count, 10_000)
    return world.elapsedMs - sentMs
  }
  const quietMs = await roundTripMs()

  for (const reader of readers) void reader.subscribe('$stream/s@earliest')
  const busyMs: number[] = []
  while (readers.some(({ got }) => got.length < RECORDS) && busyMs.length < 2_000) busyMs.push(await roundTripMs())
  expect(busyMs.length).toBeGreaterThan(10)
  // The replays keep the node's core busy for about 6 s.
  expect(Math.max(...busyMs)).toBeLessThan(quietMs + 400)
  expect(liveness.incidents).toEqual([])

  stalled.line.go()
  const total = RECORDS + live.got.length
  await until(it, () => [stalled, ...readers].every(({ got }) => got.length === total))
})
