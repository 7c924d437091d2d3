import type { FeedEntry, FeedSink } from '../../contract.ts'
import { downgrade, type OpenGates } from '../../store/older-releases.ts'
import type { Command } from '../../store/tables.ts'

export type LossReason = Parameters<FeedSink['lost']>[0]

const TIMER_BITS = { check: 1, silence: 2, hold: 4, relist: 8, pause: 16 } as const
export type Timer = keyof typeof TIMER_BITS

/** A command for the queue's range. The driver passes this object back with the outcome. */
export interface Proposal {
  readonly type: 'propose'
  readonly command: Command
  /** The entry that the command concerns, if the machine needs it with the outcome. */
  readonly entry?: FeedEntry
}

/** The effects that both machines have. */
export type FeedEffect =
  | Proposal
  | { type: 'retry'; proposal: Proposal; error: Error }
  | { type: 'start-timer'; timer: Timer; delayMs: number }
  | { type: 'stop-timer'; timer: Timer }
  | { type: 'deliver'; entries: readonly FeedEntry[] }
  /** The write of a PUBREC has ended. Without an error, the connection may send PUBREL. */
  | { type: 'receipt'; proposal: Proposal; error: Error | null }
  | { type: 'expired'; count: number }
  | { type: 'lost'; reason: LossReason }
  /** The driver stops all timers. `undelivered` counts the QoS 0 messages that were still held. */
  | { type: 'closed'; undelivered: number }

/** A machine's output. The driver empties it after each input, in order. */
export class Outbox<Effect = never> {
  /** Requests for a run at the end of the turn and for the next tick. As flags, they cost no allocation per message. */
  wantsRun = false
  wantsTick = false
  #effects: (FeedEffect | Effect)[] | null = null
  #taken = 0
  #runningTimers = 0
  readonly #gates: OpenGates

  constructor(gates: OpenGates) {
    this.#gates = gates
  }

  push(effect: FeedEffect | Effect): void {
    if (this.#effects === null) this.#effects = [effect]
    else this.#effects.push(effect)
  }

  shift(): FeedEffect | Effect | undefined {
    const effect = this.#effects?.[this.#taken++]
    if (this.#taken === this.#effects?.length) {
      this.#effects = null
      this.#taken = 0
    }
    return effect
  }

  propose(command: Command, entry?: FeedEntry): Proposal {
    downgrade(command, this.#gates)
    const proposal: Proposal = entry === undefined ? { type: 'propose', command } : { type: 'propose', command, entry }
    this.push(proposal)
    return proposal
  }

  isRunning(timer: Timer): boolean {
    return (this.#runningTimers & TIMER_BITS[timer]) !== 0
  }

  /** Does nothing if the timer is already running. */
  startTimer(timer: Timer, delayMs: number): void {
    if (!this.isRunning(timer)) this.push({ type: 'start-timer', timer, delayMs })
    this.#runningTimers |= TIMER_BITS[timer]
  }

  stopTimer(timer: Timer): void {
    if (this.isRunning(timer)) this.push({ type: 'stop-timer', timer })
    this.timerEnded(timer)
  }

  timerEnded(timer: Timer): void {
    this.#runningTimers &= ~TIMER_BITS[timer]
  }
}
