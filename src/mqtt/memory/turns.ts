import { Fifo } from '../../base/collections/fifo.ts'

/** A turn ends after this time at the latest, so that a client that stalls in its turn does not stop the others. */
const TURN_MS_MAX = 1_000

interface Account {
  readonly tenant: object
  readonly bytes: number
  readonly shareBytes: number
}

interface Waiter {
  readonly account: Account
  /** Starts the work, and charges it before it returns. */
  readonly start: () => void
  /** Returns false once the work may start out of turn. */
  readonly mustWait: (() => boolean) | undefined
}

interface Line {
  readonly waiting: Fifo<Waiter>
  current: Account | null
  untilMs: number
}

/**
 * Work that cannot be divided and exceeds its client's share, such as reading a large packet, takes turns while memory is
 * short. Each tenant has one turn, which ends when that client is back within its share. Waiting cannot deadlock,
 * because a turn needs no free memory.
 */
export class Turns {
  readonly #budget: { readonly isShort: boolean }
  readonly #clock: { monotonic(): number }
  readonly #lines = new Map<object, Line>()
  #isReviewDue = false

  constructor(budget: { readonly isShort: boolean }, clock: { monotonic(): number }) {
    this.#budget = budget
    this.#clock = clock
  }

  /** Calls `start` in the client's turn, or when memory is no longer short. It never does so synchronously. */
  wait(account: Account, start: () => void, mustWait?: () => boolean): void {
    const line = this.#lines.get(account.tenant) ?? { waiting: new Fifo<Waiter>(), current: null, untilMs: 0 }
    this.#lines.set(account.tenant, line)
    line.waiting.push({ account, start, mustWait })
    this.released()
  }

  isTurnOf(account: Account): boolean {
    return this.#lines.get(account.tenant)?.current === account
  }

  /** Called when memory has been released, and periodically. */
  released(): void {
    if (this.#lines.size === 0 || this.#isReviewDue) return
    this.#isReviewDue = true
    queueMicrotask(() => this.#review())
  }

  #review(): void {
    this.#isReviewDue = false
    const nowMs = this.#clock.monotonic()
    for (const [tenant, line] of this.#lines) {
      while (mayAdvance(line, nowMs)) {
        const next = line.waiting.shift()
        if (next === undefined) {
          this.#lines.delete(tenant)
          break
        }
        line.current = this.#budget.isShort ? next.account : null
        line.untilMs = nowMs + TURN_MS_MAX
        next.start()
      }
    }
  }
}

function mayAdvance({ current, untilMs, waiting }: Line, nowMs: number): boolean {
  if (current === null || current.bytes <= current.shareBytes || nowMs >= untilMs) return true
  return waiting.peek()?.mustWait?.() === false
}
