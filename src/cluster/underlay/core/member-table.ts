import { choose } from '../../../base/time/clock.ts'
import type { NodeId } from '../../../domain/ids.ts'
import type { Context } from './context.ts'
import {
  type Address,
  type MemberRecord,
  type MemberState,
  overrides,
  sameMetadata,
  type UnderlayMember,
} from './member.ts'
import type { Accusation } from './message.ts'
import { Suspicion } from './suspicion.ts'
import { retransmitLimit, suspicionRange } from './timeouts.ts'

/** The local view of another node. */
export interface Member {
  readonly id: NodeId
  record: MemberRecord
  state: MemberState
  /**
   * The SWIM incarnation number at which the member's current state (alive, suspect, dead or left) was declared. It is
   * at least the number in the last `alive` message received from the member.
   */
  incarnation: number
  /**
   * True if the member shut down cleanly. It signals that by sending a `dead` message about itself, at its current
   * incarnation.
   */
  stopped: boolean
  /** The time at which the member entered its current SWIM state. */
  sinceMs: number
  /** The suspicion timer. Null unless the state is `suspect`. */
  suspicion: Suspicion | null
  /** The time at which this member is next pinged while it is dead, to detect that it has come back. */
  reprobeAtMs: number
  /**
   * When this node last sent the member its view of that member's state, such as `suspect` or `dead`. Limits such
   * notices to one per second.
   */
  notifiedAtMs: number
  /** The source address and the time of the member's latest datagram. */
  lastDatagram: { from: Address; atMs: number } | null
}

/**
 * The SWIM member list, without this node, and the rules for updating it. A member has a record (address and metadata)
 * and a state (such as alive or suspect). The record with the higher incarnation wins, and {@link overrides} decides
 * which state wins. All nodes therefore converge regardless of message order. Every change is gossiped on.
 *
 * Source: SWIM 4.2; memberlist, state.go. Unlike in memberlist, a member's record is accepted even if a suspicion of
 * that member arrived first.
 */
export class MemberTable {
  readonly suspects = new Set<Member>()
  /** Members that are dead or have left. */
  readonly deadOrLeft = new Set<Member>()
  /**
   * The members that were declared dead and are alive again, and with which this node has yet to exchange member lists.
   * After a network partition, they may know nodes that this node has lost track of.
   */
  readonly returned = new Set<Member>()
  readonly #members = new Map<NodeId, Member>()
  readonly #context: Context
  /** Incremented whenever a member is added or removed, so that the failure detector can update its probe order. */
  version = 0

  constructor(context: Context) {
    this.#context = context
    this.#resized()
  }

  get(id: NodeId): Member | undefined {
    return this.#members.get(id)
  }

  all(): IterableIterator<Member> {
    return this.#members.values()
  }

  /** Number of alive or suspect nodes, including this one. */
  get hosts(): number {
    return this.#members.size - this.deadOrLeft.size + 1
  }

