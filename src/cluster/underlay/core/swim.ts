import { setBounded } from '../../../base/collections/bounded-map.ts'
import { choose, type Random } from '../../../base/time/clock.ts'
import type { NodeId } from '../../../domain/ids.ts'
import { BroadcastQueue } from './broadcast-queue.ts'
import type { Context } from './context.ts'
import type { UnderlayCounters } from './counters.ts'
import type { Command } from './effects.ts'
import { LocalHealth } from './local-health.ts'
import { LocalMember } from './local-member.ts'
import { type Address, type ClusterId, type MemberRecord, overrides, type UnderlayMember } from './member.ts'
import { isAliveOrSuspect, type Member, MemberTable, viewOf } from './member-table.ts'
import type { Accusation, Message, Packet, StateMessage } from './message.ts'
import type { SwimOptions } from './options.ts'
import { Outbox } from './outbox.ts'
import { Prober } from './prober.ts'
import { lagPenalty, pushPullIntervalMs } from './timeouts.ts'
import { encodeHeader, encodeMessage } from './wire.ts'

/** The inputs of the SWIM state machine. */
export type SwimInput =
  | Command
  /** A UDP gossip packet from a node of this cluster. */
  | { type: 'packet'; from: Address; packet: Packet }
  /**
   * A gossip request has arrived over TCP. `request` is a number that identifies it. The state machine adds the
   * response to its `answers` list under that number.
   */
  | { type: 'request'; request: number; packet: Packet }
  /** The response to a gossip request sent over TCP, or null if the request failed. */
  | { type: 'exchanged'; exchange: number; packet: Packet | null }
  /**
   * Sets the addresses through which this node finds the cluster. `seeds` come from the configuration, and each is
   * pinged whenever it is not a live member. `peers` are the members remembered from before a restart, and are pinged
   * only while this node knows no other live member.
   */
  | { type: 'contacts'; seeds: readonly Address[]; peers: readonly Address[]; missing?: readonly Address[] }
  /** Starts a full state exchange (push/pull) with this address. */
  | { type: 'visit'; address: Address }

export interface SwimSetup {
  options: SwimOptions
  random: Random
  counters: UnderlayCounters
  clusterName: string
  clusterId: ClusterId
  self: MemberRecord
}

const EXCHANGES_MAX = 16
const CONTACTS_MAX = 64
/**
 * Minimum interval between two notices that report to a member its state in this node's member list. It also limits
 * unscheduled full membership exchanges (push/pull) with one address.
 */
const NOTIFY_INTERVAL_MS = 1_000
const REJOIN_SYNC_MS = 2_000
/**
 * How long to wait for a pending state exchange (push/pull) before starting another with the same address. The first
 * may be stuck, for example if it began during a network partition.
 */
const PUSH_PULL_RETRY_MS = 2_000
const PUSH_PULL_HISTORY_MAX = 256

/**
 * The SWIM membership protocol with the Lifeguard extensions, as a pure state machine.
 *
 * It does no I/O and gets time and randomness as arguments, so the same inputs give the same outputs. `step` applies
 * one input, effects collect in the {@link Outbox}, and `deadlineMs()` returns when the next tick is due.
 *
 * Membership is only a hint. No safety property may depend on it.
 *
 * Source: Das, Gupta, Motivala, "SWIM", DSN 2002; Dadgar et al., "Lifeguard", arXiv:1707.00788; memberlist.
 */
export class Swim {
  readonly outbox: Outbox
  readonly own: LocalMember
  readonly #context: Context
  readonly #table: MemberTable
  readonly #prober: Prober
  /** The push/pulls (full membership exchanges over TCP) that await a response, by exchange id. */
  readonly #pushPulls = new Map<number, { address: Address; sinceMs: number }>()
  /**
   * For each address, the time of the last unscheduled push/pull (full membership exchange) with it. Used to limit
   * their rate. The map is ordered oldest first and is bounded in size.
   */
  readonly #pushPulledAtMs = new Map<Address, number>()
  #seeds: readonly Address[] = []
  #peers: readonly Address[] = []
  #missing: readonly Address[] = []
  #gossipAtMs: number
  #pushPullAtMs: number
  #contactAtMs: number
  #rejoinSyncAtMs = 0
  #forgetAtMs: number
  #departAtMs = Number.POSITIVE_INFINITY
  #leaving: 'no' | 'pausing' | 'leaving' = 'no'
  #silent = false
  #expectedStepMs = Number.POSITIVE_INFINITY
  #lastStallAtMs = Number.NEGATIVE_INFINITY

