import { Fifo } from '../../../base/collections/fifo.ts'
import type { FeedEntry } from '../../contract.ts'
import type { Member } from '../../groups/store/types.ts'
import type { Outbox, Proposal } from './effects.ts'

/**
 * A member's QoS 2 entries whose packet ids are not committed yet.
 *
 *     add ─► needs an id ─► proposed ─► settled
 *                  └─► retrying ◄─┘
 *
 * After an error, the id stays reserved. That proposal and all later ones are then sent one at a time, in order.
 * The id of an entry that is dropped unsent is *abandoned*: it stays reserved for as long as the group may store it.
 */
export class Bindings {
  readonly #outbox: Pick<Outbox, 'push'>
  /** The values are the proposed ids, or 0. */
  readonly #unbound = new Map<FeedEntry, number>()
  readonly #abandoned = new Set<number>()
  #withoutId = new Fifo<FeedEntry>()
  #retrying: Proposal[] = []

  constructor(outbox: Pick<Outbox, 'push'>) {
    this.#outbox = outbox
  }

  get size(): number {
    return this.#unbound.size
  }

  get needsId(): boolean {
    return this.#withoutId.length > 0
  }

  has(entry: FeedEntry): boolean {
    return this.#unbound.has(entry)
  }

  add(entry: FeedEntry): void {
    this.#unbound.set(entry, 0)
    this.#withoutId.push(entry)
  }

  /** Gives an id to the oldest entry that needs one. */
  bind(member: Member, packetId: number): void {
    const entry = this.#withoutId.shift()!
    this.#unbound.set(entry, packetId)
    const command = { type: 'member-bind', ...member, sequence: entry.sequence, packetId, released: false } as const
    const proposal: Proposal = { type: 'propose', command, entry }
    if (this.#retrying.length > 0) this.#retrying.push(proposal)
    else this.#outbox.push(proposal)
  }

  failed(proposal: Proposal, error: Error): void {
    if (this.#retrying[0] !== proposal) this.#retrying.push(proposal)
    if (this.#retrying[0] === proposal) this.#outbox.push({ type: 'retry', proposal, error })
  }

  retry(proposal: Proposal): void {
    if (this.#retrying[0] === proposal) this.#outbox.push(proposal)
  }

  settled(proposal: Proposal): void {
    this.#unbound.delete(proposal.entry!)
    if (this.#retrying[0] !== proposal) return
    this.#retrying.shift()
    if (this.#retrying.length > 0) this.#outbox.push(this.#retrying[0]!)
  }

  abandon(unsent: readonly FeedEntry[]): void {
    for (const entry of unsent) {
      const packetId = this.#unbound.get(entry) ?? entry.packetId
      if (packetId > 0) this.#abandoned.add(packetId)
    }
    this.#unbound.clear()
    this.#withoutId = new Fifo()
    this.#retrying = []
  }

  /** Returns the abandoned ids that can be freed. The others belong to the `stored` entries again. */
  takeAbandoned(stored: readonly FeedEntry[]): number[] {
    for (const { packetId } of stored) this.#abandoned.delete(packetId)
    const packetIds = [...this.#abandoned]
    this.#abandoned.clear()
    return packetIds
  }
}
