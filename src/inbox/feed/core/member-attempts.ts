/**
 * Finds the failed deliveries of one partition of a declared group. `group-attempts.ts` counts them.
 *
 * An entry times out if the client acknowledges nothing for the timeout, or has skipped the entry for that long. One that
 * waits behind others at a working client never does. MQTT cannot recall a delivery, so in an ordered group a timeout
 * closes the connection before any entry moves.
 *
 * A slow job would never finish that way. A suspect that was sent alone therefore gets a *grace period*, in which it stays
 * with its client. Each timeout in it is an attempt and sends the entry again, in case the client has omitted the PUBACK.
 */
import type { FeedEntry } from '../../contract.ts'
import type { FailedDelivery } from '../../dead-letters/store/types.ts'
import type { Failure } from '../../queue/store/failure-record.ts'
import { NO_TIMEOUT } from './ack-timeout.ts'
import type { Consumer } from './consumer.ts'
import type { Isolation, Participant } from './isolation.ts'

/** A silent client is disconnected after this many timeouts in a row that are no attempt of any job. */
const FUTILE_TIMEOUTS_MAX = 4
/** The length of a grace period. It limits both a slow job and the stall of a client whose Receive Maximum is full. */
const GRACE_TIMEOUTS = 8
/** A job that has outlasted a grace period gets this long, provided that its client has places for the copies. */
const LONG_GRACE_TIMEOUTS = 64
/** The store takes a key from a member only after this many timeouts. Its node has disconnected it long before. */
export const HANDOVER_TIMEOUTS = 2 * LONG_GRACE_TIMEOUTS
/** The silence that lifts an entry's first isolation, its factor for each further one, and its maximum. */
const FIRST_SILENCE_MS = 10_000
const SILENCE_FACTOR = 6
const SILENCE_MS_MAX = 3_600_000

export type Overdue =
  /** The entries have left the window. `isSilent` is false if the client has only skipped them. */
  | { action: 'return'; deliveries: FailedDelivery[]; isSilent: boolean }
  /** The entry is in its grace period. */
  | { action: 'keep'; deliveries: [FailedDelivery] }
  /** {@link Attempts.expelled} describes the failures once the connection has closed. */
  | { action: 'disconnect' }

export class Attempts implements Participant {
  readonly inFlight: Map<number, number>
  /** The group's acknowledgement timeout, or 0. */
  timeoutMs = 0
  readonly #isolation: Isolation
  readonly #consumer: Consumer
  /** The entries in flight that have failed before. */
  readonly #failures = new Map<number, Failure>()
  /** Since when each skipped entry in flight has been skipped. */
  readonly #skippedMs = new Map<number, number>()
  /** When each entry in flight was last sent again in a grace period. */
  readonly #repeatedMs = new Map<number, number>()
  /** The deliveries that have timed out, and that the client may still acknowledge. */
  readonly #abandoned = new Map<number, { copies: number; wasSkipped: boolean }>()
  /** The latest suspect that was sent alone, until it is acknowledged. `timedOutMs` is null before its grace period. */
  #alone: { entry: FeedEntry; timedOutMs: number | null; attempts: number } | null = null
  #futileTimeouts = 0
  #futileAtMs = Number.NEGATIVE_INFINITY

  constructor(isolation: Isolation, consumer: Consumer, nowMs: number) {
    this.#isolation = isolation
    this.#consumer = consumer
    this.inFlight = consumer.inFlight
    isolation.participants.add(this)
    // The group was declared while the client held entries, and its earlier acknowledgements are unknown.
    if (this.inFlight.size > 0) isolation.activeMs = nowMs
  }

  get awaitsTimeout(): boolean {
    return this.timeoutMs > 0 && this.#skippedMs.size > 0
  }

  /** False while the client has a QoS 2 delivery from before the declaration, which cannot time out here. */
  get handlesSilence(): boolean {
    return this.#movable().length === this.inFlight.size
  }

  /** The places in the client's Receive Maximum that only a reconnect or a late acknowledgement frees. */
  get lostPlaces(): number {
    return this.#isolation.abandoned
  }

  /** Whether the client has unacknowledged deliveries of this entry that have timed out. */
  hasCopies(sequence: number): boolean {
    return this.#abandoned.size > 0 && this.#abandoned.has(sequence)
  }

