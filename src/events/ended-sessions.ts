import type { Logger } from '../base/logging.ts'
import { shortened } from '../base/text/phrases.ts'
import type { Clock } from '../base/time/clock.ts'
import { maskTokens } from '../rpc/access/token-masking.ts'

/**
 * Maximum log lines per `PERIOD_MS` for each order of magnitude of the backlog. Clients can end sessions at any rate, and
 * a fleet that expires must not hide a back end.
 */
const LINES_MAX = 100
const PERIOD_MS = 60_000
const CLIENT_ID_CHARACTERS_MAX = 256

export interface EndedSession {
  tenant: string
  clientId: string
  /** `replaced`: its client id got a new session, as by a Clean Start. `disconnected`: a clean session lost its connection. */
  reason: 'expired' | 'removed' | 'replaced' | 'tenant-deleted' | 'disconnected'
  count: number
}

/** Logs the sessions that end with a backlog. */
export class EndedSessionLog {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #log: Pick<Logger, 'warn'>
  /** The lines of this period, by the number of digits of their count. */
  readonly #lines = new Map<number, number>()
  #untilMs = Number.NEGATIVE_INFINITY

  constructor(clock: Pick<Clock, 'monotonic'>, log: Pick<Logger, 'warn'>) {
    this.#clock = clock
    this.#log = log
  }

  record(session: EndedSession): void {
    const nowMs = this.#clock.monotonic()
    if (nowMs >= this.#untilMs) {
      this.#lines.clear()
      this.#untilMs = nowMs + PERIOD_MS
    }
    const digits = String(session.count).length
    const lines = this.#lines.get(digits) ?? 0
    if (lines >= LINES_MAX) return
    this.#lines.set(digits, lines + 1)
    const clientId = shortened(maskTokens(session.clientId), CLIENT_ID_CHARACTERS_MAX)
    this.#log.warn({ ...session, clientId }, 'Session ended with a backlog: messages were dropped')
  }
}
