import { backoffMs } from '../../base/scheduling/backoff.ts'
import type { Clock, Random } from '../../base/time/clock.ts'
import { nextPauseMs } from '../../domain/dead-letter-pause.ts'
import type { ConnectorDefinition, Rejection } from '../contract.ts'

/** The longest time for which a new message waits for the next round. */
const ROUND_MS = 1_000

export interface Refused<Entry> {
  entry: Entry
  rejection: Rejection
}

/**
 * Limits the dead letters and the retries while a remote system refuses every message. A refused message becomes a dead letter
 * and begins a pause, which a success ends early. Messages that are refused meanwhile are *held*: they stay queued. While any
 * are held, the sender works in rounds:
 *
 * 1. It offers the oldest held message again, as the *trial*. If that is refused after the pause, it becomes a dead letter, and
 *    a longer pause begins.
 * 2. It offers each message that was published before the round, once, because only that tells an outage from a run of bad
 *    messages. Those beyond its look-ahead are offered as *samples*, which it does not hold.
 *
 * The next round follows after a backoff, or after `ROUND_MS` if a new message waits. After any success, the held messages get
 * a last offer, and those that are refused again become dead letters. After an accepted sample, so do the rest of that run.
 */
export class RejectionPause<Entry extends object> {
  readonly #retry: ConnectorDefinition['retry']
  readonly #clock: Clock
  readonly #random: Random
  readonly #onDue: () => void
  #held: Refused<Entry>[] = []
  /** The accepted messages that have overtaken the held ones. */
  #ahead: Entry[] = []
  readonly #lastOffers = new WeakSet<Entry>()
  #trial: Entry | null = null
  /**
   * `sending` is step 2 of a round and the backoff behind it. `due` waits for the batches in flight before the trial, and
   * `ending` before the last offer.
   */
  #state: 'off' | 'sending' | 'due' | 'trial' | 'ending' = 'off'
  #isPaused = false
  #rounds = 0
  #roundStartMs = 0
  /** The round sends the messages that were published up to this time. */
  #publishedMsMax = 0
  /** When the message that waits for the next round was published, or null if none waits. */
  #waitingPublishedMs: number | null = null
  /** The refused messages that were published up to this time are bad, because a later sample was accepted. */
  #badUpToMs = Number.NEGATIVE_INFINITY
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

  /** True once a trial was refused, or as many messages were refused as can be held. */
  get isPaused(): boolean {
    return this.#isPaused
  }

  /** Whether an accepted message must be reported to {@link accepted}. */
  get awaitsSuccess(): boolean {
    return this.#pauseMs > 0 || this.#state === 'ending' || this.#badUpToMs >= 0
  }

  /** Returns whether the message becomes a dead letter now. Otherwise it is held. */
  refused(refused: Refused<Entry>, sentAtMs: number, publishedMs: number): boolean {
    if (this.#state === 'ending' || this.#lastOffers.has(refused.entry) || publishedMs <= this.#badUpToMs) return true
    const isDead = sentAtMs >= this.#untilMs
    const isTrial = refused.entry === this.#trial
    if (isDead) {
      this.#pauseMs = nextPauseMs(this.#pauseMs)
      this.#untilMs = this.#clock.monotonic() + this.#pauseMs
    } else if (isTrial) this.#held.unshift(refused)
    else this.#held.push(refused)
    if (isTrial) this.#isPaused = this.#held.length > 0
    if (isTrial || this.#state === 'off') this.#beginRound()
    return isDead
  }

  /** Ends the pause. Returns true if the message has overtaken held ones. {@link takeResends} then returns it as `ahead`. */
  accepted(entry: Entry): boolean {
    const isAhead = this.#held.length > 0 && entry !== this.#trial
    if (isAhead) this.#ahead.push(entry)
    this.#endPause()
    this.#badUpToMs = Number.NEGATIVE_INFINITY
    return isAhead
  }

  /** Ends the pause, because the remote system has accepted a sample that was published at this time. */
  acceptedSample(publishedMs: number): void {
    this.#endPause()
    this.#badUpToMs = publishedMs
  }

  /** Reports a message that has left the queue without a verdict on the remote system, for example by its expiry. */
  removed(entry: Entry): void {
    if (entry !== this.#trial) return
    this.#trial = null
    this.#isPaused &&= this.#held.length > 0
    if (this.#held.length > 0) this.#state = 'due'
    else this.#endRounds('off')
  }

  /** The oldest held message, during step 2 of a round. */
  get oldest(): Entry | undefined {
    return this.#state === 'sending' ? this.#held[0]!.entry : undefined
  }

  /** Reports that the sender may read no further. */
  reachedLookAhead(): void {
    this.#isPaused = true
  }

  /** Returns the trial or the last offer, if one is due. Call it while no batch is in flight, and send `held` next. */
  takeResends(): { held: Entry[]; ahead: Entry[] } | null {
    if (this.#state === 'due') {
      this.#state = 'trial'
      this.#trial = this.#held.shift()!.entry
      return { held: [this.#trial], ahead: [] }
    }
    if (this.#state !== 'ending') return null
    this.#state = 'off'
    const held = this.#held.splice(0).map(({ entry }) => entry)
    const ahead = this.#ahead.splice(0)
    for (const entry of [...held, ...ahead]) this.#lastOffers.add(entry)
    return { held, ahead }
  }

  /**
   * Returns whether a batch may be sent now. A batch that is too new for this round brings the next round forward.
   * @param isIdle true if no batch is in flight
   * @param publishedMs when the first message of the batch was published
   */
  admitBatch(isIdle: boolean, publishedMs: number): boolean {
    if (this.#state !== 'sending') return this.#state === 'off' || (this.#state === 'trial' && isIdle)
    if (publishedMs <= this.#publishedMsMax) return true
    if (this.#waitingPublishedMs === null) this.#dueAfter(this.#roundStartMs + ROUND_MS - this.#clock.monotonic())
    this.#waitingPublishedMs = publishedMs
    return false
  }

  close(): void {
    this.#cancelTimer?.()
  }

  #endPause(): void {
    this.#pauseMs = 0
    this.#untilMs = Number.NEGATIVE_INFINITY
    this.#isPaused = false
    this.#endRounds(this.#held.length > 0 ? 'ending' : 'off')
  }

  /** Begins step 2 of a round, or ends the rounds if no message is held. */
  #beginRound(): void {
    if (this.#held.length === 0) return this.#endRounds('off')
    this.#trial = null
    this.#state = 'sending'
    this.#roundStartMs = this.#clock.monotonic()
    // The waiting message may have its time from a node whose clock is ahead.
    this.#publishedMsMax = Math.max(this.#clock.now(), this.#waitingPublishedMs ?? 0)
    this.#waitingPublishedMs = null
    this.#dueAfter(backoffMs(++this.#rounds, this.#retry.delayMsMin, this.#retry.delayMsMax, this.#random))
  }

  #endRounds(state: 'off' | 'ending'): void {
    this.#cancelTimer?.()
    this.#trial = null
    this.#state = state
    this.#rounds = 0
  }

  #dueAfter(delayMs: number): void {
    this.#cancelTimer?.()
    this.#cancelTimer = this.#clock.after(Math.max(0, Math.ceil(delayMs)), () => {
      this.#state = 'due'
      this.#onDue()
    })
  }
}
