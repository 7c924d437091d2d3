import { setTimeout as delay } from 'node:timers/promises'
import { expect, onTestFinished, test } from 'vitest'
import type { MetricSink } from '../../../src/base/metrics.ts'
import { EventLoopDelay } from '../../../src/telemetry/event-loop-delay.ts'

test('a stall that begins right after the start or after a scrape is sampled', async () => {
  const monitor = new EventLoopDelay()
  monitor.start()
  onTestFinished(() => monitor.stop())
  for (const after of ['the start', 'a scrape']) {
    const blockedUntil = performance.now() + 90
    while (performance.now() < blockedUntil);
    await delay(20)
    const quantiles: number[] = []
    const sink: Pick<MetricSink, 'gauge'> = { gauge: (_name, _help, seconds) => void quantiles.push(seconds) }
    monitor.collect(sink as MetricSink)
    expect(quantiles.at(-1), after).toBeGreaterThan(0.06)
  }
})