  /** Picks up to `count` random members, by default from those that are alive or suspect. */
  pick(count: number, accept: (member: Member) => boolean = isAliveOrSuspect): Member[] {
    const candidates: Member[] = []
    for (const member of this.#members.values()) if (accept(member)) candidates.push(member)
    return choose(candidates, count, this.#context.random)
  }

  isAddressOfLive(address: Address): boolean {
    for (const member of this.#members.values()) {
      if (member.record.address === address && isAliveOrSuspect(member)) return true
    }
    return false
  }

  /** Applies an `alive` message. Returns true if it changed the table. */
  alive(record: MemberRecord, now: number): boolean {
    const member = this.#members.get(record.id)
    if (member === undefined) return this.#insert(record, now) !== null
    if (record.incarnation <= member.record.incarnation) return false
    const previous = viewOf(member)
    if (record.generation > previous.generation) this.#sendPredecessor(member.record, record.address)
    member.record = record
    const newState = record.incarnation > member.incarnation
    if (newState) {
      if (previous.state === 'dead') this.returned.add(member)
      this.#enter(member, 'alive', record.incarnation, now)
      this.#context.gossip.put({ type: 'alive', record })
    }
    const host = viewOf(member)
    const { events } = this.#context.outbox
    if (record.generation !== previous.generation) events.push({ type: 'restarted', host, previous })
    if (newState && previous.state !== 'alive') events.push({ type: 'alive', host, previous })
    if (record.address !== previous.address || !sameMetadata(record.metadata, previous.metadata)) {
      events.push({ type: 'changed', host, previous })
    }
    return true
  }

  /**
   * Tells a restarted member about its previous process, before this node forgets that. A member that does not remember
   * the process runs on an old copy of its data directory.
   */
  #sendPredecessor(record: MemberRecord, to: Address): void {
    const { incarnation } = record
    this.#context.outbox.sendWithoutGossip(to, { type: 'state', state: 'dead', incarnation, ageSeconds: 0, record })
  }

  /**
   * Applies a SWIM `suspect` message. Returns true if the member becomes suspect, or if the message counts as a further
   * confirmation of an existing suspicion.
   */
  suspect(id: NodeId, incarnation: number, by: NodeId, now: number): boolean {
    const member = this.#members.get(id)
    if (member === undefined) return false
    const memberUpdate = { type: 'suspect', id, incarnation, by } as const
    if (member.state === 'suspect' && member.incarnation === incarnation) {
      if (!member.suspicion!.confirm(by)) return false
      this.#context.gossip.put(memberUpdate)
      return true
    }
    if (!overrides({ incarnation, state: 'suspect' }, member)) return false
    const wasSuspect = member.state === 'suspect'
    this.#enter(member, 'suspect', incarnation, now)
    member.suspicion = new Suspicion(suspicionRange(this.hosts, this.#context.options), by, now)
    this.#context.gossip.put(memberUpdate)
    if (wasSuspect) return true
    this.#context.counters.suspected++
    this.#context.outbox.events.push({ type: 'suspect', host: viewOf(member), by })
    return true
  }

  /**
   * Applies a SWIM `dead` message about a member. If the reporter `by` is the member itself, it stopped cleanly.
   * Returns true if the member's state or incarnation changed.
   */
  dead(id: NodeId, incarnation: number, by: NodeId, now: number): boolean {
    const member = this.#members.get(id)
    if (member === undefined) return false
    if (!overrides({ incarnation, state: 'dead' }, member)) {
      // A member announces a clean stop with a `dead` message about itself. That message can arrive after the member
      // was already marked dead. Still record that it stopped cleanly.
      if (by === id && member.state === 'dead' && member.incarnation === incarnation) member.stopped = true
      return false
    }
    const wasDead = member.state === 'dead'
    this.#enter(member, 'dead', incarnation, now)
    member.stopped = by === id
    this.#context.gossip.put({ type: 'dead', id, incarnation, by })
    if (wasDead) return true
    if (member.stopped) this.#context.counters.stopped++
    else this.#context.counters.died++
    this.#context.outbox.events.push({ type: 'dead', host: viewOf(member), by })
    return true
  }

  left(id: NodeId, incarnation: number, now: number): boolean {
    const member = this.#members.get(id)
    if (member === undefined || !overrides({ incarnation, state: 'left' }, member)) return false
    const hadLeft = member.state === 'left'
    this.#enter(member, 'left', incarnation, now)
    this.#context.gossip.put({ type: 'left', id, incarnation })
    if (hadLeft) return true
    this.#context.counters.left++
    this.#context.outbox.events.push({ type: 'left', host: viewOf(member) })
    return true
  }

  /** Adds a member that this node has never seen alive, because a peer's member list reports it as dead or left. */
  remember(record: MemberRecord, state: 'dead' | 'left', incarnation: number, sinceMs: number, now: number): void {
    if (now - sinceMs >= this.#context.options.deadKeepMs) return
    const member = this.#add(record, now)
    if (member === null) return
    this.#enter(member, state, incarnation, now)
    member.sinceMs = sinceMs
  }

  /** Removes members that have been dead or left for longer than `deadKeepMs`. */
  forget(now: number): void {
    for (const member of this.deadOrLeft) {
      if (now - member.sinceMs < this.#context.options.deadKeepMs) continue
      this.#remove(member)
    }
  }

  /**
   * Builds the `suspect` or `dead` message to send to the member itself, so that it can refute it. Null in other
   * states.
   */
  accusation(member: Member, by: NodeId): Accusation | null {
    if (member.state !== 'suspect' && member.state !== 'dead') return null
    return { type: member.state, id: member.id, incarnation: member.incarnation, by }
  }

  #insert(record: MemberRecord, now: number): Member | null {
    const member = this.#add(record, now)
    if (member === null) return null
    this.#context.gossip.put({ type: 'alive', record })
    this.#context.outbox.events.push({ type: 'joined', host: viewOf(member) })
    return member
  }

  #add(record: MemberRecord, now: number): Member | null {
    if (this.#members.size + 1 >= this.#context.options.membersMax && !this.#evict()) {
      this.#context.counters.membersRefused++
      return null
    }
    const member: Member = {
      id: record.id,
      record,
      state: 'alive',
      incarnation: record.incarnation,
      stopped: false,
      sinceMs: now,
      suspicion: null,
      reprobeAtMs: Number.POSITIVE_INFINITY,
      notifiedAtMs: Number.NEGATIVE_INFINITY,
      lastDatagram: null,
    }
    this.#members.set(record.id, member)
    this.version++
    this.#resized()
    return member
  }

  /**
   * Makes space in a full member list by removing the member that has been in the state `dead` or `left` the longest.
   */
  #evict(): boolean {
    let oldest: Member | null = null
    for (const member of this.deadOrLeft) if (oldest === null || member.sinceMs < oldest.sinceMs) oldest = member
    if (oldest !== null) this.#remove(oldest)
    return oldest !== null
  }

  #remove(member: Member): void {
    this.#members.delete(member.id)
    this.deadOrLeft.delete(member)
    this.returned.delete(member)
    this.#context.gossip.drop(member.id)
    this.version++
    this.#context.outbox.events.push({ type: 'forgotten', host: viewOf(member) })
  }

  #enter(member: Member, state: MemberState, incarnation: number, now: number): void {
    if (member.state !== state) member.sinceMs = now
    member.state = state
    member.incarnation = incarnation
    member.stopped = false
    member.suspicion = null
    this.suspects.delete(member)
    this.deadOrLeft.delete(member)
    if (state === 'suspect') this.suspects.add(member)
    if (state === 'dead' || state === 'left') {
      this.deadOrLeft.add(member)
      this.returned.delete(member)
    }
    const { deadProbeIntervalMs } = this.#context.options
    // Add jitter, so that the nodes do not all probe a dead member at the same moment.
    if (state === 'dead') member.reprobeAtMs = now + deadProbeIntervalMs * (0.5 + this.#context.random.float() / 2)
    this.#resized()
  }

  #resized(): void {
    this.#context.outbox.retransmits = retransmitLimit(this.hosts, this.#context.options.retransmitMultiplier)
  }
}

export function isAliveOrSuspect(member: Member): boolean {
  return member.state === 'alive' || member.state === 'suspect'
}

export function viewOf(member: Member): UnderlayMember {
  const { id, incarnation, generation, address, metadata } = member.record
  const view = {
    id,
    incarnation,
    generation,
    address,
    metadata,
    state: member.state,
    stateIncarnation: member.incarnation,
  }
  return member.stopped ? { ...view, stopped: true } : view
}
