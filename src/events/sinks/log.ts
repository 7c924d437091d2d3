import type { Logger } from '../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { TokenBucket } from '../../base/scheduling/token-bucket.ts'
import type { Clock } from '../../base/time/clock.ts'
import { EVENTS } from '../catalogue.ts'
import type { BrokerEvent, EventPlugin } from '../contract.ts'
import { EventFilter } from './filter.ts'
import { SinkCounts } from './metrics.ts'
import type { SinkOptions } from './options.ts'

/**
 * An event sink that logs every broker event that passes its filter, up to `perSecondMax` per second. In contrast,
 * `EventLog` logs only a few events of each type per period.
 */
export class LogSink implements EventPlugin, MetricSource {
  readonly name: string
  readonly types: EventPlugin['types']
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #filter: EventFilter
  readonly #rate: TokenBucket
  readonly #counts = new SinkCounts()

  constructor(name: string, options: SinkOptions, clock: Clock, logger: Logger) {
    this.name = name
    this.#clock = clock
    this.#logger = logger
    this.#filter = new EventFilter(options)
    this.#rate = new TokenBucket(options.perSecondMax, 0)
    this.types = this.#filter.types
  }

  report(event: BrokerEvent): void {
    if (!this.#filter.accepts(event)) return
    if (!this.#rate.tryTake(this.#clock.monotonic())) {
      this.#counts.lost++
      return
    }
    this.#counts.taken++
    const { type, tenant, clientId, reasonCode, detail } = event
    const fields = { sink: this.name, event: type, tenant, clientId, reasonCode, ...detail }
    this.#logger.info(fields, EVENTS[type].sentence)
  }

  collect(sink: MetricSink): void {
    this.#counts.collect(sink, this.name)
  }
}
