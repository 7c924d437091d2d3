import type { Random } from '../../base/clock.ts'
import { type BrokerError, ERRORS } from '../../base/errors.ts'
import type { MatchedGroup } from '../../dist/index.ts'
import { pickMember } from '../../dist/index.ts'
import type { DropReason } from '../../events/index.ts'
import { Publication } from '../routing/publication.ts'
import type { GroupMessage } from '../routing/remote-route.ts'
import { type BatchTopic, BatchWriter, topicBlock } from './batch-writer.ts'
import { OUTCOME } from './receiver.ts'

export interface SharedDispatchLimits {
  /** Maximum pending messages and their bytes. Further messages are refused. */
  messagesMax: number
  bytesMax: number
  /** Maximum batch size. */
  batchBytes: number
  /** How long a node is skipped after it reported no capacity. */
  restMs: number
}

export const SHARED_DISPATCH_LIMITS: SharedDispatchLimits = {
  messagesMax: 20_000,
  bytesMax: 16 * 1024 * 1024,
  batchBytes: 60 * 1024,
  restMs: 100,
}

export interface SharedDispatchLink {
  /** Monotonic time. */
  nowMs(): number
  /** False if the node is unreachable. */
  reaches(node: string): boolean
  /** Sends a batch, copying it before returning. The callback gets an {@link OUTCOME} for each message, or an error. */
  request(
    node: string,
    batch: Uint8Array,
    answered: (error: BrokerError | null, outcomes: Uint8Array | null) => void,
  ): void
  /** Schedules {@link SharedDispatcher.flush} for the end of this event loop turn. */
  pending(): void
  /** Reports a shared group's message that was not delivered, or whose outcome is unknown. */
  lost(reason: DropReason, message: GroupMessage): void
}

interface Offer {
  what: GroupMessage
  bytes: number
  /** Nodes that this message was already offered to. */
  tried: string[]
  /** The nodes that declined this message because their group members had no capacity. */
  full: string[]
  /** True if the node must take the message even without capacity. */
  force: boolean
}

interface Batch {
  writer: BatchWriter
  topics: Map<MatchedGroup, BatchTopic>
  asked: Offer[]
}

const MESSAGE_BYTES = 400

const scratch = new Publication()

/**
 * Dispatches QoS 1 and 2 messages of unordered shared groups to members on other nodes. A message is offered to one
 * node, which picks a member with capacity. If it has none, the next node is tried. If no member has capacity, one is
 * forced to take it.
 *
 * If the outcome is unknown because the node died or timed out, QoS 1 goes to another node, since it allows duplicates.
 * QoS 2 is dropped and counted [MQTT-4.8.2-5].
 */
export class SharedDispatcher {
  refused = 0
  asked = 0
  askedAgain = 0
  readonly #link: SharedDispatchLink
  readonly #random: Random
  readonly #run: number
  readonly #limits: SharedDispatchLimits
  /** The current turn's batch for each node. */
  readonly #batches = new Map<string, Batch>()
  /** For each group and node, until when the node is assumed to have no capacity. */
  readonly #skippedUntil = new WeakMap<MatchedGroup, Map<string, number>>()
  #messages = 0
  #bytes = 0

  constructor(
    run: number,
    random: Random,
    link: SharedDispatchLink,
    limits: SharedDispatchLimits = SHARED_DISPATCH_LIMITS,
  ) {
    this.#run = run
    this.#random = random
    this.#link = link
    this.#limits = limits
  }

  /** Number of messages that no member has accepted yet. */
  get pendingMessages(): number {
    return this.#messages
  }

