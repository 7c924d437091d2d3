import { assert } from '../../../base/assert.ts'
import type { Random } from '../../../base/time/clock.ts'
import type { NodeId } from '../../../domain/ids.ts'
import {
  type BootstrapInput,
  type BootstrapOptions,
  ClusterBootstrap,
  type ClusterIdentity,
  type ForeignNode,
  LOOKUP_MS,
} from './bootstrap.ts'
import { UnderlayCounters } from './counters.ts'
import type { Command, Datagram, Exchange, ExchangeResponse, UnderlayEvent } from './effects.ts'
import {
  type Address,
  generationOf,
  type MemberRecord,
  type MemberState,
  type Metadata,
  type UnderlayMember,
} from './member.ts'
import { type Member, viewOf } from './member-table.ts'
import { type Message, type Packet, PROBE_SENDER } from './message.ts'
import { checkSwimOptions, type SwimOptions } from './options.ts'
import { contactsOf, type StorageNode } from './storage-watch.ts'
import { Swim, type SwimInput } from './swim.ts'
import { decodePacket, encodeHeader, encodeMessage, FRAME_BYTES_MAX, joinPacket } from './wire.ts'

export interface UnderlayOptions extends Omit<BootstrapOptions, 'self' | 'generation'> {
  swim: SwimOptions
  random: Random
  clusterName: string
  /** The node id, stored in the data directory. */
  hostId: NodeId
  /**
   * The SWIM incarnation number with which this process starts. The caller must add 1 to the number saved by the
   * previous run, and save the result before starting. The node raises it later if its peers know a higher one.
   */
  incarnation: number
  metadata: Metadata
  /** The persisted addresses of other members. */
  peers: readonly Address[]
}

export type Input =
  | Command
  | { type: 'datagram'; from: Address; bytes: Uint8Array }
  /**
   * A gossip request that a peer sent over TCP. The state machine returns its response in the list {@link
   * Ready.answers}, tagged with the same `request` number.
   */
  | { type: 'request'; request: number; bytes: Uint8Array }
  /** The peer's response to a TCP request that this node sent. `bytes` is null if the request failed or timed out. */
  | { type: 'exchanged'; exchange: number; bytes: Uint8Array | null }
  /**
   * The addresses of the seed nodes, which the caller has looked up at the state machine's request. `complete` is true
   * if every seed's host name could be resolved.
   */
  | { type: 'seeds'; addresses: readonly Address[]; complete: boolean }
  | { type: 'user-data'; present: boolean }
  /** The cluster's storage nodes, to which a member without a storage role refers nodes that want to join. */
  | { type: 'storage-nodes'; nodes: readonly StorageNode[] }
  /**
   * The caller's confirmation that it has initialized and persisted the cluster that this node is founding. It is the
   * reply to a `formed` event.
   */
  | { type: 'founded' }
  /** See the input of the same name in {@link BootstrapInput}. */
  | { type: 'restore' }
  /** The configured seeds have changed, so they must be looked up again. */
  | { type: 'seeds-changed' }
  /**
   * The caller's reply to a `dissolve` event, which asks it to wipe this node's single-node cluster so that the node
   * can join another. `done` is false if the caller kept the cluster.
   */
  | { type: 'dissolved'; done: boolean }

/** The state that must survive a restart. */
export interface Persistent {
  incarnation: number
  cluster: ClusterIdentity | null
  peers: readonly Address[]
}

/**
 * The I/O that the membership state machine asks its caller to perform. The order is free, except that a change of
 * cluster must be persisted before any datagram is sent.
 */
export interface Ready {
  /**
   * The membership state to write to disk, or null if it is unchanged. If the node has joined a different cluster, the
   * write must finish before `datagrams` are sent. Other writes may lag, because losing one only slows the rejoin or
   * costs a SWIM refutation.
   */
  persist: Persistent | null
  datagrams: Datagram[]
  exchanges: Exchange[]
  answers: ExchangeResponse[]
  /** If true, the caller must resolve the names of the seed nodes, and pass their addresses back as a `seeds` input. */
  lookup: boolean
  events: UnderlayEvent[]
}

