import { unescape as percentDecode } from 'node:querystring'
import { type Clock, wallClock } from '../base/clock.ts'
import { BrokerError } from '../base/errors.ts'
import { Fifo } from '../base/fifo.ts'
import { describeStatus, HttpClient, type HttpEnvironment, isRedirect } from '../base/io/http-client.ts'
import type { Logger } from '../base/logging.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import { MASK, PUBLIC_PARAMETERS } from '../base/redaction.ts'
import { LineWriter } from './line-protocol.ts'
import type { MetricReader } from './metric-reader.ts'

export interface InfluxOptions {
  /** Of the write request, with its query. */
  url: string
  token: string | null
  periodSeconds: number
}

export interface InfluxParts {
  options: InfluxOptions
  /** The node's name: a tag of every line. */
  node: string
  reader: MetricReader
  clock: Clock
  log: Logger
  http?: HttpEnvironment
}

/** What waits while the database is away; then the oldest go. */
const WAITING_BYTES_MAX = 16 * 1024 * 1024
const ANSWER_MS_MAX = 10_000
const RETRY_MS = 1_000
const RETRY_MS_MAX = 30_000
/** Of an answer, in the log. */
const ANSWER_CHARS_MAX = 200
const ANSWER_BYTES_MAX = 64 * 1024

interface Batch {
  body: Buffer
  lines: number
}

/** Pushes this node's figures to an InfluxDB. Nobody waits for it; what it cannot take in time is lost, and counted. */
export class InfluxPush implements MetricSource {
  readonly #parts: InfluxParts
  readonly #client: HttpClient
  readonly #waiting = new Fifo<Batch>()
  #waitingBytes = 0
  #sending = false
  #sent = 0
  #lost = 0
  /** Failures in a row: the first is told, and the end. */
  #failures = 0
  #stopped = false
  #stopPeriod: () => void = () => {}
  #stopPause: () => void = () => {}
  /** The delay that the last response asked for. */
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
      deadlineMs: ANSWER_MS_MAX,
      connectionsMax: 1,
      answerBytesMax: ANSWER_BYTES_MAX,
      cutsAnswers: true,
    })
  }

  start(): void {
    const { clock, options, log } = this.#parts
    if (this.#stopped) return
    this.#stopPeriod = clock.after(options.periodSeconds * 1_000, () => {
      this.#round()
        .catch((error: unknown) => log.error({ err: error }, 'Could not gather figures for InfluxDB'))
        .finally(() => this.start())
    })
  }

  stop(): void {
    this.#stopped = true
    this.#stopPeriod()
    this.#stopPause()
    this.#client.close()
  }

  collect(sink: MetricSink): void {
    const help = 'Lines for InfluxDB, by what became of them.'
    sink.counter('flockmq_influx_lines_total', help, this.#sent, { outcome: 'sent' })
    sink.counter('flockmq_influx_lines_total', help, this.#lost, { outcome: 'lost' })
  }

  async #round(): Promise<void> {
    const { node, reader, clock } = this.#parts
    const writer = new LineWriter({ node }, wallClock(clock).now())
    await reader.read(writer)
    for (const batch of writer.end()) {
      this.#waiting.push(batch)
      this.#waitingBytes += batch.body.length
    }
    while (this.#waitingBytes > WAITING_BYTES_MAX) this.#lost += this.#take().lines
    if (!this.#sending) void this.#send()
  }

  #take(): Batch {
    const batch = this.#waiting.shift()!
    this.#waitingBytes -= batch.body.length
    return batch
  }

  async #send(): Promise<void> {
    this.#sending = true
    while (this.#waiting.length > 0 && !this.#stopped) {
      const batch = this.#take()
      for (let retryMs = RETRY_MS; !(await this.#post(batch)); retryMs = Math.min(RETRY_MS_MAX, retryMs * 2)) {
        if (this.#stopped) return
        await this.#pause(Math.max(retryMs, this.#retryAfterMs))
      }
    }
    this.#sending = false
  }

  /** False: it is worth another attempt. */
  async #post({ body, lines }: Batch): Promise<boolean> {
    this.#retryAfterMs = 0
    try {
      const { status, outcome, body: text, retryAfterMs } = await this.#client.call(body)
      this.#retryAfterMs = retryAfterMs
      if (outcome === 'ok') {
        this.#sent += lines
        if (this.#failures > 0) this.#parts.log.info({}, 'InfluxDB takes figures again')
        this.#failures = 0
        return true
      }
      const excerpt = withoutSecrets(text, this.#parts.options).slice(0, ANSWER_CHARS_MAX)
      this.#failed(
        isRedirect(status) ? `it answered with ${describeStatus(status)}` : `it answered ${status}: ${excerpt}`,
      )
      if (outcome === 'retry') return false
      this.#lost += lines // the same again would be refused again
      return true
    } catch (error) {
      const isLate = error instanceof BrokerError && error.code === 'TIMEOUT'
      this.#failed(isLate ? 'It did not answer in time' : (error as Error).message)
      return false
    }
  }

  #failed(problem: string): void {
    if (this.#failures++ > 0 || this.#stopped) return
    this.#parts.log.warn({ problem }, 'InfluxDB takes no figures: see metrics.influx')
  }

  #pause(ms: number): Promise<void> {
    return new Promise((resolve) => {
      const cancel = this.#parts.clock.after(ms, resolve)
      this.#stopPause = () => {
        cancel()
        resolve()
      }
    })
  }
}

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
