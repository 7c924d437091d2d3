import { unescape as percentDecode } from 'node:querystring'
import { Fifo } from '../base/collections/fifo.ts'
import { BrokerError } from '../base/errors.ts'
import type { Logger } from '../base/logging.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import { blamesContent, describeStatus, HttpClient, type HttpEnvironment, isRedirect } from '../base/net/http-client.ts'
import { BackgroundTask } from '../base/scheduling/background-task.ts'
import { backoffMs } from '../base/scheduling/backoff.ts'
import { MASK } from '../base/text/redaction.ts'
import { civilNow } from '../base/time/civil-time.ts'
import type { Clock } from '../base/time/clock.ts'
import { LineWriter } from './line-protocol.ts'
import type { MetricReader } from './metric-reader.ts'

export interface InfluxOptions {
  /** The full URL of the write endpoint, including its query. */
  url: string
  token: string | null
  periodSeconds: number
}

export interface InfluxParts {
  options: InfluxOptions
  /** The node's name, added as a tag to every metric line sent to InfluxDB. */
  node: string
  reader: MetricReader
  clock: Clock
  log: Logger
  http?: HttpEnvironment
}

/** Maximum bytes buffered while InfluxDB is unreachable. Above it, the oldest batches are dropped. */
const WAITING_BYTES_MAX = 16 * 1024 * 1024
const REQUEST_TIMEOUT_MS = 10_000
const RETRY_MS = 1_000
const RETRY_MS_MAX = 30_000
/** Maximum characters of a response body that are logged. */
const RESPONSE_CHARS_MAX = 200
const RESPONSE_BYTES_MAX = 64 * 1024

interface Batch {
  body: Buffer
  lines: number
}

/**
 * Pushes this node's metrics to InfluxDB in the background. Lines that cannot be delivered in time are dropped and
 * counted.
 */
export class InfluxPush implements MetricSource {
  readonly #parts: InfluxParts
  readonly #client: HttpClient
  readonly #waiting = new Fifo<Batch>()
  #waitingBytes = 0
  /** The batch that is being sent or waits for a retry, and the number of its failed attempts. */
  #batch: Batch | null = null
  #attempts = 0
  #sent = 0
  #lost = 0
  /** The number of consecutive failed pushes to InfluxDB. Only the first failure and the recovery are logged. */
  #failures = 0
  readonly #collecting: BackgroundTask
  readonly #sending: BackgroundTask
  /** The retry delay that the last InfluxDB response requested with `Retry-After`. */
  #retryAfterMs = 0

  constructor(parts: InfluxParts) {
    const { url, token } = parts.options
    this.#parts = parts
    this.#client = new HttpClient({
      clock: parts.clock,
      environment: parts.http,
      url,
      headers: [
        'Content-Type: text/plain; charset=utf-8',
        ...(token === null ? [] : [`Authorization: Token ${token}`]),
      ],
      deadlineMs: REQUEST_TIMEOUT_MS,
      connectionsMax: 1,
      responseBytesMax: RESPONSE_BYTES_MAX,
      truncatesResponses: true,
    })
    this.#collecting = new BackgroundTask(
      parts.clock,
      () => this.#collectAndSend(),
      (error) => {
        parts.log.error({ err: error }, 'Failed to collect metrics for InfluxDB')
        return this.#periodMs
      },
    )
    this.#sending = new BackgroundTask(parts.clock, () => this.#send())
  }

  start(): void {
    this.#collecting.wake(this.#periodMs)
  }

  stop(): void {
    this.#collecting.stop()
    this.#sending.stop()
    this.#client.close()
  }

  collect(sink: MetricSink): void {
    const help = 'Metric lines for InfluxDB, by whether they were sent or lost.'
    sink.counter('flockmq_influx_lines_total', help, this.#sent, { outcome: 'sent' })
    sink.counter('flockmq_influx_lines_total', help, this.#lost, { outcome: 'lost' })
  }

  get #periodMs(): number {
    return this.#parts.options.periodSeconds * 1_000
  }

  async #collectAndSend(): Promise<number> {
    const { node, reader, clock } = this.#parts
    const writer = new LineWriter({ node }, civilNow(clock))
    await reader.read(writer)
    for (const batch of writer.end()) {
      this.#waiting.push(batch)
      this.#waitingBytes += batch.body.length
    }
    while (this.#waitingBytes > WAITING_BYTES_MAX) this.#lost += this.#take().lines
    if (this.#sending.state !== 'scheduled') this.#sending.run()
    return this.#periodMs
  }

  #take(): Batch {
    const batch = this.#waiting.shift()!
    this.#waitingBytes -= batch.body.length
    return batch
  }

  async #send(): Promise<number | null> {
    while ((this.#batch !== null || this.#waiting.length > 0) && !this.#sending.isStopped) {
      this.#batch ??= this.#take()
      if (!(await this.#post(this.#batch)))
        return Math.max(backoffMs(++this.#attempts, RETRY_MS, RETRY_MS_MAX), this.#retryAfterMs)
      this.#batch = null
      this.#attempts = 0
    }
    return null
  }

  /** Sends one batch of metric lines to InfluxDB. Returns false if it should be retried. */
  async #post({ body, lines }: Batch): Promise<boolean> {
    this.#retryAfterMs = 0
    try {
      const { status, outcome, body: text, retryAfterMs } = await this.#client.call(body)
      this.#retryAfterMs = retryAfterMs
      if (outcome === 'ok') {
        this.#sent += lines
        if (this.#failures > 0) this.#parts.log.info({}, 'Writing metrics to InfluxDB works again')
        this.#failures = 0
        return true
      }
      const excerpt = withoutSecrets(text, this.#parts.options).slice(0, RESPONSE_CHARS_MAX)
      this.#failed(
        isRedirect(status) ? `responded with ${describeStatus(status)}` : `responded with status ${status}: ${excerpt}`,
      )
      if (!blamesContent(status)) return false
      this.#lost += lines // InfluxDB would reject a retry too, so the lines count as lost.
      return true
    } catch (error) {
      const timedOut = error instanceof BrokerError && error.code === 'TIMEOUT'
      this.#failed(timedOut ? 'request timed out' : (error as Error).message)
      return false
    }
  }

  #failed(problem: string): void {
    if (this.#failures++ > 0 || this.#sending.isStopped) return
    this.#parts.log.warn({ sink: 'influx', problem }, 'InfluxDB write failed: check metrics.influx')
  }
}

/** InfluxDB's query parameters that hold no credentials. An error about them, such as an unknown bucket, stays readable. */
const PUBLIC_PARAMETERS = new Set(['db', 'rp', 'org', 'orgID', 'bucket', 'precision', 'consistency'])

/** Masks the credentials in a response body. Error pages of proxies often repeat the request. */
function withoutSecrets(text: string, { url, token }: InfluxOptions): string {
  const { username, password, search } = new URL(url)
  const parameters = search
    .slice(1)
    .split('&')
    .filter((pair) => !PUBLIC_PARAMETERS.has(pair.split('=')[0]!))
  const encoded = [password || username, ...parameters.map((pair) => pair.slice(pair.indexOf('=') + 1))]
  const basic =
    username + password === '' ? '' : Buffer.from(percentDecode(`${username}:${password}`)).toString('base64')
  const secrets = [token ?? '', basic, ...encoded, ...encoded.map((secret) => percentDecode(secret))].filter(
    (secret) => secret !== '',
  )
  return secrets.sort((a, b) => b.length - a.length).reduce((masked, secret) => masked.replaceAll(secret, MASK), text)
}