const PEERS_MAX = 64
/** Events that change the set of peer addresses. */
const PEER_CHANGE_EVENTS: readonly UnderlayEvent['type'][] = ['joined', 'changed', 'left', 'forgotten']

/**
 * Cluster membership as a pure state machine that takes and produces encoded packets. It runs {@link ClusterBootstrap}
 * until this node has founded or joined a cluster, and {@link Swim} from then on. The caller owns the sockets,
 * encryption and disk.
 *
 * Call `step` for each input, then `ready` to collect the effects, and send a tick at `deadlineMs()`.
 */
export class Underlay {
  readonly counters = new UnderlayCounters()
  readonly #options: UnderlayOptions
  readonly #generation: number
  readonly #forming: ClusterBootstrap
  #record: MemberRecord
  #swim: Swim | null = null
  #events: UnderlayEvent[] = []
  #datagrams: Datagram[] = []
  #answers: ExchangeResponse[] = []
  #seeds: readonly Address[] = []
  #peers: readonly Address[]
  /** The addresses of the storage nodes that are suspect or down. They outlast the member table's entries. */
  #missing: readonly Address[] = []
  /** Infinity if this node has never had seeds. */
  #lookupAtMs: number
  #persisted: Persistent
  #peersChanged = false
  #lookup = false
  #refused = false

  constructor(options: UnderlayOptions, now: number) {
    checkSwimOptions(options.swim)
    assert(options.clusterName !== '', 'A cluster must have a name')
    const { hostId, startedMs, address, metadata, cluster, incarnation } = options
    this.#options = options
    this.#generation = generationOf(startedMs, options.random.below(4_096))
    this.#record = { id: hostId, incarnation, generation: this.#generation, address, metadata }
    this.#peers = options.peers.slice(0, PEERS_MAX)
    this.#persisted = { incarnation, cluster, peers: this.#peers }
    this.#forming = new ClusterBootstrap({ ...options, self: hostId, generation: this.#generation }, now)
    this.#lookupAtMs = options.seeded ? now : Number.POSITIVE_INFINITY
    if (cluster !== null) this.#startSwim(null, now)
    this.#afterStep(now)
  }

  /**
   * The identity of the cluster that this node belongs to. Null until the node has founded or joined one, and while it
   * wipes its single-node cluster in order to join another.
   */
  get cluster(): ClusterIdentity | null {
    return this.#forming.cluster
  }

  /** The latest record that other nodes have of an earlier process of this node, if they have sent one. */
  get predecessor(): MemberRecord | null {
    return this.#swim?.own.predecessor ?? null
  }

  /** This node's member record. */
  get self(): MemberRecord {
    return this.#swim?.own.record ?? this.#record
  }

  /**
   * True after this node has left the cluster or was refused because another process has its id. It then ignores all
   * input.
   */
  get silent(): boolean {
    return this.#refused || this.#swim?.silent === true
  }

  /** This node's Lifeguard local health score, where 0 is healthy. */
  get healthScore(): number {
    return this.#swim?.healthScore ?? 0
  }

  /** Number of updates that are still being gossiped. */
  get gossipQueued(): number {
    return this.#swim?.gossipQueued ?? 0
  }

  /** Returns all members except this node. */
  members(): UnderlayMember[] {
    return this.#swim?.members() ?? []
  }

  member(id: NodeId): UnderlayMember | null {
    const member = this.#swim?.find(id)
    return member === undefined ? null : viewOf(member)
  }

  /**
   * Returns how long a member has been in its current SWIM state, such as alive or suspect. Returns null for an unknown
   * member.
   */
  stateAgeMs(id: NodeId, now: number): number | null {
    const member = this.#swim?.find(id)
    return member === undefined ? null : Math.max(0, now - member.sinceMs)
  }

