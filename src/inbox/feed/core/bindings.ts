import { Fifo } from '../../../base/fifo.ts'
import type { FeedEntry } from '../../contract.ts'
import type { Member } from '../../store/command.ts'
import type { Outbox, Proposal } from './effects.ts'

/**
 * A member's QoS 2 entries whose packet ids are not committed yet.
 *
 *     add ─► needs an id ─► proposed ─► settled
 *                  └─► retrying ◄─┘
 *
 * After an error, the id stays reserved. That proposal and all later ones are then sent one at a time, in order.
 */
export class Bindings {
  readonly #outbox: Pick<Outbox, 'push'>
  readonly #unbound = new Set<FeedEntry>()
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
    this.#unbound.add(entry)
    this.#withoutId.push(entry)
  }

  /** Gives an id to the oldest entry that needs one. */
  bind(member: Member, packetId: number): void {
    const entry = this.#withoutId.shift()!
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

  clear(): void {
    this.#unbound.clear()
    this.#withoutId = new Fifo()
    this.#retrying = []
  }
}
