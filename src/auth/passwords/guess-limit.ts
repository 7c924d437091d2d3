import { createHash } from 'node:crypto'
import { setBounded } from '../../base/collections/bounded-map.ts'
import type { Clock } from '../../base/time/clock.ts'
import { WorkPool } from '../work-pool.ts'

/** The target and the origin of a password. */
export interface Guess {
  /** Identifies the user whose password is tried. */
  readonly account: string
  /** False if no guess can succeed, because the user is unknown or has a generated secret. */
  readonly isGuessable: boolean
  readonly address: string
  readonly clientDigest: string
}

/** The shortest time between two wrong guesses in the queue: 8 a second. */
export const GUESS_INTERVAL_MS = 125
const WAITING_MAX = 2_048
/** Together, these two limit the guesses that bypass the queue to 1.2 a second on average. */
const MARK_MS = 24 * 3_600_000
export const MARKS_MAX = 100_000
const LAST_LOGINS_MAX = 100_000

/**
 * Limits the new password guesses of one process. A wrong password marks its user. The passwords of marked users are
 * checked one at a time, and each wrong one pauses that queue. A right password waits there too, because a guesser
 * would otherwise take the lack of a quick success for its answer.
 *
 * A user has separate marks for clients that share the address or the client id of its last login. A guesser that
 * lacks one of them therefore does not delay the device.
 */
export class GuessLimit {
  readonly queue: WorkPool
  readonly #clock: Clock
  /** The monotonic time at which each mark expires, oldest first. */
  readonly #marks = new Map<string, number>()
  /** The marks that only hide which users exist. They are separate, so that invented names displace no real mark. */
  readonly #decoyMarks = new Map<string, number>()
  readonly #lastLogins = new Map<string, Pick<Guess, 'address' | 'clientDigest'>>()

  constructor(clock: Clock, waitMsMax: number) {
    this.#clock = clock
    this.queue = new WorkPool({ clock, runningMax: 1, waitingMax: WAITING_MAX, waitMsMax })
  }

  /** Whether the password may be checked only in its turn. While no further mark fits, that holds for all. */
  appliesTo(guess: Guess): boolean {
    const nowMs = this.#clock.monotonic()
    if (this.#marks.size >= MARKS_MAX && this.#marks.values().next().value! > nowMs) return true
    const untilMs = this.#marksOf(guess).get(this.#familiarity(guess) + guess.account)
    return untilMs !== undefined && untilMs > nowMs
  }

  /** Runs `check` in its turn. Networks (/24, or about /48) take turns. Rejects with OVERLOADED if too many wait. */
  inTurn(guess: Guess, check: () => Promise<boolean>): Promise<boolean> {
    return this.queue.run(guess.address.split(/[.:]/, 3).join('.'), check, this.#familiarity(guess))
  }

  /** Whether the user's last login came from this address. */
  isReturning({ account, address }: Guess): boolean {
    return this.#lastLogins.get(account)?.address === address
  }

  record(guess: Guess, isRight: boolean): void {
    const { account, address, clientDigest } = guess
    if (isRight) setBounded(this.#lastLogins, account, { address, clientDigest }, LAST_LOGINS_MAX)
    else
      setBounded(this.#marksOf(guess), this.#familiarity(guess) + account, this.#clock.monotonic() + MARK_MS, MARKS_MAX)
  }

  #marksOf({ isGuessable }: Guess): Map<string, number> {
    return isGuessable ? this.#marks : this.#decoyMarks
  }

  #familiarity({ account, address, clientDigest }: Guess): string {
    const last = this.#lastLogins.get(account)
    return `${Number(last?.address === address)}${Number(last?.clientDigest === clientDigest)}`
  }
}

/** Shortens a name that a client chose, which can have 64 KiB, before it is remembered. */
export function nameDigest(name: string): string {
  return createHash('sha256').update(name).digest().toString('latin1', 0, 16)
}
