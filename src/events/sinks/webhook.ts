import { randomBytes } from 'node:crypto'
import type { Clock } from '../../base/clock.ts'
import { describeStatus, HttpClient, type HttpEnvironment } from '../../base/io/http-client.ts'
import type { Logger } from '../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import type { BrokerEvent, EventPlugin } from '../../plugin/contract.ts'
import { EventFilter } from './filter.ts'
import { SinkCounts } from './metrics.ts'
import type { SinkOptions } from './options.ts'

const DEADLINE_MS = 10_000
const ANSWER_BYTES_MAX = 64 * 1024
/** Between tries, doubled each time. */
const PAUSE_MS_MIN = 500
const PAUSE_MS_MAX = 30_000

/**
 * Sends events by HTTP, many at a time and one call after the other, in order. What is not taken is sent again, with the
 * same `batch`, until it is; meanwhile a bounded number waits, and what comes beyond it is lost and counted.
 */
export class WebhookSink implements EventPlugin, MetricSource {
  readonly name: string
  readonly types: EventPlugin['types']
  readonly #options: SinkOptions
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #filter: EventFilter
  readonly #client: HttpClient
  readonly #counts = new SinkCounts()
  /** Of this run of the process, so that batches have names of their own. */
  readonly #run = randomBytes(6).toString('hex')
  #waiting: BrokerEvent[] = []
  /** What is being sent, and is not taken yet. */
  #batch: readonly BrokerEvent[] | null = null
  #batches = 0
  #sending: Promise<void> | null = null
  #cancel: (() => void) | null = null
  #failures = 0
  /** The delay that the last response asked for. */
  #retryAfterMs = 0
  #stopping = false

  constructor(name: string, options: SinkOptions, clock: Clock, logger: Logger, environment?: HttpEnvironment) {
    this.name = name
    this.#options = options
    this.#clock = clock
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
      answerBytesMax: ANSWER_BYTES_MAX,
      cutsAnswers: true,
    })
  }

  report(event: BrokerEvent): void {
    if (!this.#filter.accepts(event)) return
    if (this.#stopping || this.#waiting.length >= this.#options.waitingMax) {
      this.#counts.lost++
      return
    }
    this.#waiting.push(event)
    if (this.#sending !== null || this.#failures > 0) return
    if (this.#waiting.length >= this.#options.batchMax) this.#send()
    else this.#cancel ??= this.#clock.after(this.#options.delayMs, () => this.#send())
  }

  /** What waits gets one more try. */
  async stop(): Promise<void> {
    this.#stopping = true
    await this.#sending
    this.#cancel?.()
    if (this.#left > 0) await this.#drain()
    this.#counts.lost += this.#left
    this.#batch = null
    this.#waiting = []
    this.#client.close()
  }

  collect(sink: MetricSink): void {
    this.#counts.collect(sink, this.name)
    sink.gauge('flockmq_event_sink_waiting', 'Events that wait to be sent.', this.#left, { sink: this.name })
  }

  get #left(): number {
    return this.#waiting.length + (this.#batch?.length ?? 0)
  }

  #send(): void {
    this.#cancel?.()
    this.#cancel = null
    this.#sending ??= this.#drain().then((taken) => {
      this.#sending = null
      if (this.#stopping || this.#left === 0) return
      this.#cancel = this.#clock.after(taken ? this.#options.delayMs : this.#pauseMs(), () => this.#send())
    })
  }

  /** Sends one batch after the other, until what is left may wait; false where one was not taken. */
  async #drain(): Promise<boolean> {
    do {
      this.#batch ??= this.#waiting.splice(0, this.#options.batchMax)
      if (!(await this.#call(this.#batch))) return false
      this.#batch = null
    } while (this.#waiting.length >= (this.#stopping ? 1 : this.#options.batchMax))
    return true
  }

  /** True where these events need not be sent again: they arrived, or whoever gets them will never take them. */
  async #call(events: readonly BrokerEvent[]): Promise<boolean> {
    // The name stays the same until the batch is taken: who has seen it may leave it out.
    const body = JSON.stringify({ batch: `${this.#run}-${this.#batches}`, events })
    this.#retryAfterMs = 0
    try {
      const { status, outcome, retryAfterMs } = await this.#client.call(body)
      this.#retryAfterMs = retryAfterMs
      if (outcome === 'retry') throw new Error(`The webhook answered with ${describeStatus(status)}`)
      this.#batches++
      this.#failures = 0
      if (outcome === 'ok') this.#counts.taken += events.length
      else {
        this.#counts.lost += events.length
        this.#logger.warn({ sink: this.name, status, events: events.length }, 'A webhook refuses events; they are lost')
      }
      return true
    } catch (error) {
      this.#failures++
      // One line for every power of two.
      if ((this.#failures & (this.#failures - 1)) === 0) {
        const problem = error instanceof Error ? error.message : String(error)
        const detail = { sink: this.name, problem, waiting: this.#left }
        this.#logger.warn(detail, 'Cannot send events; it is tried again')
      }
      return false
    }
  }

  #pauseMs(): number {
    return Math.max(this.#retryAfterMs, Math.min(PAUSE_MS_MAX, PAUSE_MS_MIN * 2 ** (this.#failures - 1)))
  }
}
