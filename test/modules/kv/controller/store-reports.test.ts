import { expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import type { KeyEntry, KeyEvent, Keys } from '../../../../src/cluster/overlay/index.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import {
  decodeRangeReport,
  decodeStoreReport,
  encodeRangeReport,
  encodeStoreReport,
  type RangeLeaderReport,
} from '../../../../src/kv/controller/store-report-codec.ts'
import { StoreReports } from '../../../../src/kv/controller/store-reports.ts'
import type { RangeDescriptor } from '../../../../src/kv/range/coprocessor.ts'
import { World } from '../../../simulation/simulator/world.ts'

const descriptor = (id: string, confVersion = 1): RangeDescriptor => ({
  id,
  service: 'inbox',
  epoch: { version: 2, confVersion },
  start: Uint8Array.of(97),
  end: undefined,
  replicas: [
    { store: 'h1', replica: 1, role: 'voter' },
    { store: 'h2', replica: 4, role: 'learner' },
  ],
})

const rangeReport = (id: string, rest: Partial<RangeLeaderReport> = {}): RangeLeaderReport => ({
  descriptor: descriptor(id),
  term: 3,
  sizeBytes: 10_000_000_000,
  writeLoad: 12,
  queryLoad: 0,
  splitHint: null,
  middleKey: Uint8Array.of(109),
  lag: { h2: 7 },
  busy: true,
  ...rest,
})

/** A fake overlay in which every key is immediately visible to all nodes. */
function fakeOverlay() {
  const entries = new Map<string, KeyEntry>()
  const watchers: { prefix: string; watcher: (event: KeyEvent) => void }[] = []
  const emit = (event: KeyEvent) => {
    for (const { prefix, watcher } of watchers) if (event.key.startsWith(prefix)) watcher(event)
  }
  const keysOf = (host: string): Keys => ({
    set: (key, value) => {
      const entry = { host: host as NodeId, key, value }
      entries.set(`${host}/${key}`, entry)
      emit({ type: 'set', ...entry })
    },
    delete: (key) => {
      entries.delete(`${host}/${key}`)
      emit({ type: 'deleted', host: host as NodeId, key })
    },
    get: (owner, key) => entries.get(`${owner}/${key}`)?.value ?? null,
    entries: (prefix) => [...entries.values()].filter(({ key }) => key.startsWith(prefix)),
    watch: (prefix, watcher) => {
      watchers.push({ prefix, watcher })
      return () => {}
    },
  })
  return { keysOf, count: () => entries.size }
}

test('a report survives encoding and decoding', () => {
  expect(decodeRangeReport(encodeRangeReport(rangeReport('r1')))).toEqual(rangeReport('r1'))
  const store = { freeBytes: 2 ** 40, diskBytes: 2 ** 41, full: true, draining: false }
  expect(decodeStoreReport(encodeStoreReport(store))).toEqual(store)
  const before = encodeStoreReport({ ...store, diskBytes: 0 }).slice(0, -1)
  expect(decodeStoreReport(before)).toEqual({ ...store, diskBytes: 0 })
})

test('arbitrary bytes decode to null and never throw', () => {
  const random = seededRandom(5)
  const [range, store] = [
    encodeRangeReport(rangeReport('r1')),
    encodeStoreReport({ freeBytes: 1, diskBytes: 9, full: false, draining: true }),
  ]
  for (const whole of [range, store]) {
    for (let i = 0; i < 2_000; i++) {
      const bytes = new Uint8Array(whole.subarray(0, random.below(whole.length + 1)))
      for (let n = random.below(4); n > 0 && bytes.length > 0; n--)
        bytes[random.below(bytes.length)] = random.below(256)
      decodeRangeReport(bytes)
      decodeStoreReport(bytes)
    }
  }
  expect(decodeRangeReport(new Uint8Array(0))).toBeNull()
  const newer = new Uint8Array(range)
  newer[0] = 99
  expect(decodeRangeReport(newer)).toBeNull()
})

test('the higher term wins between two leaders, and a former leader withdraws its report', async () => {
  const world = new World({ seed: 1 })
  const { keysOf } = fakeOverlay()
  const [first, second] = [new StoreReports(keysOf('h1'), world.clock), new StoreReports(keysOf('h2'), world.clock)]
  first.publishRanges([rangeReport('r1', { term: 3 })])
  expect(second.rangesOf('inbox').map(({ epoch }) => epoch.confVersion)).toEqual([1])
  expect(second.rangesOf('dist')).toEqual([])
  second.publishRanges([rangeReport('r1', { term: 4, descriptor: descriptor('r1', 2) })])
  expect(first.ranges().map(({ leader, term }) => [leader, term])).toEqual([['h2', 4]])
  expect(first.rangesOf('inbox')[0]!.epoch.confVersion).toBe(2)
  first.publishRanges([])
  second.publishRanges([])
  expect(first.ranges()).toEqual([])
})

test('tracks the time since the last descriptor change and since the election', async () => {
  const world = new World({ seed: 1 })
  const reports = new StoreReports(fakeOverlay().keysOf('h1'), world.clock)
  const ages = () => reports.ranges().map(({ changedForMs, ledForMs }) => [changedForMs, ledForMs].map(Math.round))
  reports.publishRanges([rangeReport('r1')])
  ages()
  await world.run(5_000)
  expect(ages()).toEqual([[5_000, 5_000]])
  reports.publishRanges([rangeReport('r1', { descriptor: descriptor('r1', 2) })])
  ages()
  await world.run(1_000)
  expect(ages()).toEqual([[1_000, 6_000]])
})

test('publishes placement changes immediately, and rate limits size and load', async () => {
  const world = new World({ seed: 1 })
  const { keysOf } = fakeOverlay()
  const reports = new StoreReports(keysOf('h1'), world.clock)
  let notifications = 0
  reports.watch(() => notifications++)
  const emit = (rest: Partial<RangeLeaderReport>) => {
    const before = notifications
    reports.publishRanges([rangeReport('r1', rest)])
    return notifications - before
  }
  expect(emit({})).toBe(1)
  expect(emit({ writeLoad: 5_000, sizeBytes: 1 })).toBe(0)
  expect(emit({ lag: { h2: 5_000 } })).toBe(1)
  expect(emit({ lag: { h2: 6_000 } })).toBe(0)
  expect(emit({ lag: { h2: 6_000 }, busy: false })).toBe(1)
  await world.run(11_000)
  expect(emit({ lag: { h2: 6_000 }, busy: false, writeLoad: 13 })).toBe(0)
  expect(emit({ lag: { h2: 6_000 }, busy: false, writeLoad: 5_000 })).toBe(1)
})

test('the newest descriptor of a range is the gossiped one only if its epoch is higher', () => {
  const reports = new StoreReports(fakeOverlay().keysOf('h1'), new World({ seed: 1 }).clock)
  reports.publishRanges([rangeReport('r1', { descriptor: descriptor('r1', 5) })])
  const confVersionOf = (id: string, cached: number) => reports.newest(descriptor(id, cached)).epoch.confVersion
  expect([confVersionOf('r1', 4), confVersionOf('r1', 6), confVersionOf('r2', 4)]).toEqual([5, 6, 4])
})
