import type { Logger } from '../../base/logging.ts'
import { TokenBucket } from '../../base/scheduling/token-bucket.ts'
import { civilNow } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Connector, PartitionStatus } from '../contract.ts'
import { maskSecrets } from '../definition.ts'

const ERROR_LENGTH_MAX = 1_000
/**
 * Limits the logging of each partition (parallel sender) of a connector. The same message is logged at most 3 times in
 * a burst, and then once a minute.
 */
const LOG_BURST = 3
const LOGS_PER_SECOND = 1 / 60

/** Tracks the status of one partition of a connector, and logs its problems at a limited rate. */
export class StatusRecorder {
  readonly current: PartitionStatus
  readonly #definition: Connector['definition']
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #logLimits = new Map<string, { bucket: TokenBucket; suppressed: number }>()

  constructor({ tenant, name, definition }: Connector, partition: number, clock: Clock, logger: Logger) {
    this.#definition = definition
    this.#clock = clock
    this.#logger = logger
    this.current = {
      tenant,
      name,
      partition,
      state: 'starting',
      sinceMs: this.#nowMs(),
      lastError: null,
      refusal: null,
      sent: 0,
      received: 0,
      deadLetters: 0,
      retries: 0,
      sessionsLost: 0,
    }
  }

  enter(state: PartitionStatus['state']): void {
    if (this.current.state === state) return
    this.current.state = state
    this.current.sinceMs = this.#nowMs()
    if (state === 'connected') this.#log('info', {}, 'Connector connected')
  }

  /** Records `problem` as the last error and logs it as a warning. */
  warn(message: string, problem: string, fields: object = {}): void {
    const text = maskSecrets(this.#definition, problem).slice(0, ERROR_LENGTH_MAX)
    this.current.lastError = { message: text, timeMs: this.#nowMs() }
    this.#log('warn', { ...fields, problem: text }, message)
  }

  /** Records which inbound rules the remote system refuses now. A refusal is also the last error. */
  refused(problem: string | null): void {
    if (problem !== null) this.warn('Inbound connector mapping refused: retrying', problem)
    this.current.refusal = problem === null ? null : this.current.lastError!.message
  }

  #log(level: 'info' | 'warn', fields: object, message: string): void {
    const nowMs = this.#clock.monotonic()
    const limit = this.#logLimits.get(message) ?? {
      bucket: new TokenBucket(LOGS_PER_SECOND, nowMs, LOG_BURST),
      suppressed: 0,
    }
    this.#logLimits.set(message, limit)
    if (!limit.bucket.tryTake(nowMs)) {
      limit.suppressed++
      return
    }
    const { tenant, name: connector, partition } = this.current
    const { suppressed } = limit
    limit.suppressed = 0
    this.#logger[level]({ tenant, connector, partition, ...fields, ...(suppressed > 0 && { suppressed }) }, message)
  }

  #nowMs(): number {
    return civilNow(this.#clock)
  }
}