  credit(node: string, group: MatchedGroup): number {
    if (!this.#link.reaches(node)) return 0
    const untilMs = this.#skippedUntil.get(group)?.get(node)
    return untilMs === undefined || untilMs <= this.#link.nowMs() ? 1 : 0
  }

  /** Starts dispatching a message. Returns false if too many are pending. */
  dispatch(what: GroupMessage): boolean {
    const { message } = what
    const bytes = MESSAGE_BYTES + message.payload.length + message.properties.length + message.topic.length
    const { messagesMax, bytesMax } = this.#limits
    if (this.#messages >= messagesMax || (this.#messages > 0 && this.#bytes + bytes > bytesMax)) {
      this.refused++
      return false
    }
    this.#messages++
    this.#bytes += bytes
    this.#next({ what, bytes, tried: [], full: [], force: false })
    return true
  }

  /** Sends the batches collected in this turn. */
  flush(): void {
    for (const node of this.#batches.keys()) this.#send(node)
  }

  /** Drops the dispatch state of a node that is dead or has left. */
  forget(node: string): void {
    if (this.#batches.get(node)?.asked.length === 0) this.#batches.delete(node)
  }

  #next(asked: Offer): void {
    const { what, tried } = asked
    const member = pickMember(what.group.members, {
      ordered: false,
      publisherKey: '',
      random: this.#random,
      localNode: '',
      creditOf: (node) => (tried.includes(node) ? 0 : this.credit(node, what.group)),
    })
    if (member?.kind === 'node') return this.#add(member.node, asked)
    this.#done(asked)
    if (what.takeHere(what.message)) return
    const rest = this.#findFullNode(asked)
    if (rest === null) return this.#link.lost('unroutable', what)
    this.#messages++
    this.#bytes += asked.bytes
    this.#add(rest, { ...asked, force: true })
  }

  /** Returns a reachable node that has members but recently had no capacity, or null. */
  #findFullNode({ what, tried, full }: Offer): string | null {
    for (const member of what.group.members) {
      if (member.kind !== 'node' || !this.#link.reaches(member.node)) continue
      if (full.includes(member.node) || !tried.includes(member.node)) return member.node
    }
    return null
  }

  #add(node: string, asked: Offer): void {
    const { message, group, tenant } = asked.what
    let batch = this.#batches.get(node)
    if (batch === undefined) {
      batch = { writer: new BatchWriter(this.#run, this.#limits.batchBytes), topics: new Map(), asked: [] }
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
    if (!batch.writer.fits(batch.writer.sizeOf(topic, scratch))) {
      this.#send(node)
      return this.#add(node, asked)
    }
    if (batch.asked.length === 0) this.#link.pending()
    asked.tried.push(node)
    batch.writer.add(topic, scratch, asked.force)
    batch.asked.push(asked)
  }

  #send(node: string): void {
    const batch = this.#batches.get(node)!
    const { asked } = batch
    if (asked.length === 0) return
    this.asked += asked.length
    batch.asked = []
    batch.topics.clear()
    this.#link.request(node, batch.writer.take(), (error, outcomes) => this.#onResponse(node, asked, error, outcomes))
  }

  #onResponse(node: string, batch: Offer[], error: BrokerError | null, outcomes: Uint8Array | null): void {
    for (let i = 0; i < batch.length; i++) {
      const asked = batch[i]!
      const outcome = outcomes?.[i]
      if (outcome === OUTCOME.taken) this.#done(asked)
      else if (asked.force) this.#drop(asked)
      else if (outcome === OUTCOME.full || outcome === OUTCOME.absent) {
        this.#skip(node, asked.what.group)
        if (outcome === OUTCOME.full) asked.full.push(node)
        this.#offerAgain(asked)
      } else if (asked.what.message.qos === 1 || (error !== null && ERRORS[error.code].retry === 'always')) {
        this.#offerAgain(asked)
      } else this.#drop(asked)
    }
  }

  #offerAgain(asked: Offer): void {
    this.askedAgain++
    this.#next(asked)
  }

  #skip(node: string, group: MatchedGroup): void {
    let resting = this.#skippedUntil.get(group)
    if (resting === undefined) this.#skippedUntil.set(group, (resting = new Map()))
    resting.set(node, this.#link.nowMs() + this.#limits.restMs)
  }

  #drop(asked: Offer): void {
    this.#done(asked)
    this.#link.lost('link-lost', asked.what)
  }

  #done(asked: Offer): void {
    this.#messages--
    this.#bytes -= asked.bytes
  }
}