  /** See {@link Member.lastDatagram}. */
  lastDatagram(id: NodeId): Member['lastDatagram'] {
    return this.#swim?.find(id)?.lastDatagram ?? null
  }

  /** The addresses of the seeds at the last lookup. */
  get seeds(): readonly Address[] {
    return this.#seeds
  }

  /** See {@link ClusterBootstrap.isStorageLost}. */
  isStorageLost(now: number): boolean {
    return this.#forming.isStorageLost(now)
  }

  foreignNodes(now: number): ForeignNode[] {
    return this.#forming.foreignNodes(now)
  }

  /** Returns when the next tick is due, or Infinity if none is needed. */
  deadlineMs(): number {
    if (this.silent) return Number.POSITIVE_INFINITY
    const lookupMs = this.#needsSeeds() ? this.#lookupAtMs : Number.POSITIVE_INFINITY
    return Math.min(this.#forming.deadlineMs(), this.#swim?.deadlineMs() ?? Number.POSITIVE_INFINITY, lookupMs)
  }

  step(input: Input, now: number): void {
    if (this.silent) {
      if (input.type === 'request') this.#answers.push({ request: input.request, bytes: null })
      return
    }
    switch (input.type) {
      case 'datagram':
        this.#datagram(input.from, input.bytes, now)
        break
      case 'request':
        this.#request(input.request, input.bytes, now)
        break
      case 'exchanged':
        this.#exchanged(input.exchange, input.bytes, now)
        break
      case 'seeds':
        this.#seeds = input.addresses.slice(0, PEERS_MAX)
        this.#form({ type: 'seeds', addresses: this.#seeds, complete: input.complete }, now)
        this.#updateContacts(now)
        break
      case 'storage-nodes':
        this.#form(input, now)
        this.#updateMissing(input.nodes, now)
        break
      case 'seeds-changed':
        this.#lookup = true
        this.#lookupAtMs = now + LOOKUP_MS
        break
      case 'restore':
      case 'user-data':
      case 'founded':
        this.#form(input, now)
        break
      case 'dissolved':
        this.#form(input, now)
        // SWIM was stopped so that this node could wipe its single-node cluster and join another. If the node still has
        // its cluster, the wipe was cancelled, so start SWIM again.
        if (this.#swim === null && this.#forming.cluster !== null) this.#startSwim(null, now)
        break
      default:
        this.#command(input, now)
    }
    this.#afterStep(now)
  }

  /** Returns and clears the pending effects. */
  ready(): Ready {
    const outbox = this.#swim?.outbox
    const datagrams = outbox === undefined ? this.#datagrams : [...this.#datagrams, ...outbox.datagrams]
    const answers = outbox === undefined ? this.#answers : [...this.#answers, ...outbox.answers]
    const ready: Ready = {
      persist: this.#persist(),
      datagrams,
      exchanges: outbox?.exchanges ?? [],
      answers,
      lookup: this.#lookup,
      events: this.#events,
    }
    this.#datagrams = []
    this.#answers = []
    this.#events = []
    this.#lookup = false
    if (outbox !== undefined) {
      outbox.datagrams = []
      outbox.exchanges = []
      outbox.answers = []
    }
    return ready
  }

  #command(input: Command, now: number): void {
    if (input.type === 'tick') this.#form(input, now)
    if (input.type === 'update') {
      const { address, metadata } = input
      this.#record = { ...this.#record, ...(address && { address }), ...(metadata && { metadata }) }
      if (address !== undefined) this.#form({ type: 'moved', address }, now)
    }
    if (input.type === 'leave' && this.#swim === null) {
      this.#refused = true
      this.#events.push({ type: 'departed' })
    }
    this.#step(input, now)
  }

  #datagram(from: Address, bytes: Uint8Array, now: number): void {
    this.counters.datagramsReceived++
    this.counters.datagramBytesReceived += bytes.length
    const packet = this.#decode(bytes, this.#options.swim.packetBytesMax)
    if (packet === null) return
    if (packet.sender === PROBE_SENDER) return void this.#datagrams.push({ to: from, bytes: this.#probeReply(packet) })
    if (packet.sender === this.#record.id && packet.generation === this.#generation)
      return this.#form({ type: 'self', from }, now)
    const ours = this.#swim !== null && packet.clusterId === this.#forming.cluster?.id
    if (ours) this.#step({ type: 'packet', from, packet }, now)
    let greeted = false
    for (const hello of packet.messages) {
      if (hello.type !== 'hello') continue
      greeted = true
      this.#form({ type: 'hello', from, header: packet, hello }, now)
    }
    if (ours || greeted) return
    this.counters.foreignCluster++
    if (packet.clusterId !== '') this.#form({ type: 'other-cluster', from, sender: packet.sender }, now)
  }

  #request(request: number, bytes: Uint8Array, now: number): void {
    this.counters.exchangeBytesReceived += bytes.length
    const packet = this.#decode(bytes, FRAME_BYTES_MAX)
    if (packet?.sender === PROBE_SENDER)
      this.#answers.push({ request, bytes: this.#probeReply(packet, { type: 'alive', record: this.self }) })
    else if (packet === null || this.#ofOurCluster(packet) === null) this.#answers.push({ request, bytes: null })
    else this.#step({ type: 'request', request, packet }, now)
  }

  #exchanged(exchange: number, bytes: Uint8Array | null, now: number): void {
    this.counters.exchangeBytesReceived += bytes?.length ?? 0
    const packet = bytes === null ? null : this.#decode(bytes, FRAME_BYTES_MAX)
    this.#step({ type: 'exchanged', exchange, packet: packet && this.#ofOurCluster(packet) }, now)
  }