  constructor(setup: SwimSetup, now: number) {
    const { options, random, counters, clusterName, clusterId, self } = setup
    const gossip = new BroadcastQueue()
    const header = encodeHeader({ clusterName, clusterId, sender: self.id, generation: self.generation })
    this.outbox = new Outbox(header, options.packetBytesMax, gossip, counters)
    const health = new LocalHealth(options.healthMultiplierMax)
    this.#context = { options, random, outbox: this.outbox, gossip, health, counters }
    this.#table = new MemberTable(this.#context)
    this.own = new LocalMember(self, this.#context)
    this.#prober = new Prober(this.#context, this.#table, this.own, now)
    this.#gossipAtMs = now + random.float() * options.gossipIntervalMs
    this.#pushPullAtMs = now + random.float() * options.pushPullIntervalMs
    this.#contactAtMs = now
    this.#forgetAtMs = now + 60_000
    this.#expectedStepMs = this.deadlineMs()
  }

  /** Returns the local view of all other members. */
  members(): UnderlayMember[] {
    return [...this.#table.all()].map(viewOf)
  }

  /** Returns the table entry of a member, or undefined if it is unknown. Callers must not modify it. */
  find(id: NodeId): Readonly<Member> | undefined {
    return this.#table.get(id)
  }

  /** True if no other member is alive or suspect. */
  get alone(): boolean {
    return this.#table.hosts === 1
  }

  /** The local health score, where 0 is healthy. Probe timeouts are multiplied by score + 1. */
  get healthScore(): number {
    return this.#context.health.score
  }

  get gossipQueued(): number {
    return this.#context.gossip.size
  }

  /**
   * True after this node has left the cluster or was refused because another process has its id. It then ignores all
   * input.
   */
  get silent(): boolean {
    return this.#silent
  }

  /** Returns the time at which the SWIM state machine needs its next tick, or Infinity if it needs none. */
  deadlineMs(): number {
    if (this.#silent) return Number.POSITIVE_INFINITY
    let deadline = Math.min(this.#pushPullAtMs, this.#contactAtMs, this.#forgetAtMs, this.#departAtMs)
    if (this.#leaving === 'no') deadline = Math.min(deadline, this.#prober.deadlineMs())
    if (!this.#context.gossip.empty) deadline = Math.min(deadline, this.#gossipAtMs)
    for (const member of this.#table.suspects) deadline = Math.min(deadline, member.suspicion!.deadlineMs)
    for (const member of this.#table.deadOrLeft) deadline = Math.min(deadline, member.reprobeAtMs)
    return deadline
  }

  step(input: SwimInput, now: number): void {
    if (this.#silent) return
    this.#compensateStall(now)
    switch (input.type) {
      case 'tick':
        break
      case 'packet':
        this.#receive(input.packet, input.from, now)
        break
      case 'request':
        this.#onRequest(input.request, input.packet, now)
        break
      case 'exchanged':
        this.#exchanged(input.exchange, input.packet, now)
        break
      case 'connected':
        this.#prober.onConnected(input.exchange)
        break
      case 'contacts':
        this.#seeds = input.seeds.slice(0, CONTACTS_MAX)
        this.#peers = input.peers.slice(0, CONTACTS_MAX)
        this.#missing = input.missing?.slice(0, CONTACTS_MAX) ?? []
        if (this.alone || this.#missing.length > 0) this.#contactAtMs = now
        break
      case 'visit':
        this.#pushPullThrottled(input.address, now)
        break
      case 'lag':
        // A stall of this process can be noticed twice: as a late SWIM timer, and as a report of event loop lag. To
        // lower the local health only once, ignore the lag report if the late timer has already counted this stall.
        if (this.#lastStallAtMs < now - input.lagMs)
          this.#context.health.add(lagPenalty(input.lagMs, this.#context.options))
        break
      case 'update':
        this.own.change(input.address ?? this.own.record.address, input.metadata ?? this.own.record.metadata)
        break
      case 'probe-next':
        this.#prober.probeNext(input.host)
        break
      case 'send':
        this.#send(input.to, input.payload)
        break
      case 'leave':
        this.#leave(input.forever, now)
    }
    this.#tick(now)
    // A confirmation can move a suspicion's deadline into the past, which is no stall.
    this.#expectedStepMs = Math.max(now, this.deadlineMs())
  }

  /**
   * Detects that this process was stalled, from a SWIM step that runs late. Replies from peers may then still be unread
   * in the socket buffer. To avoid false suspicions, all probe and suspicion deadlines are extended by the delay plus
   * up to one probe timeout.
   */
  #compensateStall(now: number): void {
    const { options, counters, health } = this.#context
    const lateMs = now - this.#expectedStepMs
    if (lateMs <= options.stallToleranceMs) return
    const graceMs = lateMs + Math.min(lateMs, options.probeTimeoutMs)
    this.#prober.shift(graceMs)
    for (const member of this.#table.suspects) member.suspicion!.shift(graceMs)
    this.#lastStallAtMs = now
    counters.stalls++
    counters.stallMs += lateMs
    health.add(lagPenalty(lateMs, options))
    this.outbox.events.push({ type: 'stalled', lateMs })
  }

  #tick(now: number): void {
    if (this.#silent) return
    const { options, random } = this.#context
    if (now >= this.#departAtMs) return this.#depart()
    for (const member of this.#table.suspects) {
      if (now >= member.suspicion!.deadlineMs) this.#table.dead(member.id, member.incarnation, this.own.id, now)
    }
    if (this.#leaving === 'no') this.#prober.tick(now)
    for (const member of this.#table.deadOrLeft) if (now >= member.reprobeAtMs) this.#reprobe(member, now)
    if (now >= this.#pushPullAtMs) {
      this.#pushPullAtMs = now + pushPullIntervalMs(this.#table.hosts, options) * (0.9 + random.float() / 5)
      const [member] = this.#table.pick(1, (candidate) => candidate.state === 'alive')
      if (member !== undefined) this.#startPushPull(member.record.address, now)
    }
    if (now >= this.#contactAtMs) this.#contact(now)
    if (now >= this.#forgetAtMs) {
      this.#forgetAtMs = now + 60_000
      this.#table.forget(now)
    }
    if (this.#table.returned.size > 0 && now >= this.#rejoinSyncAtMs) this.#syncWithReturned(now)
    if (now >= this.#gossipAtMs) this.#gossip(now)
  }

  #gossip(now: number): void {
    const { options, gossip } = this.#context
    this.#gossipAtMs = now + options.gossipIntervalMs
    if (gossip.empty) return
    const receivesGossip = (member: Member) =>
      isAliveOrSuspect(member) || (member.state === 'dead' && now - member.sinceMs < options.gossipToDeadMs)
    for (const member of this.#table.pick(options.gossipNodes, receivesGossip)) {
      if (!this.outbox.sendGossip(member.record.address)) return
    }
  }

  /** Pings a member that is marked dead, and tells it so. If it is in fact running, it will refute that. */
  #reprobe(member: Member, now: number): void {
    member.reprobeAtMs =
      member.state === 'dead' ? now + this.#context.options.deadProbeIntervalMs : Number.POSITIVE_INFINITY
    // Members marked dead are pinged in case they are running after all. Skip the ping if a live member now uses the
    // same address.
    if (member.state !== 'dead' || this.#table.isAddressOfLive(member.record.address)) return
    if (this.#leaving === 'no')
      this.#sendAccusation(member, member.record.address, this.#table.accusation(member, this.own.id), now)
  }

  /**
   * Tells a member that it is considered suspect or dead, so that it can refute this with an `alive` message and a
   * higher incarnation. The notice travels with a ping, whose ack is ignored.
   */
  #sendAccusation(member: Member, address: Address, accusation: Accusation | null, now: number): void {
    if (accusation === null || now - member.notifiedAtMs < NOTIFY_INTERVAL_MS) return
    member.notifiedAtMs = now
    this.outbox.send(address, { type: 'ping', seq: 0, target: member.id }, accusation)
  }

  /**
   * Pings the absent seeds, storage nodes and remembered peers. A reply from an unknown node starts a push/pull with it.
   * A node that has lost its disk must receive such a ping before it founds a cluster.
   */
  #contact(now: number): void {
    const { options } = this.#context
    const absent = [...this.#seeds, ...(this.alone ? this.#peers : [])].filter(
      (address) => !this.#table.isAddressOfLive(address),
    )
    const addresses = new Set([...absent, ...this.#missing])
    addresses.delete(this.own.record.address)
    this.#contactAtMs =
      now + (this.alone || addresses.size > 0 ? options.aloneProbeIntervalMs : options.deadProbeIntervalMs)
    if (this.#leaving !== 'no') return
    const ping = { type: 'ping', seq: 0, target: '' } as const
    for (const address of addresses) {
      // An update is gossiped a limited number of times, which the live members need.
      if (this.alone) this.outbox.send(address, ping)
      else this.outbox.sendWithoutGossip(address, ping)
    }
  }

  /**
   * Starts a full state exchange (push/pull) with a member that was considered dead and is alive again. After a network
   * partition, that member may know others that this node has lost contact with.
   */
  #syncWithReturned(now: number): void {
    this.#rejoinSyncAtMs = now + REJOIN_SYNC_MS
    const [member] = choose([...this.#table.returned], 1, this.#context.random)
    this.#table.returned.clear()
    this.#pushPullThrottled(member!.record.address, now)
  }

  #pushPullThrottled(address: Address, now: number): void {
    if (now - (this.#pushPulledAtMs.get(address) ?? Number.NEGATIVE_INFINITY) < NOTIFY_INTERVAL_MS) return
    setBounded(this.#pushPulledAtMs, address, now, PUSH_PULL_HISTORY_MAX)
    this.#startPushPull(address, now)
  }

  #startPushPull(address: Address, now: number): void {
    if (this.#leaving !== 'no' || address === this.own.record.address) return
    if ([...this.#pushPulls.values()].some((it) => it.address === address && now - it.sinceMs < PUSH_PULL_RETRY_MS))
      return
    if (this.#pushPulls.size >= EXCHANGES_MAX) {
      this.#context.counters.exchangesRefused++
      return
    }
    const exchange = this.outbox.exchange(address, this.#context.options.exchangeTimeoutMs, this.#view(now))
    this.#pushPulls.set(exchange, { address, sinceMs: now })
  }

  /** Returns the whole member table as push/pull messages, starting with this node. */
  #view(now: number): Message[] {
    const { record } = this.own
    const messages: Message[] = [
      { type: 'push-pull' },
      { type: 'state', state: 'alive', incarnation: record.incarnation, ageSeconds: 0, record },
    ]
    for (const member of this.#table.all()) {
      const ageSeconds = Math.min(2 ** 32 - 1, Math.floor(Math.max(0, now - member.sinceMs) / 1_000))
      const { state, incarnation } = member
      messages.push({ type: 'state', state, incarnation, ageSeconds, record: member.record })
      // The member table lists both crashed and cleanly stopped members as `dead`. So that the receiver can tell them
      // apart, add the `dead` message that a cleanly stopped member sent about itself.
      if (member.stopped) messages.push({ type: 'dead', id: member.id, incarnation, by: member.id })
    }
    return messages
  }

  #exchanged(exchange: number, packet: Packet | null, now: number): void {
    if (packet === null) this.#context.counters.exchangesFailed++
    const ack = packet?.messages.find((message) => message.type === 'ack') ?? null
    if (this.#prober.onExchanged(exchange, ack, now)) return
    if (!this.#pushPulls.delete(exchange) || packet === null) return
    if (packet.sender === this.own.id) return this.#duplicate(packet, null, now)
    this.#apply(packet, null, now)
  }

  #onRequest(request: number, packet: Packet, now: number): void {
    if (packet.sender === this.own.id) return this.outbox.answer(request, [])
    const replies: Message[] = []
    // Capture the member table for the push/pull response before merging the request, so that the sender's own data is
    // not echoed back.
    if (packet.messages.some((message) => message.type === 'push-pull')) replies.push(...this.#view(now))
    replies.push(...this.#apply(packet, null, now))
    this.outbox.answer(request, replies)
  }

  #receive(packet: Packet, from: Address, now: number): void {
    if (packet.sender === this.own.id) return this.#duplicate(packet, from, now)
    const replies = this.#apply(packet, from, now)
    if (replies.length > 0) this.outbox.send(from, ...replies)
    if (this.#leaving !== 'no') return
    const sender = this.#table.get(packet.sender)
    if (sender?.record.generation === packet.generation) sender.lastDatagram = { from, atMs: now }
    // The packet proves that its sender is alive at the address `from`. If our member table lacks the sender or has an
    // outdated record of it, contact the sender to correct that.
    if (sender === undefined) this.#pushPullThrottled(from, now)
    else if (packet.generation !== sender.record.generation) this.#sendKnownRecord(sender, from, now)
    else if (sender.state !== 'alive')
      this.#sendAccusation(sender, from, this.#table.accusation(sender, this.own.id), now)
  }

  /**
   * Called when a packet has a known member's id but comes from a different process than the one on record. Replies
   * with our record of that member. If the sender is that member after a restart, it responds with its newer record. If
   * the sender is a second node with the same id, it learns the first node's address.
   */
  #sendKnownRecord(member: Member, address: Address, now: number): void {
    if (now - member.notifiedAtMs < NOTIFY_INTERVAL_MS) return
    member.notifiedAtMs = now
    this.outbox.send(address, { type: 'alive', record: member.record })
  }

  /** Applies all messages of a packet and returns the replies to its sender. `from` is null for TCP. */
  #apply(packet: Packet, from: Address | null, now: number): Message[] {
    const replies: Message[] = []
    for (const message of packet.messages) {
      const reply = this.#handle(message, packet.sender, from, now)
      if (reply !== null && !replies.some((other) => other.type === reply.type && reply.type === 'alive'))
        replies.push(reply)
    }
    return replies
  }

  #handle(message: Message, sender: NodeId, from: Address | null, now: number): Message | null {
    switch (message.type) {
      case 'ping': {
        const isTarget = message.target === '' || message.target === this.own.id
        return isTarget ? { type: 'ack', seq: message.seq, id: this.own.id } : null
      }
      case 'ping-req':
        if (from !== null) this.#prober.relay(message, from, now)
        return null
      case 'ack':
        this.#prober.onAck(message.seq, message.id, now)
        return null
      case 'nack':
        this.#prober.onNack(message.seq)
        return null
      case 'alive':
        return this.#alive(message.record, sender, now)
      case 'suspect':
      case 'dead':
        return this.#accused(message, now)
      case 'left':
        if (message.id === this.own.id) return this.#selfAccused(message.incarnation, sender)
        this.#table.left(message.id, message.incarnation, now)
        return null
      case 'state':
        return this.#merge(message, sender, now)
      case 'payload':
        this.#context.counters.payloadsReceived++
        this.outbox.events.push({ type: 'payload', from: sender, payload: message.bytes })
        return null
      case 'push-pull':
      case 'hello':
        return null
    }
  }

  #alive(record: MemberRecord, by: NodeId, now: number): Message | null {
    if (record.id !== this.own.id) {
      this.#table.alive(record, now)
      return null
    }
    this.own.observe(record)
    const own = this.own.record
    // No refutation is needed if this is just one of our own earlier announcements, gossiped back to us.
    if (record.generation === own.generation && record.incarnation <= own.incarnation) return null
    if (record.generation !== own.generation) this.own.challenge(record.address, now)
    return this.#selfAccused(record.incarnation, by)
  }

  #accused(message: Accusation, now: number): Message | null {
    const { id, incarnation, by } = message
    if (id === this.own.id) return this.#selfAccused(incarnation, by)
    if (message.type === 'dead') {
      this.#table.dead(id, incarnation, by, now)
      return null
    }
    const changed = this.#table.suspect(id, incarnation, by, now)
    const member = this.#table.get(id)
    if (member === undefined) return null
    if (changed && member.suspicion !== null && !member.suspicion.confirmed) this.#prober.maybeConfirmSuspicion(id)
    // The packet's sender still suspects a member that we know is dead, so tell it that the member is dead.
    if (member.state === 'dead' && overrides(member, { incarnation, state: 'suspect' })) {
      return { type: 'dead', id, incarnation: member.incarnation, by: member.stopped ? id : this.own.id }
    }
    return null
  }

  /**
   * Refutes a claim that this node is suspect or dead, and returns our member record as a direct reply, which is faster
   * than gossip.
   */
  #selfAccused(incarnation: number, by: NodeId): Message | null {
    if (this.#leaving !== 'no') return null
    this.own.refute(incarnation, by)
    return { type: 'alive', record: this.own.record }
  }

  /** Merges a peer's view of one member, received in a push/pull, into the member table. */
  #merge(message: StateMessage, sender: NodeId, now: number): Message | null {
    const { record, state, incarnation } = message
    const { id } = record
    if (id === this.own.id) {
      this.own.observe(record)
      return state === 'alive' ? this.#alive(record, sender, now) : this.#selfAccused(incarnation, sender)
    }
    const member = this.#table.get(id)
    const gone = state === 'dead' || state === 'left'
    if (member === undefined && gone) {
      this.#table.remember(record, state, incarnation, now - message.ageSeconds * 1_000, now)
      return null
    }
    if (member !== undefined && state === 'dead' && !isAliveOrSuspect(member)) {
      // Both the peer and this node list the member as dead, so it stays dead. If the peer knows a higher incarnation
      // of the member, update our entry to it.
      if (record.incarnation > member.record.incarnation) member.record = record
      this.#table.dead(id, incarnation, sender, now)
      return null
    }
    this.#table.alive(record, now)
    if (state === 'left') this.#table.left(id, incarnation, now)
    else if (state !== 'alive') this.#verifyAccusation(id, { type: state, id, incarnation, by: sender }, now)
    return null
  }

  /**
   * Handles a peer's claim, received in a full state exchange (push/pull), that a live member is suspect or dead. This
   * node does not adopt the claim, but notifies and probes the member. Otherwise, after a network partition heals, each
   * side would suspect the other's healthy members.
   */
  #verifyAccusation(id: NodeId, accusation: Accusation, now: number): void {
    const member = this.#table.get(id)
    if (member === undefined || !isAliveOrSuspect(member) || accusation.incarnation < member.incarnation) return
    if (member.state === accusation.type) return
    this.#sendAccusation(member, member.record.address, accusation, now)
    this.#prober.probeNext(id)
  }

  /**
   * Handles a packet that has our node id but comes from another process. {@link LocalMember} tracks such duplicates.
   */
  #duplicate(packet: Packet, from: Address | null, now: number): void {
    if (packet.generation === this.own.record.generation || from === null || from === this.own.record.address) return
    for (const message of packet.messages) {
      if (message.type === 'ping' && message.target === this.own.id) {
        this.outbox.send(from, { type: 'ack', seq: message.seq, id: this.own.id })
      }
      if (message.type === 'ack' && this.own.proves(message.seq, now)) {
        const refused = packet.generation < this.own.record.generation
        this.outbox.events.push({ type: 'duplicate-id', address: from, refused })
        if (refused) this.#silent = true
      }
    }
    if (!this.#silent) this.own.challenge(from, now)
  }

  #send(to: NodeId, payload: Uint8Array): void {
    const member = this.#table.get(to)
    const { counters, options } = this.#context
    if (member === undefined || !isAliveOrSuspect(member)) {
      counters.payloadsDropped++
      return
    }
    const message = encodeMessage({ type: 'payload', bytes: payload })
    counters.payloadsSent++
    if (this.outbox.fits(message)) this.outbox.send(member.record.address, message)
    else this.outbox.exchange(member.record.address, options.exchangeTimeoutMs, [message], false)
  }

  #leave(forever: boolean, now: number): void {
    if (this.#leaving !== 'no') return
    this.#leaving = forever ? 'leaving' : 'pausing'
    const { gossip, options } = this.#context
    const { id, incarnation } = this.own.record
    if (forever) gossip.put({ type: 'left', id, incarnation })
    else gossip.put({ type: 'dead', id, incarnation, by: id })
    this.#departAtMs = this.alone ? now : now + options.leaveMs
    this.#gossipAtMs = now
  }

  #depart(): void {
    this.#silent = true
    this.outbox.events.push({ type: 'departed' })
  }
}
