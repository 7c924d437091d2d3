import { randomBytes } from 'node:crypto'
import { errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { describeStatus, HttpClient, type HttpEnvironment } from '../../base/net/http-client.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { backoffMs } from '../../base/scheduling/backoff.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { BrokerEvent, EventPlugin } from '../contract.ts'
import { EventFilter } from './filter.ts'
import { SinkCounts } from './metrics.ts'
import type { SinkOptions } from './options.ts'

const DEADLINE_MS = 10_000
const RESPONSE_BYTES_MAX = 64 * 1024
/** Bounds of the delay before a failed webhook request is retried. The delay doubles after each failure. */
const PAUSE_MS_MIN = 500
const PAUSE_MS_MAX = 30_000

/**
 * Posts events to a webhook in order and in batches, one request at a time. A failed batch is retried with the same
 * `batch` id until it is accepted. Meanwhile up to `waitingMax` events are queued, and further ones are dropped and
 * counted.
 */
export class WebhookSink implements EventPlugin, MetricSource {
  readonly name: string
  readonly types: EventPlugin['types']
  readonly #options: SinkOptions
  readonly #logger: Logger
  readonly #filter: EventFilter
  readonly #client: HttpClient
  readonly #counts = new SinkCounts()
  /** A random prefix that makes batch ids unique across processes and restarts. */
  readonly #batchPrefix = randomBytes(6).toString('hex')
  #waiting: BrokerEvent[] = []
  /** The batch of events that is being posted to the webhook or waiting for a retry. */
  #batch: readonly BrokerEvent[] | null = null
  #batches = 0
  readonly #sending: BackgroundTask
  #failures = 0
  /** The retry delay that the webhook's last response requested with `Retry-After`. */
  #retryAfterMs = 0

  constructor(name: string, options: SinkOptions, clock: Clock, logger: Logger, environment?: HttpEnvironment) {
    this.name = name
    this.#options = options
    this.#sending = new BackgroundTask(clock, () => this.#send())
    this.#logger = logger
    this.#filter = new EventFilter(options)
    this.types = this.#filter.types
    this.#client = new HttpClient({
      clock,
      environment,
      url: options.url!,
      headers: options.headers,
      deadlineMs: DEADLINE_MS,
      connectionsMax: 1,
      responseBytesMax: RESPONSE_BYTES_MAX,
      truncatesResponses: true,
    })
  }

  report(event: BrokerEvent): void {
    if (!this.#filter.accepts(event)) return
    if (this.#sending.isStopped || this.#waiting.length >= this.#options.waitingMax) {
      this.#counts.lost++
      return
    }
    this.#waiting.push(event)
    if (this.#failures > 0) return
    if (this.#waiting.length >= this.#options.batchMax && this.#sending.state !== 'running') this.#sending.run()
    else this.#sending.wake(this.#options.delayMs)
  }

  /** Stops the webhook sink, after one last attempt to post the events that are still queued. */
  async stop(): Promise<void> {
    this.#sending.stop()
    await this.#sending.running
    if (this.#left > 0) await this.#drain()
    this.#counts.lost += this.#left
    this.#batch = null
    this.#waiting = []
    this.#client.close()
  }

  collect(sink: MetricSink): void {
    this.#counts.collect(sink, this.name)
    sink.gauge('flockmq_event_sink_waiting', 'Events queued for a webhook sink.', this.#left, { sink: this.name })
  }

  get #left(): number {
    return this.#waiting.length + (this.#batch?.length ?? 0)
  }

  async #send(): Promise<number | null> {
    if (this.#left > 0 && !(await this.#drain())) return this.#pauseMs()
    // The events that woke the task during this round may have left in its batches.
    this.#sending.cancel()
    return this.#left > 0 ? this.#options.delayMs : null
  }

  /**
   * Sends queued events until less than a full batch remains, or until none remain if the sink is stopping. Returns
   * false if a batch must be retried.
   */
  async #drain(): Promise<boolean> {
    do {
      this.#batch ??= this.#waiting.splice(0, this.#options.batchMax)
      if (!(await this.#call(this.#batch))) return false
      this.#batch = null
    } while (this.#waiting.length >= (this.#sending.isStopped ? 1 : this.#options.batchMax))
    return true
  }

  /** Posts one batch. Returns true if it needs no retry, because it was accepted or permanently rejected. */
  async #call(events: readonly BrokerEvent[]): Promise<boolean> {
    // A retried webhook request has the same batch id as the first attempt, so that the receiver can drop duplicates.
    const body = JSON.stringify({ batch: `${this.#batchPrefix}-${this.#batches}`, events })
    this.#retryAfterMs = 0
    try {
      const { status, outcome, retryAfterMs } = await this.#client.call(body)
      this.#retryAfterMs = retryAfterMs
      if (outcome === 'retry') throw new Error(`The webhook returned ${describeStatus(status)}`)
      this.#batches++
      this.#failures = 0
      if (outcome === 'ok') this.#counts.taken += events.length
      else {
        this.#counts.lost += events.length
        this.#logger.warn({ sink: this.name, status, events: events.length }, 'Webhook rejected events: dropping them')
      }
      return true
    } catch (error) {
      this.#failures++
      // To keep a long outage from flooding the log, log only the 1st, 2nd, 4th, 8th, ... failure.
      if ((this.#failures & (this.#failures - 1)) === 0) {
        const problem = errorMessage(error)
        const detail = { sink: this.name, problem, waiting: this.#left }
        this.#logger.warn(detail, 'Cannot send events to webhook: retrying')
      }
      return false
    }
  }

  #pauseMs(): number {
    return Math.max(this.#retryAfterMs, backoffMs(this.#failures, PAUSE_MS_MIN, PAUSE_MS_MAX))
  }
}