  #probeReply({ messages: [ping] }: Packet, ...more: Message[]): Uint8Array {
    const ack: Message = { type: 'ack', seq: ping?.type === 'ping' ? ping.seq : 0, id: this.#record.id }
    return joinPacket(this.#header(), [ack, ...more].map(encodeMessage))
  }

  #header(): Uint8Array {
    const { clusterName, hostId } = this.#options
    const clusterId = this.#forming.cluster?.id ?? ''
    return encodeHeader({ clusterName, clusterId, sender: hostId, generation: this.#generation })
  }

  #ofOurCluster(packet: Packet): Packet | null {
    if (this.#swim !== null && packet.clusterId === this.#forming.cluster?.id) return packet
    this.counters.foreignCluster++
    return null
  }

  /** Decodes a packet. Returns null and counts the reason if it is invalid or has another cluster name. */
  #decode(bytes: Uint8Array, bytesMax: number): Packet | null {
    const packet = decodePacket(bytes, bytesMax)
    if (packet === 'oversized') this.counters.oversized++
    else if (packet === 'version') this.counters.otherVersion++
    else if (packet === 'malformed') this.counters.malformed++
    else if (packet.clusterName !== this.#options.clusterName && packet.sender !== PROBE_SENDER)
      this.counters.foreignName++
    else {
      this.counters.unknownMessages += packet.unknown
      return packet
    }
    return null
  }

  #form(input: BootstrapInput, now: number): void {
    this.#forming.step(input, now)
    this.#collectForming(now)
  }

  #step(input: SwimInput, now: number): void {
    this.#swim?.step(input, now)
  }

  #updateMissing(nodes: readonly StorageNode[], now: number): void {
    const missing = nodes.flatMap(contactsOf)
    if (this.#options.profile?.kind === 'worker' || missing.join() === this.#missing.join()) return
    this.#missing = missing
    this.#updateContacts(now)
  }

