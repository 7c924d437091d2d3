import { messageBytes } from '../../../domain/message.ts'
import { thresholds } from '../../../domain/thresholds.ts'
import type { ReadBudget } from '../../../kv/flow/read-budget.ts'
import type { FeedEntry } from '../../contract.ts'
import type { MemberDemand } from '../../groups/store/types.ts'
import { SEQUENCES_MAX } from '../../queue/store/queue-entry-codec.ts'
import { STALL_MS } from './client-activity.ts'
import type { Consumer } from './consumer.ts'
import { availableBytes, ENTRY_BYTES, ReadAhead } from './read-ahead.ts'

/** Approximate maximum bytes of a group's messages in flight to one member. They may all wait in this node's memory. */
const IN_FLIGHT_BYTES_MAX = 32 * 1024 * 1024

/** Holds the entries that a group has assigned to a member ahead of its client, and decides how many it should get. */
export class MemberWindow {
  readonly fetched: ReadAhead
  /** The number of entries that the group has assigned so far. */
  addedCount = 0
  readonly #consumer: Consumer
  readonly #budget: ReadBudget
  /** A moving average of the memory per entry. */
  #entryBytes = ENTRY_BYTES

  constructor(consumer: Consumer, budget: ReadBudget) {
    this.#consumer = consumer
    this.#budget = budget
    this.fetched = new ReadAhead(budget)
  }

  add(entry: FeedEntry): void {
    const bytes = entry.message === null ? 0 : messageBytes(entry.message)
    this.#entryBytes += (ENTRY_BYTES + bytes - this.#entryBytes) / 8
    this.addedCount++
    this.fetched.push({ entry, bytes })
  }

  /** Returns how many entries the member should have: the client's window and the storage window. */
  credit(nowMs: number): number {
    const { limit, held, inFlight: own } = this.#consumer
    const inFlight = Math.max(0, Math.min(limit, Math.ceil(IN_FLIGHT_BYTES_MAX / this.#entryBytes)) - (held - own.size))
    return Math.min(SEQUENCES_MAX, inFlight + this.#ahead(nowMs))
  }

  /** An ordered group admits new members despite a stalled one, so there it must have no unsent entries. */
  progress(nowMs: number, isOrdered: boolean): MemberDemand['progress'] {
    const { client, held, isBelowStated, load } = this.#consumer
    const isStalled = isOrdered ? this.#isSilent(nowMs) && this.fetched.length === 0 : client.isStalled(held, nowMs)
    // An unordered group withholds entries from a stalled member, but a stated window takes those that no other can.
    if (isStalled && !isOrdered && isBelowStated && (load?.unassigned ?? 0) > 0) return 'batching'
    return isStalled ? 'stalled' : client.isBatching ? 'batching' : 'steady'
  }

  /** Removes the fetched entries that the client will not reach soon, and returns their sequence numbers. */
  takeSurplus(nowMs: number, isOrdered: boolean): number[] {
    if (isOrdered && !this.#isSilent(nowMs)) return []
    const ahead = this.#ahead(nowMs)
    const tolerated = this.#isSilent(nowMs) ? 0 : 4 * ahead + thresholds.firstWindowLimit
    return this.fetched.length > tolerated ? this.fetched.truncate(ahead) : []
  }

  #isSilent(nowMs: number): boolean {
    const { client, held } = this.#consumer
    return held > 0 && client.silenceMs(nowMs) >= STALL_MS
  }

  #ahead(nowMs: number): number {
    if (this.#isSilent(nowMs)) return 0
    const size = this.#consumer.storage.size(nowMs)
    const { bytes } = this.fetched
    const fitting = Math.floor((bytes + availableBytes(this.#budget, bytes, size)) / this.#entryBytes)
    return Math.max(1, Math.min(size, fitting))
  }
}
