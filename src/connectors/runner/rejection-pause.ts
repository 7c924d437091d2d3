import { backoffMs } from '../../base/scheduling/backoff.ts'
import type { Clock, Random } from '../../base/time/clock.ts'
import { nextPauseMs } from '../../model/dead-letter-pause.ts'
import type { ConnectorDefinition, Rejection } from '../contract.ts'

export interface Refused<Entry> {
  entry: Entry
  rejection: Rejection
}

/**
 * Limits the dead letters of a remote system that refuses every message, as the pause of a declared group does. A refused
 * message becomes a dead letter and begins a pause, which a success ends early. Messages that are refused meanwhile are *held*:
 * they stay queued. While any are held, the sender works in rounds, with a backoff between them:
 *
 * 1. It offers the oldest held message again, as the *trial*. If that is accepted, the others follow it in order. If it is
 *    refused after the pause, it becomes a dead letter, and a longer pause begins.
 * 2. For `retry.delayMsMin`, it sends later messages. If one is accepted, the held ones become dead letters, because the remote
 *    system works and sending them now would break the order of a topic.
 */
export class RejectionPause<Entry> {
  readonly #retry: ConnectorDefinition['retry']
  readonly #clock: Clock
  readonly #random: Random
  readonly #onDue: () => void
  #held: Refused<Entry>[] = []
  #trial: Entry | null = null
  /** `sending` is step 2 of a round and the backoff behind it. `due` waits for the batches in flight. */
  #state: 'off' | 'sending' | 'due' | 'trial' = 'off'
  #rounds = 0
  #roundEndMs = 0
  /** The length of the latest pause, or 0 if a message was accepted since it began. */
  #pauseMs = 0
  #untilMs = Number.NEGATIVE_INFINITY
  #cancelTimer: (() => void) | null = null

  /** @param onDue called when the next round may begin */
  constructor(retry: ConnectorDefinition['retry'], clock: Clock, random: Random, onDue: () => void) {
    this.#retry = retry
    this.#clock = clock
    this.#random = random
    this.#onDue = onDue
  }

  /** True once a whole round has passed without a success. */
  get isPaused(): boolean {
    return this.#rounds > 1 || this.#state === 'due' || this.#state === 'trial'
  }

  /** Whether an accepted message must be reported to {@link accepted}. */
  get awaitsSuccess(): boolean {
    return this.#pauseMs > 0
  }

  /** Returns whether the message becomes a dead letter now. Otherwise it is held. */
  refused(refused: Refused<Entry>, sentAtMs: number): boolean {
    const isDead = sentAtMs >= this.#untilMs
    const isTrial = refused.entry === this.#trial
    if (isDead) {
      this.#pauseMs = nextPauseMs(this.#pauseMs)
      this.#untilMs = this.#clock.monotonic() + this.#pauseMs
    } else if (isTrial) this.#held.unshift(refused)
    else this.#held.push(refused)
    if (isTrial || this.#state === 'off') this.#beginRound()
    return isDead
  }

  /** Ends the pause. Returns the held messages, and whether they are to be sent again or become dead letters. */
  accepted(entry: Entry): { held: Refused<Entry>[]; hasRecovered: boolean } {
    const result = { held: this.#held, hasRecovered: entry === this.#trial }
    this.#held = []
    this.#pauseMs = 0
    this.#untilMs = Number.NEGATIVE_INFINITY
    this.#beginRound()
    return result
  }

  /** Reports a message that has left the queue without a verdict on the remote system, for example by its expiry. */
  removed(entry: Entry): void {
    if (entry !== this.#trial) return
    this.#trial = null
    if (this.#held.length > 0) this.#state = 'due'
    else this.#beginRound()
  }

  /** Returns the trial if a round begins now. The caller must make it its next batch. */
  takeTrial(isIdle: boolean): Entry | null {
    if (this.#state !== 'due' || !isIdle) return null
    this.#state = 'trial'
    return (this.#trial = this.#held.shift()!.entry)
  }

  /** @param isIdle true if no batch is in flight */
  allowsBatch(isIdle: boolean): boolean {
    if (this.#state === 'sending') return this.#clock.monotonic() < this.#roundEndMs
    return this.#state === 'off' || (this.#state === 'trial' && isIdle)
  }

  close(): void {
    this.#cancelTimer?.()
  }

  /** Begins step 2 of a round, or ends the rounds if no message is held. */
  #beginRound(): void {
    this.#cancelTimer?.()
    this.#trial = null
    if (this.#held.length === 0) {
      this.#state = 'off'
      this.#rounds = 0
      return
    }
    const { delayMsMin, delayMsMax } = this.#retry
    const delayMs = Math.ceil(backoffMs(++this.#rounds, delayMsMin, delayMsMax, this.#random))
    this.#state = 'sending'
    this.#roundEndMs = this.#clock.monotonic() + delayMsMin
    this.#cancelTimer = this.#clock.after(delayMsMin + delayMs, () => {
      this.#state = 'due'
      this.#onDue()
    })
  }
}
