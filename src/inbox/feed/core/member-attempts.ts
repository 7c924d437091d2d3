/**
 * Finds the failed deliveries of one partition of a declared group. `store/group-attempts.ts` counts them.
 *
 * An entry times out if the client acknowledges nothing for the timeout, or has skipped the entry for that long. One that
 * waits behind others at a working client never does. It then leaves the window, and may be sent again as a new PUBLISH.
 */
import type { FeedEntry } from '../../contract.ts'
import type { FailedDelivery } from '../../store/command.ts'
import { NO_TIMEOUT } from './ack-timeout.ts'
import type { Isolation, Participant } from './isolation.ts'

/** A silent client is disconnected after this many timeouts in a row that are no attempt of any job. */
const FUTILE_TIMEOUTS_MAX = 4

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
  /** The entries in flight that have failed before. */
  readonly #suspects = new Map<number, { failures: number; wasSentAlone: boolean }>()
  /** Since when each skipped entry in flight has been skipped. */
  readonly #skippedMs = new Map<number, number>()
  /** The deliveries that have timed out, and that the client may still acknowledge. */
  readonly #abandoned = new Map<number, { copies: number; wasSkipped: boolean }>()
  #futileTimeouts = 0
  #futileAtMs = Number.NEGATIVE_INFINITY

  constructor(isolation: Isolation, inFlight: Map<number, number>, nowMs: number) {
    this.#isolation = isolation
    this.inFlight = inFlight
    isolation.participants.add(this)
    // The group was declared while the client held entries, and its earlier acknowledgements are unknown.
    if (inFlight.size > 0) isolation.activeMs = nowMs
  }

  get awaitsTimeout(): boolean {
    return this.timeoutMs > 0 && this.#skippedMs.size > 0
  }

  /** False if the tenant's limit for silent members of ordered groups applies instead. */
  get handlesSilence(): boolean {
    return this.timeoutMs > 0 || this.#isolation.withholds
  }

  /** The places in the client's Receive Maximum that only a reconnect or a late acknowledgement frees. */
  get lostPlaces(): number {
    return this.#isolation.abandoned
  }

  needsReconnect(receiveMaximum: number): boolean {
    return this.lostPlaces > receiveMaximum / 2 || this.#futileTimeouts >= FUTILE_TIMEOUTS_MAX
  }

  /** Returns the time to record for an entry that the caller must now send, or null if the entry must wait. */
  send({ sequence, qos, dup, failure }: FeedEntry, nowMs: number): number | null {
    const isolation = this.#isolation
    const failures = qos === 1 && failure !== undefined ? failure.deliveries : 0
    // One lost connection is usually a killed worker. Isolating its whole window would make all other workers serial.
    const suspicious = failures > 0 && failure?.reason === 'connection-lost' ? failures - 1 : failures
    if (!dup && !isolation.admits(this, sequence, suspicious, this.timeoutMs, nowMs)) return null
    if (failures > 0) this.#suspects.set(sequence, { failures, wasSentAlone: isolation.isAlone(this, sequence) })
    return isolation.stamp(nowMs)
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
    this.#forget(sequence)
    if (isUnsent) return true
    this.#futileTimeouts = 0
    // The acknowledgement may be that of an earlier copy, and then says nothing about the entries sent since.
    this.#isolation.acknowledged(this.#abandoned.size > 0 && this.#abandoned.has(sequence) ? undefined : stamp, nowMs)
    return true
  }

  /**
   * Describes the entries in flight on a connection that was lost. A suspect that was sent alone a whole timeout ago has
   * failed even after a lift. Otherwise a crashing job behind it would keep both from ever using an attempt.
   */
  lost(nowMs: number): FailedDelivery[] {
    return this.#movable().map((sequence) => {
      const isLate = this.timeoutMs > 0 && nowMs - this.inFlight.get(sequence)! >= this.timeoutMs
      const wasIsolated = isLate ? this.#isToBlame(sequence) : this.#isolation.isAlone(this, sequence)
      return this.#describe(sequence, wasIsolated, nowMs)
    })
  }

  /** Removes the entries that have timed out from the window. A silent member of an ordered group loses all of them. */
  takeOverdue(isOrdered: boolean, nowMs: number): Overdue | null {
    const overdue = this.timeoutMs === 0 ? [] : this.#movable().filter((sequence) => this.#isOverdue(sequence, nowMs))
    this.#isolation.liftIfDue(nowMs)
    if (overdue.length === 0) return null
    const isSilent = overdue.some((sequence) => !this.#skippedMs.has(sequence))
    const deliveries = overdue.map((sequence) => this.#describe(sequence, this.#isToBlame(sequence), nowMs))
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
  #isToBlame(sequence: number): boolean {
    const isStuckOn = !this.#skippedMs.has(sequence) && this.#isolation.isStuckOn(this, sequence)
    return (isStuckOn || this.#wasSkipped(sequence)) && this.#suspects.get(sequence)?.wasSentAlone === true
  }

  #wasSkipped(sequence: number): boolean {
    return this.#skippedMs.has(sequence) || this.#abandoned.get(sequence)?.wasSkipped === true
  }

  #describe(sequence: number, wasIsolated: boolean, nowMs: number): FailedDelivery {
    const ageMs = Math.max(0, Math.ceil(nowMs - this.inFlight.get(sequence)!))
    return { sequence, earlier: this.#suspects.get(sequence)?.failures ?? 0, ageMs, wasIsolated }
  }

  #abandon(sequence: number): void {
    const copies = (this.#abandoned.get(sequence)?.copies ?? 0) + 1
    this.#abandoned.set(sequence, { copies, wasSkipped: this.#wasSkipped(sequence) })
    this.#isolation.abandoned++
    this.inFlight.delete(sequence)
    this.#forget(sequence)
  }

  #forget(sequence: number): void {
    if (this.#suspects.size > 0) this.#suspects.delete(sequence)
    if (this.#skippedMs.size > 0) this.#skippedMs.delete(sequence)
    this.#isolation.release(this, sequence)
  }
}
