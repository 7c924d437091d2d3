import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import type { Clock } from '../../base/time/clock.ts'
import { BACKPRESSURE_REASONS, type BackpressureObserver, type BackpressureReason } from '../connection/backpressure.ts'

/** Counts the held clients by reason. It also adds up their time, because a scrape misses most short holds. */
export class BackpressureMetrics implements BackpressureObserver, MetricSource {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #totals = new Map(BACKPRESSURE_REASONS.map((reason) => [reason, { clients: 0, heldMs: 0, atMs: 0 }]))

  constructor(clock: Pick<Clock, 'monotonic'>) {
    this.#clock = clock
  }

  changed(from: BackpressureReason | null, to: BackpressureReason | null): void {
    if (from !== null) this.#current(from).clients--
    if (to !== null) this.#current(to).clients++
  }

  collect(sink: MetricSink): void {
    for (const reason of BACKPRESSURE_REASONS) {
      const { clients, heldMs } = this.#current(reason)
      sink.gauge('flockmq_mqtt_backpressure_clients', 'Clients that backpressure holds now', clients, { reason })
      const help = 'Time for which backpressure has held clients, summed over the clients'
      sink.counter('flockmq_mqtt_backpressure_seconds_total', help, heldMs / 1_000, { reason })
    }
  }

  #current(reason: BackpressureReason): { clients: number; heldMs: number } {
    const total = this.#totals.get(reason)!
    const nowMs = this.#clock.monotonic()
    total.heldMs += total.clients * (nowMs - total.atMs)
    total.atMs = nowMs
    return total
  }
}
