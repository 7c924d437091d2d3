import type { MetricSink, MetricSource } from '../base/metrics.ts'
import type { KeySpace } from '../kv/client/client.ts'
import type { RangeBytes } from '../tenant/usage/range-bytes.ts'
import type { DelayedOutlet, DropReason } from './batch-publisher.ts'
import { DelayedScheduler, type SchedulerParts } from './delayed-scheduler.ts'
import { claimTime, nextDueMs } from './due-time.ts'
import { DelayedObserver } from './observer.ts'
import type { DelayedRanges } from './ranges.ts'
import { commandBytes } from './store/codec.ts'
import { type DelayedCoprocessor, delayedCoprocessor } from './store/coprocessor.ts'
import { type DelayedClientParts, DelayedStoreClient } from './store-client.ts'

export interface DelayedOptions
  extends DelayedClientParts,
    Pick<SchedulerParts, 'led' | 'isHeld' | 'watchHeld' | 'delay' | 'log'> {
  serve(
    coprocessor: DelayedCoprocessor,
    observer: DelayedObserver,
    options: { commandBytes: typeof commandBytes },
  ): DelayedRanges
  space: KeySpace
}

/** The delayed messages of one node: its replicas, its client, and the scheduler for the ranges that it leads. */
export class DelayedNode implements MetricSource {
  readonly client: DelayedStoreClient
  readonly #options: DelayedOptions
  readonly #observer = new DelayedObserver()
  readonly bytes: RangeBytes = this.#observer.bytes
  readonly #ranges: DelayedRanges
  #scheduler: DelayedScheduler | null = null
  #published = 0
  readonly #dropped: Record<DropReason, number> = {
    'not-authorized': 0,
    banned: 0,
    quota: 0,
    'rule-refused': 0,
    undeliverable: 0,
  }

  constructor(options: DelayedOptions) {
    this.#options = options
    this.#ranges = options.serve(delayedCoprocessor, this.#observer, { commandBytes })
    this.client = new DelayedStoreClient(this.#ranges, options.space, options)
  }

  /** Starts to publish due messages. */
  start(outlet: DelayedOutlet): void {
    const report: DelayedOutlet['report'] = (due, dropped) => {
      if (dropped === null) this.#published++
      else this.#dropped[dropped]++
      outlet.report(due, dropped)
    }
    const own = { ranges: this.#ranges, observer: this.#observer, outlet: { ...outlet, report } }
    this.#scheduler = new DelayedScheduler({ ...this.#options, ...own })
  }

  async stop(msMax: number): Promise<void> {
    await this.#scheduler?.stop(msMax)
  }

  collect(sink: MetricSink): void {
    const led = this.#options.led()
    const civil = claimTime(this.#options.clock)
    const nowMs = this.#options.clock.now()
    const total = { messages: 0, bytes: 0, overdueMs: 0 }
    for (const [range, tenants] of this.#observer.ranges) {
      if (!led.has(range)) continue
      for (const [tenant, update] of tenants) {
        total.messages += update.messages
        total.bytes += update.bytes
        if (this.#options.isHeld?.(tenant)) continue
        total.overdueMs = Math.max(total.overdueMs, nowMs - nextDueMs(update, civil))
      }
    }
    const { stored, cancelled } = this.client.counts
    sink.gauge('flockmq_delayed_messages', 'Delayed messages in ranges that this node leads', total.messages)
    sink.gauge('flockmq_delayed_bytes', 'Bytes of delayed messages in ranges that this node leads', total.bytes)
    const overdueHelp = 'Time since the oldest unpublished delayed message was due, in ranges that this node leads'
    sink.gauge('flockmq_delayed_overdue_seconds', overdueHelp, total.overdueMs / 1_000)
    sink.counter('flockmq_delayed_stored_total', 'Delayed messages accepted by this node', stored)
    sink.counter('flockmq_delayed_cancelled_total', 'Delayed messages cancelled through this node', cancelled)
    sink.counter('flockmq_delayed_published_total', 'Delayed messages published when due', this.#published)
    for (const [reason, count] of Object.entries(this.#dropped)) {
      sink.counter('flockmq_delayed_dropped_total', 'Delayed messages dropped when due', count, { reason })
    }
    const retries = this.#scheduler?.retries ?? 0
    sink.counter('flockmq_delayed_retries_total', 'Failed attempts to publish a batch of delayed messages', retries)
  }
}
