import { expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import { ClientWindow, OPENING } from '../../../../src/inbox/feed/core/client-window.ts'

interface Model {
  /** The number of messages that the client works on at the same time. */
  lanes: number
  jobMs: (nowMs: number) => number
  batch?: number
  opening?: typeof OPENING.alone
}

/** Feeds a client from an endless backlog for 5 minutes. Returns its rate and its longest wait in the last 2. */
function run({ lanes, jobMs, batch = 1, opening }: Model) {
  const window = new ClientWindow(opening)
  const sentMs: number[] = []
  const due = new Map<number, number[]>()
  const finished: number[] = []
  let [started, busy, acknowledged, counted, waitMs] = [0, 0, 0, 0, 0]
  for (let nowMs = 0; nowMs < 300_000; nowMs += 10) {
    const isCounted = nowMs >= 180_000
    for (const id of due.get(nowMs) ?? []) {
      busy--
      if (isCounted) counted++
      if (finished.push(id) < batch) continue
      for (const each of finished.splice(0)) window.acknowledged(each, sentMs.length - acknowledged++, nowMs)
    }
    window.probe(sentMs.length - acknowledged, nowMs)
    while (sentMs.length - acknowledged < Math.min(window.limit, 32_766))
      window.sent(sentMs.length, sentMs.push(nowMs) - acknowledged, nowMs)
    for (; busy < lanes && started < sentMs.length; busy++) {
      const atMs = nowMs + 10 * Math.ceil(jobMs(nowMs) / 10)
      if (isCounted) waitMs = Math.max(waitMs, nowMs - sentMs[started]!)
      if (!due.has(atMs)) due.set(atMs, [])
      due.get(atMs)!.push(started++)
    }
  }
  return { perSecond: counted / 120, waitMs }
}

const random = seededRandom(1)

test.each<[string, Model, number, number]>([
  ['short jobs', { lanes: 1, jobMs: () => 20 }, 50, 2_500],
  ['uneven jobs', { lanes: 1, jobMs: () => 10 + 10 * random.below(19) }, 10, 6_000],
  ['long jobs', { lanes: 1, jobMs: () => 500 }, 2, 4_500],
  ['jobs that become slower', { lanes: 1, jobMs: (nowMs) => (nowMs < 20_000 ? 10 : 200) }, 5, 2_500],
  ['a pause', { lanes: 1, jobMs: (nowMs) => (nowMs === 200_000 ? 3_000 : 20) }, 49, 6_000],
  ['a pool', { lanes: 200, jobMs: () => 100 }, 2_000, 2_500],
  ['a pool with long jobs', { lanes: 500, jobMs: () => 10 + random.below(10_000) }, 100, 60_000],
  [
    'a pool that becomes slower',
    { lanes: 300, jobMs: (nowMs) => (nowMs < 9_000 ? 400 : 4_000 + random.below(2_000)) },
    60,
    20_000,
  ],
  ['a pool with jobs of 1 to 10 s', { lanes: 1_100, jobMs: () => 1_000 + random.below(9_000) }, 200, 20_000],
  ['a pool with equal long jobs', { lanes: 500, jobMs: () => 5_000 }, 100, 20_000],
  [
    'a pool in a group, whose first jobs are quick',
    { lanes: 30, jobMs: (nowMs) => (nowMs === 0 ? 10 : 8_000 + random.below(4_000)), opening: OPENING.shallow },
    3,
    30_000,
  ],
  ['batches in a group', { lanes: 100, jobMs: () => 100, batch: 100, opening: OPENING.shallow }, 1_000, 2_500],
  ['slow batches', { lanes: 1, jobMs: () => 10, batch: 1_000 }, 100, 60_000],
])('a client with %s keeps its rate, and its messages wait for a bounded time', (_name, model, perSecond, waitMs) => {
  const result = run(model)
  expect(result.perSecond).toBeGreaterThan(0.9 * perSecond)
  expect(result.waitMs).toBeLessThan(waitMs)
})

test("a batch is recognized although Nagle's algorithm delays all but its first acknowledgement", () => {
  const window = new ClientWindow()
  for (let id = 1; id <= 32; id++) window.sent(id, id, 0)
  window.probe(32, 600)
  for (let id = 33; id <= window.limit; id++) window.sent(id, id, 600)
  for (let id = 1; id <= 1_000; id++) window.acknowledged(id, 1_025 - id, id === 1 ? 610 : 650)
  expect([window.activity.batch, window.activity.isBatching]).toEqual([1_024, true])
})
