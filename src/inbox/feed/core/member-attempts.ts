/**
 * Finds the failed deliveries of one partition of a declared group. `store/group-attempts.ts` counts them.
 *
 * An entry times out if the client acknowledges nothing for the timeout, or has skipped the entry for that long. One that
 * waits behind others at a working client never does. It then leaves the window, and may be sent again as a new PUBLISH.
 *
 * A client that waits for a full batch is as silent as one that hangs. A timeout is therefore an attempt only for an entry
 * that is *singled out*: it has stalled a client that acknowledges singly, or was skipped although it was sent alone.
 */
import { type OrderBy, orderingKey } from '../../../base/group-order.ts'
import type { FeedEntry } from '../../contract.ts'
import type { FailedDelivery } from '../../store/command.ts'
import type { Failure } from '../../store/failure-record.ts'
import { NO_TIMEOUT } from './ack-timeout.ts'
import type { Consumer } from './consumer.ts'
import type { Isolation, Participant } from './isolation.ts'

/** A silent client is disconnected after this many timeouts in a row that are no attempt of any job. */
const FUTILE_TIMEOUTS_MAX = 4
/** The silence that lifts an entry's first isolation, its factor for each further one, and its maximum. */
const FIRST_SILENCE_MS = 10_000
const SILENCE_FACTOR = 6
const SILENCE_MS_MAX = 3_600_000

