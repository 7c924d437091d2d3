import { expect, test } from 'vitest'
import { QueueingDelay } from '../../../../src/base/scheduling/queueing-delay.ts'

function feed(delay: QueueingDelay, name: string, latencyMs: number, fromMs: number, toMs: number) {
  for (let nowMs = fromMs; nowMs <= toMs; nowMs += 20) delay.record(name, latencyMs, nowMs)
}

test('a constant latency is no delay, however long it is and whatever other sources take', () => {
  const delay = new QueueingDelay()
  feed(delay, 'near', 1, 0, 1_000)
  feed(delay, 'far', 800, 0, 1_000)
  expect(delay.longestMs(1_000)).toBe(0)
})

test('the delay is the growth of the slowest source, and one outlier counts for a quarter', () => {
  const delay = new QueueingDelay()
  feed(delay, 'a', 10, 0, 1_000)
  feed(delay, 'b', 100, 0, 1_000)
  delay.record('a', 410, 1_000)
  expect(delay.longestMs(1_000)).toBe(100)
  feed(delay, 'b', 400, 1_000, 2_000)
  expect(delay.longestMs(2_000)).toBeCloseTo(300)
})

test('a source without a recent sample does not count', () => {
  const delay = new QueueingDelay()
  feed(delay, 'a', 10, 0, 100)
  feed(delay, 'a', 500, 100, 1_000)
  expect(delay.longestMs(1_500)).toBeGreaterThan(400)
  expect(delay.longestMs(1_501)).toBe(0)
})

test('a latency that lasts becomes the baseline within 20 s', () => {
  const delay = new QueueingDelay()
  feed(delay, 'a', 10, 0, 100)
  feed(delay, 'a', 500, 120, 19_900)
  expect(delay.longestMs(19_900)).toBeCloseTo(490)
  feed(delay, 'a', 500, 19_920, 20_100)
  expect(delay.longestMs(20_100)).toBeCloseTo(0)
})
