import { assert } from '../../../base/assert.ts'
import type { FeedEntry } from '../../contract.ts'
import { packetIdOf, RELEASED_VALUE, SEQUENCES_MAX } from '../../queue/store/queue-entry-codec.ts'
import { STALL_MS } from './client-activity.ts'
import { Consumer } from './consumer.ts'
import type { FeedSettings } from './machine.ts'
import { Trims } from './trims.ts'

/** Tracks a session's entries from their delivery to their deletion: their bytes and their packet ids. */
export class SentEntries {
  /** The values of its entries in flight are their stored sizes. */
  readonly consumer: Consumer
  readonly trims = new Trims()
  /** The last entry that was sent with a spare packet id. The connection does not know that it came from this queue. */
  spareUpTo = 0
  readonly #options: FeedSettings
  #bytes = 0
  /** The part of the bytes in flight that has left this node, and does not count against `bytesMax`. */
  #exemptBytes = 0
  #highestSent = -1
  #highestAcknowledged = 0
  /** The entries whose packet ids are in use, by id. Kept only while they span more sequence numbers than there are ids. */
  #idHolders: Map<number, number> | null = null

  constructor(options: FeedSettings) {
    this.#options = options
    this.consumer = new Consumer(options)
  }

  get freeBytes(): number {
    const { bytesMax, memory } = this.#options
    return Math.min(bytesMax, Math.floor(memory?.shareBytes ?? bytesMax) + 1) - this.#bytes + this.#exemptBytes
  }

  assertInvariants(): void {
    assert(this.consumer.inFlight.size > 0 || this.#bytes === 0, 'Bytes are in flight without an entry')
    this.trims.assertInvariants()
  }

  hasCredit(): boolean {
    const { inFlight, limit } = this.consumer
    if (inFlight.size > 0 && this.freeBytes <= 0) return false
    return inFlight.size < limit || (this.#options.awaitsRetained?.() === true && this.consumer.held < limit)
  }

  /** Whether the client's own limits are exhausted, or it has stalled on its estimated window or its share of the memory. */
  isBlockedByClient(nowMs: number): boolean {
    const { inFlight, held, limit, client } = this.consumer
    // While the broker does not read the client, its acknowledgements may have been sent.
    if (this.#options.isPaused?.()) return false
    const { credit, bytesMax } = this.#options
    if (held >= credit || (inFlight.size > 0 && this.#bytes - this.#exemptBytes >= bytesMax)) return true
    return (held >= limit || (inFlight.size > 0 && this.freeBytes <= 0)) && client.silenceMs(nowMs) >= STALL_MS
  }

  add(sequence: number, bytes: number, nowMs: number): void {
    assert(sequence > this.#highestSent, 'An entry was sent twice or out of order')
    this.#highestSent = sequence
    this.consumer.sent(sequence, bytes, nowMs)
    this.#bytes += bytes
  }

  /** Records that the range has replaced a QoS 2 entry by the mark of its PUBREC. */
  released(sequence: number): void {
    const bytes = this.consumer.inFlight.get(sequence)
    if (bytes === undefined) return
    this.consumer.inFlight.set(sequence, RELEASED_VALUE.length)
    this.#bytes += RELEASED_VALUE.length - bytes
  }

  /** Returns false if the entry was not in flight. */
  acknowledge(sequence: number, nowMs: number, isSkipped: boolean): boolean {
    const bytes = this.consumer.acknowledged(sequence, nowMs, isSkipped)
    if (bytes === undefined) return false
    this.#bytes -= bytes
    this.#exemptBytes = Math.min(this.#exemptBytes, this.#bytes)
    this.#highestAcknowledged = Math.max(this.#highestAcknowledged, sequence)
    this.trims.add(sequence, bytes)
    return true
  }

  trimmed(): void {
    this.trims.end()
    this.#idHolders = null
  }

  /** Whether `bytesMax` keeps a client from its stated window. */
  get needsExemption(): boolean {
    return this.freeBytes <= 0 && this.#options.isDrained !== undefined && this.consumer.isStated
  }

  /** `bytesMax` protects this node's memory, so the bytes in flight are exempt while none of them waits here. */
  renewExemption(): void {
    this.#exemptBytes = this.#options.isDrained?.() ? this.#bytes : 0
  }

  /**
   * Returns false if the entry must wait, because an earlier one with its packet id is still stored. If the client has
   * not acknowledged that one, a QoS 1 entry takes a spare id instead. A QoS 2 entry cannot, because its id must be the
   * same after a reconnect.
   */
  claimPacketId(entry: FeedEntry, floor: number): boolean {
    if (entry.sequence - floor <= SEQUENCES_MAX) return true
    const { inFlight } = this.consumer
    this.#idHolders ??= new Map([...this.trims.undeleted(), ...inFlight.keys()].map((each) => [packetIdOf(each), each]))
    const holder = this.#idHolders.get(entry.packetId)
    if (holder === undefined) this.#idHolders.set(entry.packetId, entry.sequence)
    else if (entry.qos === 1 && inFlight.has(holder)) {
      entry.packetId = 0
      this.spareUpTo = entry.sequence
    } else return false
    return true
  }

  /** Whether the client has acknowledged later entries, but not the one that holds this packet id. */
  isOmitted(packetId: number): boolean {
    const holder = this.#idHolders?.get(packetId)
    return holder !== undefined && this.consumer.inFlight.has(holder) && holder < this.#highestAcknowledged
  }
}
