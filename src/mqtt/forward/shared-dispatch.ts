import { type BrokerError, ERRORS } from '../../base/errors.ts'
import type { Random } from '../../base/time/clock.ts'
import type { MatchedGroup } from '../../dist/index.ts'
import { pickMember } from '../../dist/index.ts'
import type { DropReason } from '../../events/index.ts'
import type { GroupMessage } from '../routing/clean/remote-route.ts'
import { Publication } from '../routing/publication.ts'
import { type BatchTopic, BatchWriter, topicBlock } from './batch-writer.ts'
import { OUTCOME } from './receiver.ts'

export interface SharedDispatchLimits {
  /**
   * Maximum number, and total bytes, of shared subscription messages that no member has accepted yet. Further messages
   * are refused.
   */
  messagesMax: number
  bytesMax: number
  /** Maximum bytes in one batch of shared subscription messages to another node. */
  batchBytes: number
  /**
   * When a node reports that its members of a shared subscription are full, it is skipped for this many ms when that
   * subscription's messages are distributed.
   */
  skipMs: number
}

export const SHARED_DISPATCH_LIMITS: SharedDispatchLimits = {
  messagesMax: 20_000,
  bytesMax: 16 * 1024 * 1024,
  batchBytes: 60 * 1024,
  skipMs: 100,
}

export interface SharedDispatchLink {
  /** Returns the monotonic time in ms. */
  nowMs(): number
  /** False if the given node cannot be reached over RPC. */
  reaches(node: string): boolean
  /**
   * Sends a batch of shared subscription messages to a node, copying the bytes before it returns. The callback gets an
   * {@link OUTCOME} for each message, or an error.
   */
  request(
    node: string,
    batch: Uint8Array,
    onResponse: (error: BrokerError | null, outcomes: Uint8Array | null) => void,
  ): void
  /** Schedules {@link SharedDispatcher.flush} for the end of this event loop turn. */
  pending(): void
  /** Reports a shared group's message that was not delivered, or whose outcome is unknown. */
  lost(reason: DropReason, message: GroupMessage): void
}

interface Offer {
  groupMessage: GroupMessage
  bytes: number
  /** The nodes that this shared subscription message was already offered to. */
  tried: string[]
  /** The nodes that declined this message because their group members had no capacity. */
  full: string[]
  /**
   * True if the receiving node must accept this shared subscription message even if none of its members has capacity
   * for it.
   */
  force: boolean
  /** How many of the message's `earlier` nodes were queried. It is null once the queries are over. */
  queried: number | null
  /** The drop reason if no node takes the message. */
  reason: DropReason
}

interface Batch {
  writer: BatchWriter
  topics: Map<MatchedGroup, BatchTopic>
  offers: Offer[]
}

const MESSAGE_BYTES = 400

const scratch = new Publication()

/**
 * Sends the messages of shared subscriptions to group members on other nodes. A message is offered to
 * one node at a time, until a node has a member with free capacity. If all members are full, one is forced to take the
 * message. Each node gets at most one ordinary offer and one forced offer.
 *
 * A message that may be a repeat is offered only after each reachable node has been queried whether it has delivered it.
 *
 * The outcome of an offer is unknown if the node dies or times out. A QoS 1 message is then offered to another node,
 * because duplicates are allowed. Any other message is dropped and counted [MQTT-4.8.2-5].
 */
export class SharedDispatcher {
  refused = 0
  offered = 0
  reoffered = 0
  readonly #link: SharedDispatchLink
  readonly #random: Random
  readonly #incarnation: number
  readonly #limits: SharedDispatchLimits
  /** The batch of shared subscription messages collected for each node during the current event loop turn. */
  readonly #batches = new Map<string, Batch>()
  /**
   * For each shared subscription and node: the time until which that node gets none of the subscription's messages,
   * because its members recently had no capacity.
   */
  readonly #skippedUntil = new WeakMap<MatchedGroup, Map<string, number>>()
  #messages = 0
  #bytes = 0
  /** Full nodes take turns, so that no single one gets all the excess. */
  #turn = 0

