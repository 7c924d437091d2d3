import { randomBytes } from 'node:crypto'
import { errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { blamesContent, describeStatus, HttpClient, type HttpEnvironment } from '../../base/net/http-client.ts'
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
/** The most later events that are tried in one attempt, to find one that the webhook accepts. */
const PROBES_MAX = 16

interface Batch {
  /** A retry has the same id as the first attempt, so that the receiver can drop duplicates. */
  id: string
  events: readonly BrokerEvent[]
}

/**
 * Posts events to a webhook in order and in batches, one request at a time. A failed batch is retried with the same
 * `batch` id until it is accepted. Meanwhile up to `waitingMax` events are queued, and further ones are dropped and
 * counted. A batch whose content is rejected is halved. If a single event is rejected, later ones are tried, newest first. Once
 * one is accepted, the rejected events at the head of the queue are dropped, because they would otherwise block all others.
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
  #batch: Batch | null = null
  #batches = 0
  /** The size of the next batch. It is halved by a rejection, and doubled by a success. */
  #batchMax: number
  /** The later events that the webhook has rejected too, so that the next attempt tries others. */
  #rejectedProbes = new WeakSet<BrokerEvent>()
  /**
   * The number of events at the head of the queue that an accepted probe has overtaken. Each is dropped if it is rejected. Any
   * other response resets the number, so that the next outage drops nothing.
   */
  #overtaken = 0
  /** Describes the latest rejection, for the log. */
  #rejection = ''
  readonly #sending: BackgroundTask
  #failures = 0
  /** The retry delay that the webhook's last response requested with `Retry-After`. */
  #retryAfterMs = 0

  constructor(name: string, options: SinkOptions, clock: Clock, logger: Logger, environment?: HttpEnvironment) {
    this.name = name
    this.#options = options
    this.#batchMax = options.batchMax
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
    return this.#waiting.length + (this.#batch?.events.length ?? 0)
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
      const batch = (this.#batch ??= this.#batchOf(this.#waiting.splice(0, this.#batchMax)))
      const outcome = await this.#call(batch)
      if (outcome !== 'rejected') this.#overtaken = 0
      if (outcome === 'failed') return false
      if (outcome === 'ok') this.#batchMax = Math.min(2 * this.#batchMax, this.#options.batchMax)
      else if (batch.events.length > 1) {
        this.#waiting = [...batch.events, ...this.#waiting]
        this.#batchMax = Math.ceil(batch.events.length / 2)
      } else if (this.#overtaken > 0) this.#drop(batch.events[0]!)
      else if (await this.#probe()) continue
      else return false
      this.#batch = null
    } while (this.#batch !== null || this.#waiting.length >= (this.#sending.isStopped ? 1 : this.#batchMax))
    return true
  }

  /** Tries later events, to tell a bad event from a webhook that rejects all. Returns whether one was accepted. */
  async #probe(): Promise<boolean> {
    for (let i = 0; i < PROBES_MAX; i++) {
      const at = this.#waiting.findLastIndex((event) => !this.#rejectedProbes.has(event))
      if (at < 0) {
        // All have been tried. The next attempt starts again, because the webhook may have rejected good ones in an outage.
        if (i === 0) this.#rejectedProbes = new WeakSet()
        break
      }
      const event = this.#waiting[at]!
      const outcome = await this.#call(this.#batchOf([event]))
      if (outcome === 'failed') return false
      if (outcome === 'ok') {
        this.#waiting.splice(at, 1)
        this.#overtaken = at + 1
        return true
      }
      this.#rejectedProbes.add(event)
    }
    this.#failed(this.#rejection)
    return false
  }

  #drop({ type }: BrokerEvent): void {
    this.#overtaken--
    this.#counts.lost++
    this.#logger.warn({ sink: this.name, type }, 'Webhook rejects one event but accepts others: dropping it')
  }

  #batchOf(events: readonly BrokerEvent[]): Batch {
    return { id: `${this.#batchPrefix}-${this.#batches++}`, events }
  }

  /** Posts one batch. `rejected` means that its content may be the cause. */
  async #call({ id, events }: Batch): Promise<'ok' | 'rejected' | 'failed'> {
    this.#retryAfterMs = 0
    try {
      const { status, outcome, retryAfterMs } = await this.#client.call(JSON.stringify({ batch: id, events }))
      this.#retryAfterMs = retryAfterMs
      if (outcome === 'ok') {
        this.#failures = 0
        this.#counts.taken += events.length
        return 'ok'
      }
      const isRejected = blamesContent(status) && retryAfterMs === 0
      const problem = `The webhook returned ${describeStatus(status)}`
      if (isRejected) this.#rejection = problem
      else this.#failed(problem)
      return isRejected ? 'rejected' : 'failed'
    } catch (error) {
      this.#failed(errorMessage(error))
      return 'failed'
    }
  }

  /** To keep a long outage from flooding the log, logs only the 1st, 2nd, 4th, 8th, ... failure. */
  #failed(problem: string): void {
    if ((++this.#failures & (this.#failures - 1)) !== 0) return
    this.#logger.warn({ sink: this.name, problem, waiting: this.#left }, 'Cannot send events to webhook: retrying')
  }

  #pauseMs(): number {
    return Math.max(this.#retryAfterMs, backoffMs(this.#failures, PAUSE_MS_MIN, PAUSE_MS_MAX))
  }
}
