import type { Clock } from '../../base/time/clock.ts'

/** Lease requests share a confirmation that began less than this many ms ago. Its age shortens their leases. */
const AGE_MS_MAX = 100

interface Confirmation {
  readonly startedMs: number
  /** The clock's `suspendedMs` at the start. A confirmation from before a suspend is older than it seems. */
  readonly suspendedMs: number
  /** The requests that wait for the quorum. Null once it has confirmed the leadership. */
  waiting: (() => void)[] | null
}

/** Lets the lease requests of all nodes share one check with a quorum that this node leads, while that is recent. */
export class SharedConfirmation {
  readonly #clock: Clock
  readonly #confirm: (done: (leads: boolean) => void) => void
  readonly #leader: { confirmed(sentMs: number): void }
  #last: Confirmation | null = null

  constructor(
    clock: Clock,
    confirm: (done: (leads: boolean) => void) => void,
    leader: { confirmed(sentMs: number): void },
  ) {
    this.#clock = clock
    this.#confirm = confirm
    this.#leader = leader
  }

  /** Calls `grant` once a quorum has recently confirmed the leadership, and never if that fails. */
  whenConfirmed(nowMs: number, grant: () => void): void {
    const suspendedMs = this.#clock.suspendedMs?.() ?? 0
    const last = this.#last
    if (last !== null && nowMs - last.startedMs < AGE_MS_MAX && last.suspendedMs === suspendedMs) {
      if (last.waiting === null) grant()
      else last.waiting.push(grant)
      return
    }
    const waiting = [grant]
    const confirmation: Confirmation = { startedMs: nowMs, suspendedMs, waiting }
    this.#last = confirmation
    this.#confirm((leads) => {
      if (!leads) return
      confirmation.waiting = null
      this.#leader.confirmed(nowMs)
      for (const each of waiting) each()
    })
  }

  /** Makes the next request start a new confirmation. */
  forget(): void {
    this.#last = null
  }
}
