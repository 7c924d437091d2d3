import type { NodeId } from '../../../domain/ids.ts'
import type { Context } from './context.ts'
import { type Address, INCARNATION_MAX, type MemberRecord, type Metadata } from './member.ts'

/**
 * A ping that checks whether another running process has this node's id. Receiving a packet with that id is no proof,
 * because this node may have sent it before it restarted. Only a reply to the ping is.
 */
interface Challenge {
  seq: number
  atMs: number
}

/**
 * This node's own SWIM member record. Only this node changes it, and it refutes false reports by raising its
 * incarnation.
 *
 * Gossip may show another process with this node's id: either this node before a restart, or one running on a copy of
 * its data directory. If that process answers a ping, whichever of the two started later stops.
 */
export class LocalMember {
  record: MemberRecord
  /** The record with the highest incarnation that gossip has shown of an earlier process of this node. */
  predecessor: MemberRecord | null = null
  readonly #context: Context
  #challenge: Challenge | null = null
  #challengedAtMs = Number.NEGATIVE_INFINITY

  constructor(record: MemberRecord, context: Context) {
    this.record = record
    this.#context = context
    context.gossip.put({ type: 'alive', record })
  }

  get id(): NodeId {
    return this.record.id
  }

  /** Notes a gossiped record that has this node's id. */
  observe(record: MemberRecord): void {
    if (record.generation >= this.record.generation) return
    if (record.incarnation > (this.predecessor?.incarnation ?? -1)) this.predecessor = record
  }

  change(address: Address, metadata: Metadata): void {
    this.record = { ...this.record, address, metadata }
    this.#raise(this.record.incarnation)
  }

  /**
   * Refutes a false SWIM report about this node, by raising this node's incarnation number above the reported one. A
   * report is false if it calls this node suspect or dead, or describes another process with this node's id.
   *
   * Returns false if this node's number is already higher. It is then enough to send the reporter the current member
   * record.
   */
  refute(incarnation: number, by: NodeId): boolean {
    if (incarnation < this.record.incarnation) return false
    this.#raise(incarnation)
    this.#context.counters.refutations++
    this.#context.health.add(1)
    this.#context.outbox.events.push({ type: 'refuted', incarnation: this.record.incarnation, by })
    return true
  }

  /**
   * Pings an address from which another process has used this node's id, to find out whether a duplicate node is
   * running. Sends at most one such ping per second.
   */
  challenge(address: Address, now: number): void {
    if (address === this.record.address || now - this.#challengedAtMs < 1_000) return
    this.#challengedAtMs = now
    const seq = 1 + this.#context.random.below(2 ** 32 - 1)
    this.#challenge = { seq, atMs: now }
    this.#context.outbox.send(address, { type: 'ping', seq, target: this.record.id })
  }

  /**
   * Returns true if the ack numbered `seq` proves that a second process is running with this node's id. To do so, the
   * ack must answer this node's ping to the suspected address within 5 s.
   */
  proves(seq: number, now: number): boolean {
    return this.#challenge !== null && this.#challenge.seq === seq && now - this.#challenge.atMs < 5_000
  }

  #raise(above: number): void {
    const incarnation = Math.min(INCARNATION_MAX, Math.max(above, this.record.incarnation) + 1)
    this.record = { ...this.record, incarnation }
    this.#context.gossip.put({ type: 'alive', record: this.record })
  }
}
