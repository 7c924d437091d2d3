/** The broker's own event-loop delay over the measured window, read from its Prometheus page. */

import type { Progress, Spec } from '../../../src/loadgen/spec.ts'
import type { Broker } from '../brokers/index.ts'

const answerTimeoutMs = 10_000

export interface EventLoopWatch {
  /** Call for each progress line. It scrapes the metrics when the load starts, and again shortly before it ends. */
  onLine(line: Progress): void
  /** Returns `eventLoopP99Ms`, or an empty object if the broker does not expose the metric. */
  metrics(): Promise<Record<string, number>>
}

/**
 * FlockMQ reports the delay since the previous scrape. The first scrape therefore starts the period and the second
 * gives the result, with none in between that would shorten it.
 */
export function watchEventLoop(broker: Broker, spec: Spec): EventLoopWatch {
  const url = `http://${broker.target.host}:${broker.target.apiPort}/metrics`
  const secondAt = spec.warmup + spec.seconds - 1
  let first: Promise<number | null> | null = null
  let second: Promise<number | null> | null = null
  return {
    onLine({ at }) {
      if (broker.target.apiPort === 0) return
      if (first === null) first = readP99Seconds(url)
      else if (at >= secondAt) second ??= readP99Seconds(url)
    },
    async metrics() {
      const seconds = await (second ?? first)
      return seconds === null ? {} : { eventLoopP99Ms: seconds * 1000 }
    },
  }
}

async function readP99Seconds(url: string): Promise<number | null> {
  try {
    const page = await fetch(url, { signal: AbortSignal.timeout(answerTimeoutMs) })
    return eventLoopP99Seconds(await page.text())
  } catch {
    return null
  }
}

/** Value of `flockmq_event_loop_delay_seconds{quantile="0.99"}`, other labels allowed. */
export function eventLoopP99Seconds(page: string): number | null {
  const found = /^flockmq_event_loop_delay_seconds\{[^}\n]*quantile="0\.99"[^}\n]*\}\s+(\S+)/m.exec(page)?.[1]
  const value = found === undefined ? Number.NaN : Number(found)
  return Number.isFinite(value) ? value : null
}