export interface Overdue {
  deliveries: FailedDelivery[]
  /** False if the client has only skipped these entries. */
  isSilent: boolean
}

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
  /** The deliveries that have timed out, and that the client may still acknowledge. */
  readonly #abandoned = new Map<number, { copies: number; wasSkipped: boolean }>()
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

  get isPressed(): boolean {
    return this.#consumer.isPressed
  }

  get withholds(): boolean {
    return this.#isolation.withholds
  }

  /** False if the tenant's limit for silent members of ordered groups applies instead. */
  get handlesSilence(): boolean {
    return this.timeoutMs > 0 || this.withholds
  }

  /** The places in the client's Receive Maximum that only a reconnect or a late acknowledgement frees. */
  get lostPlaces(): number {
    return this.#isolation.abandoned
  }

  needsReconnect(receiveMaximum: number): boolean {
    return this.lostPlaces > receiveMaximum / 2 || this.#futileTimeouts >= FUTILE_TIMEOUTS_MAX
  }

  /**
   * Isolates a connection's first entry, to learn whether the client acknowledges singly. An entry that has stalled
   * without being singled out gives that place to another, so that each job of a batch is tried alone in turn.
   * @param entries the unsent entries, which this may reorder
   */
  chooseFirst(entries: FeedEntry[], orderBy: OrderBy | undefined, nowMs: number): void {
    const head = entries[0]
    if (!this.#isolation.isNew || head?.qos !== 1 || head.dup) return
    const { sequence, failure } = head
    if (isSuspect(failure)) {
      if (!failure.isSingledOut) entries.unshift(...entries.splice(leastStalled(entries, orderBy), 1))
      this.#isolate(entries[0]!.sequence, failure, nowMs)
    } else if (this.timeoutMs > 0) {
      this.#isolation.request(this, sequence, 0, Math.min(FIRST_SILENCE_MS, this.timeoutMs / 4), nowMs)
    }
  }

  /** Returns the time to record for an entry that the caller must now send, or null if the entry must wait. */
  send({ sequence, qos, dup, failure }: FeedEntry, nowMs: number): number | null {
    if (!dup && qos === 1 && isSuspect(failure)) this.#isolate(sequence, failure, nowMs)
    if (!dup && !this.#isolation.admits(this, sequence, nowMs)) return null
    if (qos === 1 && failure !== undefined) this.#failures.set(sequence, failure)
    return this.#isolation.stamp(nowMs)
  }

  #isolate(sequence: number, { deliveries, stalls }: Failure, nowMs: number): void {
    const silenceMs = Math.min(this.timeoutMs || SILENCE_MS_MAX, FIRST_SILENCE_MS * SILENCE_FACTOR ** stalls)
    this.#isolation.request(this, sequence, deliveries, silenceMs, nowMs)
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
    const failures = this.#failures.size > 0 ? (this.#failures.get(sequence)?.deliveries ?? 0) : 0
    this.#forget(sequence)
    if (isUnsent) return true
    this.#futileTimeouts = 0
    // The acknowledgement may be that of an earlier copy, and then says nothing about the entries sent since.
    const isAmbiguous = this.#abandoned.size > 0 && this.#abandoned.has(sequence)
    this.#isolation.acknowledged(isAmbiguous ? undefined : stamp, failures, nowMs)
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
      if (!isLate) return this.#describe(sequence, isAlone, wasLifted, false, nowMs)
      this.#isolation.fellSilent()
      return this.#describeTimeout(sequence, nowMs)
    })
  }

  /** Removes the entries that have timed out from the window. A silent member of an ordered group loses all of them. */
  takeOverdue(isOrdered: boolean, nowMs: number): Overdue | null {
    const overdue = this.timeoutMs === 0 ? [] : this.#movable().filter((sequence) => this.#isOverdue(sequence, nowMs))
    this.#isolation.liftIfDue(nowMs)
    if (overdue.length === 0) return null
    const isSilent = overdue.some((sequence) => !this.#skippedMs.has(sequence))
    if (isSilent) this.#isolation.fellSilent()
    const deliveries = overdue.map((sequence) => this.#describeTimeout(sequence, nowMs))
    for (const sequence of isSilent && isOrdered ? this.#movable() : overdue) this.#abandon(sequence)
    if (deliveries.some(({ wasIsolated }) => wasIsolated)) this.#futileTimeouts = 0
    else if (isSilent && nowMs - this.#futileAtMs >= this.timeoutMs) {
      this.#futileTimeouts++
      this.#futileAtMs = nowMs
    }
    return { deliveries, isSilent }
  }

  /** Called when the member has dropped its unsent entries. */
  wentOffline(isClosed: boolean): void {
    this.#isolation.release(this)
    if (isClosed) this.#isolation.participants.delete(this)
  }

  #movable(): number[] {
    return [...this.inFlight.keys()].filter((sequence) => this.inFlight.get(sequence) !== NO_TIMEOUT)
  }

  #isOverdue(sequence: number, nowMs: number): boolean {
    const { reached, activeMs, withholds } = this.#isolation
    const stamp = this.inFlight.get(sequence)!
    if (stamp >= reached) return !withholds && nowMs - Math.max(Math.floor(stamp), activeMs) >= this.timeoutMs
    if (!this.#skippedMs.has(sequence)) this.#skippedMs.set(sequence, activeMs)
    return nowMs - this.#skippedMs.get(sequence)! >= this.timeoutMs
  }

  /** Entries that were sent after a lift cannot have delayed the suspect, so its timeout counts in that case too. */
  #describeTimeout(sequence: number, nowMs: number): FailedDelivery {
    const isolation = this.#isolation
    const isSkipped = this.#skippedMs.has(sequence)
    const wasSentAlone = isolation.wasSentAlone(this, sequence)
    const hasStalled = isSkipped || isolation.isStuckOn(this, sequence)
    const needsNoBatch = isolation.acknowledgesSingly || this.#consumer.limit === 1 || (isSkipped && wasSentAlone)
    const isSingledOut = (hasStalled && needsNoBatch) || this.#failures.get(sequence)?.isSingledOut === true
    const isToBlame = isSingledOut && wasSentAlone && (this.#wasSkipped(sequence) || isolation.hangsOn(this, sequence))
    return this.#describe(sequence, isToBlame, hasStalled, isSingledOut, nowMs)
  }

  #wasSkipped(sequence: number): boolean {
    return this.#skippedMs.has(sequence) || this.#abandoned.get(sequence)?.wasSkipped === true
  }

  #describe(
    sequence: number,
    isToBlame: boolean,
    hasStalled: boolean,
    isSingledOut: boolean,
    nowMs: number,
  ): FailedDelivery {
    const failure = this.#failures.get(sequence)
    const ageMs = Math.max(0, Math.ceil(nowMs - this.inFlight.get(sequence)!))
    const wasIsolated = isToBlame && isSuspect(failure)
    return { sequence, earlier: failure?.deliveries ?? 0, ageMs, wasIsolated, hasStalled, isSingledOut }
  }

  #abandon(sequence: number): void {
    const copies = (this.#abandoned.get(sequence)?.copies ?? 0) + 1
    this.#abandoned.set(sequence, { copies, wasSkipped: this.#wasSkipped(sequence) })
    this.#isolation.abandoned++
    this.inFlight.delete(sequence)
    this.#forget(sequence)
  }

  #forget(sequence: number): void {
    if (this.#failures.size > 0) this.#failures.delete(sequence)
    if (this.#skippedMs.size > 0) this.#skippedMs.delete(sequence)
    this.#isolation.release(this, sequence)
  }
}

/** One lost connection is usually a killed worker. Isolating its whole window would make all other workers serial. */
function isSuspect(failure: Failure | undefined): failure is Failure {
  return failure !== undefined && failure.deliveries > (failure.reason === 'connection-lost' ? 1 : 0)
}

/** Returns the index of the first entry with the fewest stalls, among those that follow no other of their ordering key. */
function leastStalled(entries: readonly FeedEntry[], orderBy: OrderBy | undefined): number {
  const stallsAt = (index: number): number => entries[index]!.failure?.stalls ?? 0
  const keys = new Set<string | number>()
  let least = 0
  for (const [index, { qos, dup, message }] of entries.entries()) {
    const key = orderBy === undefined || message === null ? index : orderingKey(orderBy, message)
    if (qos === 1 && !dup && !keys.has(key) && stallsAt(index) < stallsAt(least)) least = index
    keys.add(key)
  }
  return least
}
