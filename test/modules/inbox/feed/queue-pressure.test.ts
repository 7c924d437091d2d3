import { expect, test } from 'vitest'
import { QueuePressure } from '../../../../src/inbox/feed/core/queue-pressure.ts'

test.each([
  ['30 s of acknowledgements', 0, 0.5, 100, 600],
  ['no more with a long keep-alive', 600, 1, 100, 600],
  ['those of a third of a short keep-alive', 15, 0.5, 100, 100],
  ['no more than has arrived', 0, 1, 1, 30],
  ['nothing for a standing backlog', 0, 1, 0, 0],
  ['nothing below a quarter of the limit', 0, 0.24, 100, 0],
])('a client that acknowledges 20 a second may hold %s', (_name, keepAliveSeconds, fill, arrivalsPerSecond, window) => {
  const pressure = new QueuePressure(keepAliveSeconds)
  for (let second = 0; second < 100; second++)
    pressure.report({ tail: second * arrivalsPerSecond, messages: 10_000 * fill, fill }, 20 * second, 1_000 * second)
  expect(pressure.window).toBe(window)
})

test('what a client acknowledged before its queue began to fill opens nothing', () => {
  const pressure = new QueuePressure()
  pressure.report({ tail: 0, messages: 0, fill: 0 }, 0, 0)
  pressure.report({ tail: 9_000, messages: 0, fill: 0 }, 9_000, 1_000)
  pressure.report({ tail: 18_000, messages: 8_990, fill: 0.9 }, 9_010, 2_000)
  expect(pressure.window).toBe(10)
})