  #updateContacts(now: number): void {
    this.#step({ type: 'contacts', seeds: this.#seeds, peers: this.#peers, missing: this.#missing }, now)
  }

  #collectForming(now: number): void {
    const { events } = this.#forming
    for (let event = events.shift(); event !== undefined; event = events.shift()) {
      this.#events.push(event)
      if (event.type === 'formed') this.#startSwim(null, now)
      else if (event.type === 'adopted') this.#startSwim(event.contact, now)
      else if (event.type === 'dissolve') this.#stopSwim()
      else if (event.type === 'duplicate-id' && event.refused) this.#refused = true
    }
    if (this.#forming.hellos.length === 0) return
    const header = this.#header()
    for (const { to, hello } of this.#forming.hellos) {
      const bytes = joinPacket(header, [encodeMessage(hello)])
      this.#datagrams.push({ to, bytes })
      this.counters.datagramsSent++
      this.counters.datagramBytesSent += bytes.length
    }
    this.#forming.hellos = []
  }

  /** Starts SWIM for the current cluster. */
  #startSwim(contact: Address | null, now: number): void {
    const { swim: options, random, clusterName } = this.#options
    const clusterId = this.#forming.cluster!.id
    this.#swim = new Swim({ options, random, counters: this.counters, clusterName, clusterId, self: this.#record }, now)
    this.#updateContacts(now)
    if (contact !== null) this.#swim.step({ type: 'visit', address: contact }, now)
  }

  /**
   * Stops SWIM, because this node is about to wipe its single-node cluster and join another one. It announces no
   * departure, because there are no other members to notify.
   */
  #stopSwim(): void {
    this.#record = this.self
    this.#swim = null
    this.#peers = []
  }

  /**
   * Collects the membership events that the last input caused. If this node knows no other member, it also schedules a
   * lookup of the seed nodes' addresses, so that it can contact them.
   */
  #afterStep(now: number): void {
    this.#collectForming(now)
    const outbox = this.#swim?.outbox
    if (outbox !== undefined && outbox.events.length > 0) {
      for (const event of outbox.events) {
        this.#events.push(event)
        if (event.type === 'joined') this.#forming.step({ type: 'member-joined' }, now)
        if (PEER_CHANGE_EVENTS.includes(event.type)) this.#peersChanged = true
      }
      outbox.events = []
    }
    if (this.#needsSeeds() && now >= this.#lookupAtMs) {
      this.#lookup = true
      this.#lookupAtMs = now + LOOKUP_MS
    }
  }

  #needsSeeds(): boolean {
    // A missing node may return with a new address under its seed's name.
    return this.#swim === null || this.#swim.alone || this.#missing.length > 0 || this.#forming.needsSeeds
  }

  #persist(): Persistent | null {
    const { incarnation } = this.self
    const { kept: cluster } = this.#forming
    if (this.#peersChanged) this.#peers = this.#peersNow()
    this.#peersChanged = false
    const { peers } = this.#persisted
    const same =
      incarnation === this.#persisted.incarnation &&
      sameCluster(cluster, this.#persisted.cluster) &&
      peers.length === this.#peers.length &&
      peers.every((address, at) => address === this.#peers[at])
    if (same) return null
    this.#persisted = { incarnation, cluster, peers: this.#peers }
    return this.#persisted
  }

  /**
   * Returns the peer addresses to save for rejoining after a restart. Live members come first, then dead members, then
   * the addresses saved earlier. Dead members are included because a node that is cut off from the network considers
   * all others dead. Only members that left the cluster are omitted.
   */
  #peersNow(): Address[] {
    const addresses = (accept: (state: MemberState) => boolean) =>
      this.members()
        .filter((member) => accept(member.state))
        .map((member) => member.address)
    const left = new Set(addresses((state) => state === 'left'))
    const liveAddresses = addresses((state) => state === 'alive' || state === 'suspect')
    const others = [...addresses((state) => state === 'dead'), ...this.#peers].filter((address) => !left.has(address))
    return [...new Set([...liveAddresses, ...others])].slice(0, PEERS_MAX).sort()
  }
}

function sameCluster(a: ClusterIdentity | null, b: ClusterIdentity | null): boolean {
  if (a?.id !== b?.id || a?.formedAtMs !== b?.formedAtMs || a?.restored !== b?.restored) return false
  return a?.lonely === b?.lonely && a?.founding === b?.founding && a?.claimed === b?.claimed
}