  /** Whether these failures, which this object has just described, may use up the attempts of an entry. */
  isLastAttempt(deliveries: readonly FailedDelivery[], attemptsMax: number): boolean {
    if (attemptsMax === 0 || this.#alone === null) return false
    return this.#alone.attempts >= attemptsMax && deliveries.some(({ wasIsolated }) => wasIsolated)
  }

  /** Returns the time to record for an entry that the caller must now send, or null if the entry must wait. */
  send(entry: FeedEntry, nowMs: number): number | null {
    const { sequence, qos, dup, failure } = entry
    if (!dup && qos === 1 && this.#isSuspect(failure)) {
      const silenceMs = Math.min(this.timeoutMs || SILENCE_MS_MAX, FIRST_SILENCE_MS * SILENCE_FACTOR ** failure.stalls)
      this.#isolation.request(this, sequence, failure.deliveries, silenceMs, nowMs)
    }
    if (!dup && !this.#isolation.admits(this, sequence, nowMs)) return null
    if (qos === 1 && failure !== undefined) {
      this.#failures.set(sequence, failure)
      if (this.#isolation.isolates(this, sequence))
        this.#alone = { entry, timedOutMs: null, attempts: failure.attempts }
    }
    return this.#isolation.stamp(nowMs)
  }

  /** One lost connection is usually a killed worker. */
  #isSuspect(failure: Failure | undefined): failure is Failure {
    if (failure === undefined) return false
    return failure.stalls > 0 || failure.deliveries > 1
  }

  /**
   * Returns false if the entry was neither in flight nor abandoned.
   * @param stamp its value in {@link inFlight}, from which the caller has removed it
   * @param isUnsent true if the connection has dropped the entry instead of sending it
   */
  acknowledged(sequence: number, stamp: number | undefined, isUnsent: boolean, nowMs: number): boolean {
    if (stamp === undefined) {
      const abandoned = this.#abandoned.get(sequence)
      if (abandoned === undefined) return false
      if (--abandoned.copies === 0) this.#abandoned.delete(sequence)
      this.#isolation.abandoned--
    }
    if (this.#alone?.entry.sequence === sequence) {
      if (this.#alone.timedOutMs !== null) this.#isolation.graceUntilMs = nowMs
      this.#alone = null
    }
    this.#forget(sequence)
    if (isUnsent) return true
    this.#futileTimeouts = 0
    // The acknowledgement may be that of an earlier copy, and then says nothing about the entries sent since.
    this.#isolation.acknowledged(this.hasCopies(sequence) ? undefined : stamp, nowMs)
    return true
  }

  /**
   * Describes the entries in flight on a connection that was lost. A suspect that was sent alone a whole timeout ago has
   * failed even after a lift. Otherwise a crashing job behind it would keep both from ever using an attempt.
   */
  lost(nowMs: number): FailedDelivery[] {
    return this.#movable().map((sequence) => {
      const isAlone = this.#isolation.isAlone(this, sequence)
      const wasLifted = !isAlone && this.#isolation.wasSentAlone(this, sequence)
      const isLate = wasLifted && this.timeoutMs > 0 && nowMs - this.inFlight.get(sequence)! >= this.timeoutMs
      if (!isLate) return this.#describe(sequence, isAlone, wasLifted, nowMs)
      this.#isolation.fellSilent()
      return this.#describeTimeout(sequence, nowMs)
    })
  }

  /** Describes the entries that have stalled a connection which the broker has closed for a timeout. */
  expelled(nowMs: number): FailedDelivery[] {
    return this.#overdue(nowMs)
      .filter((sequence) => this.#hasStalled(sequence))
      .map((sequence) => this.#describeTimeout(sequence, nowMs))
  }

  /** Returns what the caller must do about the entries that have timed out. */
  takeOverdue(isOrdered: boolean, receiveMaximum: number, nowMs: number): Overdue | null {
    const isolation = this.#isolation
    const overdue = this.#overdue(nowMs)
    isolation.liftIfDue(nowMs)
    const alone = this.#alone !== null && overdue.includes(this.#alone.entry.sequence) ? this.#alone : null
    // A client that skips other entries too has omitted their PUBACKs, and they must not wait for a dead letter.
    const endsGrace = isolation.isGraceForDeadLetter && overdue.some((sequence) => this.#skippedMs.has(sequence))
    if (nowMs < isolation.graceUntilMs && !endsGrace)
      return alone !== null && nowMs - (alone.timedOutMs ?? nowMs) >= this.timeoutMs ? this.#keep(nowMs) : null
    const isSilent = overdue.some((sequence) => !this.#skippedMs.has(sequence))
    if (isSilent) isolation.fellSilent()
    const lacksPlaces = this.lostPlaces + overdue.length > receiveMaximum / 2
    if (lacksPlaces || (isOrdered && overdue.length > 0) || this.#futileTimeouts >= FUTILE_TIMEOUTS_MAX) {
      if (alone?.timedOutMs !== null || !this.#isToBlame(alone.entry.sequence)) return { action: 'disconnect' }
      isolation.graceUntilMs = nowMs + GRACE_TIMEOUTS * this.timeoutMs
      isolation.isGraceForDeadLetter = false
      return this.#keep(nowMs)
    }
    if (overdue.length === 0) return null
    const deliveries = overdue.map((sequence) => this.#describeTimeout(sequence, nowMs))
    for (const sequence of overdue) this.abandon(sequence)
    if (deliveries.some(({ wasIsolated }) => wasIsolated)) this.#futileTimeouts = 0
    else if (isSilent && nowMs - this.#futileAtMs >= this.timeoutMs) {
      this.#futileTimeouts++
      this.#futileAtMs = nowMs
    }
    return { action: 'return', deliveries, isSilent }
  }

  #keep(nowMs: number): Overdue {
    this.#alone!.timedOutMs = nowMs
    return { action: 'keep', deliveries: [this.#describe(this.#alone!.entry.sequence, true, true, nowMs)] }
  }

  /**
   * Returns an entry in its grace period, which the caller must send again, or null if the client has no place for it.
   * @param isRecorded true if the store has counted the timeout
   */
  repeat(sequence: number, isRecorded: boolean, receiveMaximum: number, nowMs: number): FeedEntry | null {
    const failure = this.#failures.get(sequence)
    if (failure === undefined || this.#alone?.entry.sequence !== sequence) return null
    if (isRecorded) this.#failures.set(sequence, { ...failure, deliveries: failure.deliveries + 1 })
    if (this.#consumer.held + this.lostPlaces >= receiveMaximum) return null
    this.#addCopy(sequence)
    this.#repeatedMs.set(sequence, nowMs)
    if (this.#alone.entry.failure!.stalls > GRACE_TIMEOUTS) {
      const latestMs = this.inFlight.get(sequence)! + LONG_GRACE_TIMEOUTS * this.timeoutMs
      this.#isolation.graceUntilMs = Math.min(latestMs, nowMs + GRACE_TIMEOUTS * this.timeoutMs)
    }
    return { ...this.#alone.entry }
  }

  /** Removes an entry from the window, although the client may still acknowledge it. */
  abandon(sequence: number): void {
    if (this.#alone?.entry.sequence === sequence && this.#alone.timedOutMs !== null)
      this.#isolation.isGraceForDeadLetter = true
    this.#addCopy(sequence)
    this.inFlight.delete(sequence)
    this.#forget(sequence)
  }

  /** Called when the member has dropped its unsent entries. */
  wentOffline(isClosed: boolean): void {
    this.#isolation.release(this)
    if (isClosed) this.#isolation.participants.delete(this)
  }

  #movable(): number[] {
    return [...this.inFlight.keys()].filter((sequence) => this.inFlight.get(sequence) !== NO_TIMEOUT)
  }

  #overdue(nowMs: number): number[] {
    return this.timeoutMs === 0 ? [] : this.#movable().filter((sequence) => this.#isOverdue(sequence, nowMs))
  }

  #isOverdue(sequence: number, nowMs: number): boolean {
    const { reached, activeMs, withholds } = this.#isolation
    const stamp = this.inFlight.get(sequence)!
    if (stamp >= reached) return !withholds && nowMs - Math.max(Math.floor(stamp), activeMs) >= this.timeoutMs
    if (!this.#skippedMs.has(sequence)) this.#skippedMs.set(sequence, activeMs)
    return nowMs - this.#skippedMs.get(sequence)! >= this.timeoutMs
  }

  /** False for an entry that has only waited behind another. */
  #hasStalled(sequence: number): boolean {
    return this.#skippedMs.has(sequence) || this.#isolation.isStuckOn(this, sequence)
  }

  /** Entries that were sent after a lift cannot have delayed the suspect, so its timeout counts in that case too. */
  #isToBlame(sequence: number): boolean {
    if (this.#alone?.entry.sequence !== sequence || !this.#isolation.wasSentAlone(this, sequence)) return false
    return this.#wasSkipped(sequence) || this.#isolation.hangsOn(this, sequence)
  }

  #wasSkipped(sequence: number): boolean {
    return this.#skippedMs.has(sequence) || this.#abandoned.get(sequence)?.wasSkipped === true
  }

  #describeTimeout(sequence: number, nowMs: number): FailedDelivery {
    return this.#describe(sequence, this.#isToBlame(sequence), this.#hasStalled(sequence), nowMs)
  }

  #describe(sequence: number, wasIsolated: boolean, hasStalled: boolean, nowMs: number): FailedDelivery {
    const earlier = this.#failures.get(sequence)?.deliveries ?? 0
    const sentMs = this.#repeatedMs.get(sequence) ?? this.inFlight.get(sequence)!
    const ageMs = Math.max(0, Math.ceil(nowMs - sentMs))
    if (wasIsolated && this.#alone !== null) this.#alone.attempts++
    return { sequence, earlier, ageMs, wasIsolated, hasStalled, isSingledOut: false }
  }

  #addCopy(sequence: number): void {
    const copies = (this.#abandoned.get(sequence)?.copies ?? 0) + 1
    this.#abandoned.set(sequence, { copies, wasSkipped: this.#wasSkipped(sequence) })
    this.#isolation.abandoned++
  }

  #forget(sequence: number): void {
    if (this.#failures.size > 0) this.#failures.delete(sequence)
    if (this.#skippedMs.size > 0) this.#skippedMs.delete(sequence)
    if (this.#repeatedMs.size > 0) this.#repeatedMs.delete(sequence)
    this.#isolation.release(this, sequence)
  }
}
