import type { Clock } from '../../base/clock.ts'
import { TenantFairQueue } from '../../base/fair-queue.ts'
import type { TenantId } from '../../base/ids.ts'
import type { MetricSink } from '../../base/metrics.ts'
import type { ReadControl } from '../connection/read-control.ts'

/** The rule time that one tenant may use in an event loop turn. The waiting work of all tenants shares as much. */
const SLICE_MS = 4

interface Account {
  totalMs: number
  /** The time used in the event loop turn with the number `turn`. */
  turnMs: number
  turn: number
  waiting: number
}

/**
 * Charges the time of rules to their tenant. Once a tenant has used its slice of an event loop turn, its further
 * messages wait for a later turn, in order. The waiting tenants are served round robin. Each origin bounds the number
 * of its messages that can wait.
 */
export class RuleTime {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #defer: (callback: () => void) => void
  readonly #accounts = new Map<TenantId, Account>()
  readonly #waiting = new TenantFairQueue<{ tenant: TenantId; account: Account; run: () => void }>()
  readonly #onTurn = () => this.#next()
  #turn = 0
  #isScheduled = false

  constructor(clock: Pick<Clock, 'monotonic'>, defer: (callback: () => void) => void) {
    this.#clock = clock
    this.#defer = defer
  }

  charge(tenant: TenantId, ms: number): void {
    let account = this.#accounts.get(tenant)
    if (account === undefined) this.#accounts.set(tenant, (account = { totalMs: 0, turnMs: 0, turn: -1, waiting: 0 }))
    account.totalMs += ms
    account.turnMs = account.turn === this.#turn ? account.turnMs + ms : ms
    account.turn = this.#turn
    if (ms > 0) this.#schedule()
  }

  /** Pauses a connection's reads until a later turn, if its tenant has used its slice of this one. */
  throttle(tenant: TenantId, reads: ReadControl): void {
    const account = this.#accounts.get(tenant)
    if (account === undefined || !this.#isSpent(account)) return
    reads.pause()
    this.whenAvailable(tenant, reads.resume.bind(reads))
  }

  #isSpent({ turn, turnMs }: Account): boolean {
    return turn === this.#turn && turnMs >= SLICE_MS
  }

  /** Calls `run` when the tenant has time, after its earlier callbacks. The call is synchronous if it has time now. */
  whenAvailable(tenant: TenantId, run: () => void): void {
    const account = this.#accounts.get(tenant)
    if (account === undefined || (account.waiting === 0 && !this.#isSpent(account))) return run()
    account.waiting++
    this.#waiting.push({ tenant, account, run })
    this.#schedule()
  }

  collect(sink: MetricSink): void {
    for (const [tenant, { totalMs }] of this.#accounts) {
      sink.counter('flockmq_rule_seconds_total', "Time spent evaluating a tenant's rules", totalMs / 1_000, { tenant })
    }
  }

  #schedule(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.#defer(this.#onTurn)
  }

  #next(): void {
    this.#isScheduled = false
    this.#turn++
    if (this.#waiting.count === 0) return
    this.#schedule()
    const untilMs = this.#clock.monotonic() + SLICE_MS
    do {
      const { account, run } = this.#waiting.take()
      account.waiting--
      run()
    } while (this.#waiting.count > 0 && this.#clock.monotonic() < untilMs)
  }
}
