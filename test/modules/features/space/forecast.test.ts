import { expect, test } from 'vitest'
import { SAMPLE_MS, SpaceForecast, type StoredData } from '../../../../src/features/space/forecast.ts'

const GIB = 2 ** 30
const DAY = 86_400
/** Space is short below 10 GiB. */
const DISK = { diskBytes: 100 * GIB, freeBytes: 40 * GIB }

function after(
  seconds: number,
  dataAt: (second: number) => Partial<StoredData>,
  replicasAt: (second: number) => string | null = () => 'inbox-1',
): SpaceForecast {
  const forecast = new SpaceForecast()
  for (let second = 0; second <= seconds; second += SAMPLE_MS / 1_000)
    forecast.add({ queues: 0, retained: 0, streams: 0, ...dataAt(second) }, replicasAt(second), second * 1_000)
  return forecast
}

const gibPerDay = (second: number): number => (GIB * second) / DAY

test('a stream that grows by 1 GiB a day takes 30 days for 30 GiB', () => {
  const forecast = after(600, (second) => ({ streams: gibPerDay(second) }))
  expect(forecast.secondsLeft({ ...DISK, compactionBytes: 0 })).toBe(2_600_000)
})

test('a queue also uses the headroom of its compaction, unless the engine needs none', () => {
  const forecast = after(600, (second) => ({ queues: gibPerDay(second) }))
  expect(forecast.secondsLeft({ ...DISK, compactionBytes: 12.5 * GIB })! / DAY).toBeCloseTo(10, 0)
  expect(forecast.secondsLeft(DISK)! / DAY).toBeCloseTo(30, 0)
})

test('queues use no more headroom than the engine states, but retained messages do', () => {
  const disk = { ...DISK, compactionBytes: 12.5 * GIB, queueCompactionBytesMax: 14.5 * GIB }
  expect(after(600, (second) => ({ queues: gibPerDay(second) })).secondsLeft(disk)).toBe(1_600_000)
  expect(after(600, (second) => ({ retained: gibPerDay(second) })).secondsLeft(disk)! / DAY).toBeCloseTo(10, 0)
})

test.each<[string, SpaceForecast]>([
  ['a burst of less than a minute', after(50, (second) => ({ queues: second * 1e6 }))],
  ['constant data', after(600, () => ({ queues: GIB }))],
  ['shrinking data', after(600, (second) => ({ queues: GIB - second * 1_000 }))],
  ['growth that needs more than a year', after(600, (second) => ({ streams: second }))],
  ['growth that ended an hour ago', after(4_300, (second) => ({ queues: Math.min(second, 600) * 1e6 }))],
  [
    'a replica that arrives',
    after(
      600,
      (second) => ({ streams: second < 300 ? 0 : GIB }),
      (second) => (second < 300 ? 'inbox-1' : 'inbox-1,stream-1'),
    ),
  ],
  [
    'the count after a start',
    after(
      600,
      (second) => ({ queues: Math.min(second, 100) * 1e7 }),
      (second) => (second < 100 ? null : 'inbox-1'),
    ),
  ],
])('%s gives no forecast', (_, forecast) => {
  expect(forecast.secondsLeft(DISK)).toBeNull()
})

test('a disk that is short has no time left, whatever grows', () => {
  expect(new SpaceForecast().secondsLeft({ ...DISK, freeBytes: 9 * GIB })).toBe(0)
})