  constructor(
    incarnation: number,
    random: Random,
    link: SharedDispatchLink,
    limits: SharedDispatchLimits = SHARED_DISPATCH_LIMITS,
  ) {
    this.#incarnation = incarnation
    this.#random = random
    this.#link = link
    this.#limits = limits
  }

  /** Number of shared subscription messages that no group member has accepted yet. */
  get pendingMessages(): number {
    return this.#messages
  }

  credit(node: string, group: MatchedGroup): number {
    if (!this.#link.reaches(node)) return 0
    const untilMs = this.#skippedUntil.get(group)?.get(node)
    return untilMs === undefined || untilMs <= this.#link.nowMs() ? 1 : 0
  }

  /**
   * Starts offering a shared subscription's message to members on other nodes. Returns false if too many messages are
   * pending.
   */
  dispatch(groupMessage: GroupMessage): boolean {
    const { message } = groupMessage
    const bytes = MESSAGE_BYTES + message.payload.length + message.properties.length + message.topic.length
    const { messagesMax, bytesMax } = this.#limits
    if (this.#messages >= messagesMax || (this.#messages > 0 && this.#bytes + bytes > bytesMax)) {
      this.refused++
      return false
    }
    this.#messages++
    this.#bytes += bytes
    this.#next({
      groupMessage,
      bytes,
      tried: [],
      full: [],
      force: false,
      queried: groupMessage.earlier === undefined ? null : 0,
      reason: groupMessage.declinedHere ?? 'unroutable',
    })
    return true
  }

  /** Sends each node the shared subscription messages collected for it in this event loop turn. */
  flush(): void {
    for (const node of this.#batches.keys()) this.#send(node)
  }

  /** Forgets the shared subscription delivery state kept for a node that is dead or has left. */
  forget(node: string): void {
    if (this.#batches.get(node)?.offers.length === 0) this.#batches.delete(node)
  }

  #next(offer: Offer): void {
    const { groupMessage, tried } = offer
    const { siblings, message, key, earlier } = groupMessage
    while (offer.queried !== null && offer.queried < earlier!.length) {
      const node = earlier![offer.queried++]!
      if (this.#link.reaches(node)) return this.#add(node, offer)
    }
    offer.queried = null
    if (key !== undefined) return this.#nextInOrder(offer, key)
    // A sibling declined the message. This process comes before other nodes, because it is part of the same node.
    if (tried.length > 0 && siblings?.has(tried.at(-1)!) && groupMessage.takeHere(message, false))
      return this.#done(offer)
    const member = pickMember(groupMessage.group.members, {
      ordered: false,
      publisherKey: '',
      random: this.#random,
      localNode: '',
      siblings,
      creditOf: (node) => (tried.includes(node) ? 0 : this.credit(node, groupMessage.group)),
    })
    if (member?.kind === 'node') return this.#add(member.node, offer)
    this.#done(offer)
    const fullNode = this.#findFullNode(offer)
    if ((fullNode === null || !groupMessage.isStalledHere) && groupMessage.takeHere(message, true)) return
    if (fullNode === null) return this.#link.lost(offer.reason, groupMessage)
    this.#messages++
    this.#bytes += offer.bytes
    this.#add(fullNode, { ...offer, force: true })
  }

  #nextInOrder(offer: Offer, publisherKey: string): void {
    const { groupMessage, tried } = offer
    const untried = groupMessage.group.members.filter(
      (member) => member.kind === 'node' && !tried.includes(member.node) && this.#link.reaches(member.node),
    )
    const member = pickMember(untried, {
      ordered: true,
      publisherKey,
      random: this.#random,
      localNode: '',
      creditOf: () => 1,
    })
    if (member?.kind === 'node') return this.#add(member.node, { ...offer, force: true })
    this.#done(offer)
    if (!groupMessage.takeHere(groupMessage.message, true)) this.#link.lost(offer.reason, groupMessage)
  }

  /**
   * Picks a node that must accept a shared subscription's message even though all subscribers are at capacity. Returns
   * a reachable node that declined the message or was skipped as full, or null if there is none.
   */
  #findFullNode({ groupMessage, tried, full }: Offer): string | null {
    const { members } = groupMessage.group
    for (let left = members.length; left > 0; left--) {
      const member = members[this.#turn++ % members.length]!
      if (member.kind !== 'node' || !this.#link.reaches(member.node)) continue
      if (full.includes(member.node) || !tried.includes(member.node)) return member.node
    }
    return null
  }

  #add(node: string, offer: Offer): void {
    const { message, group, tenant, identity = null } = offer.groupMessage
    const isQuery = offer.queried !== null
    let batch = this.#batches.get(node)
    if (batch === undefined) {
      batch = { writer: new BatchWriter(this.#incarnation, this.#limits.batchBytes), topics: new Map(), offers: [] }
      this.#batches.set(node, batch)
    }
    let topic = batch.topics.get(group)
    if (topic === undefined) {
      const name = { name: group.group, ordered: group.ordered }
      const block = topicBlock({ tenant, topic: message.topic, filters: [group.filter], group: name })
      topic = { block, batch: 0, number: 0 }
      batch.topics.set(group, topic)
    }
    scratch.fromMessage(message)
    scratch.identity = identity
    if (isQuery) scratch.payloadEnd = scratch.payloadStart
    if (!batch.writer.fits(batch.writer.sizeOf(topic, scratch))) {
      this.#send(node)
      return this.#add(node, offer)
    }
    if (batch.offers.length === 0) this.#link.pending()
    if (!isQuery) offer.tried.push(node)
    batch.writer.add(topic, scratch, offer.force, isQuery)
    batch.offers.push(offer)
  }

  #send(node: string): void {
    const batch = this.#batches.get(node)!
    const { offers } = batch
    if (offers.length === 0) return
    this.offered += offers.length
    batch.offers = []
    batch.topics.clear()
    this.#link.request(node, batch.writer.take(), (error, outcomes) => this.#onResponse(node, offers, error, outcomes))
  }

  #onResponse(node: string, batch: Offer[], error: BrokerError | null, outcomes: Uint8Array | null): void {
    for (let i = 0; i < batch.length; i++) {
      const offer = batch[i]!
      const outcome = outcomes?.[i]
      const mayRepeat =
        offer.groupMessage.message.qos === 1 || (error !== null && ERRORS[error.code].retry === 'always')
      if (outcome === OUTCOME.taken) this.#done(offer)
      else if (offer.queried !== null) this.#next(offer)
      else if (outcome === OUTCOME.denied) this.#offerAgain(offer, node, 'not-authorized')
      else if (outcome === OUTCOME.tooLarge) this.#offerAgain(offer, node, 'too-large')
      else if (outcome === OUTCOME.full || outcome === OUTCOME.absent) {
        this.#skip(node, offer.groupMessage.group)
        if (outcome === OUTCOME.full) offer.full.push(node)
        this.#offerAgain(offer, node, offer.reason)
      } else if (mayRepeat) this.#offerAgain(offer, node, offer.force ? 'link-lost' : offer.reason)
      else this.#drop(offer)
    }
  }

  #offerAgain(offer: Offer, failedNode: string, reason: DropReason): void {
    if (offer.force) offer.full = offer.full.filter((node) => node !== failedNode)
    offer.force = false
    offer.reason = reason
    this.reoffered++
    this.#next(offer)
  }

  #skip(node: string, group: MatchedGroup): void {
    let skipped = this.#skippedUntil.get(group)
    if (skipped === undefined) this.#skippedUntil.set(group, (skipped = new Map()))
    skipped.set(node, this.#link.nowMs() + this.#limits.skipMs)
  }

  #drop(offer: Offer): void {
    this.#done(offer)
    this.#link.lost('link-lost', offer.groupMessage)
  }

  #done(offer: Offer): void {
    this.#messages--
    this.#bytes -= offer.bytes
  }
}
