import { BrokerError } from '../../../base/errors.ts'
import type { MetricSink } from '../../../base/metrics.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { TenantId } from '../../../domain/ids.ts'
import { type Message, messageBytes } from '../../../domain/message.ts'
import { isOverQuota, MessageRefused } from '../../../domain/refusals.ts'
import { thresholds } from '../../../domain/thresholds.ts'
import type { EventBus } from '../../../events/index.ts'
import { queueQuotaError } from '../lookup/fanout-limits.ts'
import type { CachedMove, TopicSlot } from '../lookup/topic-cache.ts'
import type { Topics, TopicsParts } from '../lookup/topics.ts'
import { ORIGINS, type Origin } from '../origins.ts'
import { type Publication, packetBytes } from '../publication.ts'
import type { PublishContext, Published } from '../publish-completion.ts'
import type { MessageCheck, Ruling } from '../rows.ts'

/** An upper bound on the bytes of a PUBLISH packet besides its topic, forwarded properties and payload. */
const HEADER_BYTES_MAX = 32

export interface RuleRunnerParts extends Pick<TopicsParts, 'rules' | 'metadata' | 'settings' | 'table'> {
  events: Pick<EventBus, 'drop' | 'report'>
  clock: Clock
  /** The node's packet size limit, which messages from rules obey besides the tenant's. */
  packetBytesMax?: number | undefined
}

/** Runs the rules step for the router: it limits what rules make, charges the tenant, and counts the drops. */
export class RuleRunner {
  readonly #totalsMs = new Map<TenantId, number>()
  readonly #parts: RuleRunnerParts
  readonly #topics: Topics

  constructor(parts: RuleRunnerParts, topics: Topics) {
    this.#parts = parts
    this.#topics = topics
  }

  /** Whether a message on this topic must go through {@link run}. */
  applies(tenant: TenantId, topic: string): boolean {
    return this.#parts.metadata?.missing === true || this.#topics.hasRules(tenant, topic)
  }

  /**
   * Replaces {@link run} if the rules only move the packet to another topic. That topic is computed once, and the packet
   * is not copied. Returns false if the packet needs {@link run}. `Topics.isPlain` must have refreshed the slot.
   */
  move(slot: TopicSlot, packet: Publication): boolean {
    if (this.#parts.metadata?.missing) return false
    if (slot.move === undefined) slot.move = this.#findMove(slot)
    const { move, tenant } = slot
    if (move === null) return false
    const bytes = HEADER_BYTES_MAX + move.bytes.length + packet.properties.length + packet.payloadBytes
    if (bytes > this.#packetBytesMax(tenant)) return false
    move.count()
    packet.moveTo(move.topic, move.bytes)
    return true
  }

  #findMove({ tenant, entry }: TopicSlot): CachedMove | null {
    const { rules, clock } = this.#parts
    const startMs = clock.monotonic()
    const move = rules?.move(tenant, entry.topic) ?? null
    if (move === null || this.#topics.prefixOf(tenant, move.topic) !== null) return null
    if ((this.#topics.barrierOf(tenant, entry.topic) ?? this.#topics.barrierOf(tenant, move.topic)) !== null)
      return null
    this.#countTime(tenant, startMs)
    // A pooled buffer would keep its whole pool alive in the cache.
    const bytes = new Uint8Array(Buffer.from(move.topic))
    return bytes.length > thresholds.cachedTopicBytesMax ? null : { topic: move.topic, count: move.count, bytes }
  }

  #packetBytesMax(tenant: TenantId): number {
    const { settings, packetBytesMax = Number.POSITIVE_INFINITY } = this.#parts
    return Math.min(settings.of(tenant).packetBytesMax, packetBytesMax)
  }

  /** Returns what the rules made of a message, or the error for its publisher. A dead letter needs {@link keepInput}. */
  run(origin: Origin, tenant: TenantId, input: Message, context: PublishContext): Ruling | BrokerError {
    const { rules, metadata, clock, events } = this.#parts
    const { publisher, topic, qos } = input
    if (metadata?.missing) {
      // A QoS 1 or 2 message is not lost, because its publisher retries.
      if (qos === 0) events.drop('unavailable', tenant, publisher, topic, qos)
      return new BrokerError('UNAVAILABLE', 'Cannot publish: this node has not joined its cluster yet; retry later')
    }
    const startMs = clock.monotonic()
    const ruling = rules!.apply(tenant, input, context, this.check)
    this.#countTime(tenant, startMs)
    // A connector keeps a refused message among its own dead letters.
    const isKept = ruling.deadLetter !== undefined && (ruling.refusal === null || origin !== ORIGINS.connector)
    if (ruling.refusal !== null) {
      const refusal = new MessageRefused(ruling.refusal)
      events.report('publish.refused', tenant, publisher, refusal.reasonCode, { topic, qos, message: ruling.refusal })
      if (isKept) return ruling
      if (context.retried === undefined) events.drop('rule-refused', tenant, publisher, topic, qos)
      return refusal
    }
    if (ruling.message === null && !isKept) events.drop('rule-dropped', tenant, publisher, topic, qos)
    for (const { message, isBuiltIn } of ruling.outputs)
      if (ruling.hold === null || isBuiltIn) this.charge(tenant, message)
    return ruling
  }

  /**
   * Returns what replaces `done` for an input that becomes a dead letter, or else the error for its publisher. The letter
   * is stored after the outputs, because its retry skips them.
   */
  keepInput(origin: Origin, tenant: TenantId, input: Message, ruling: Ruling, done: Published): Published | Error {
    const stopped = origin.isRefusable ? ruling.deadLetter!.refusal() : null
    if (stopped !== null) return stopped
    const total = this.#parts.table.quotas.of(tenant).totals.persistentSessionBytes
    const bytes = messageBytes(input)
    const fits = total.fits(bytes)
    if (!fits) this.#parts.events.drop('quota', tenant, input.publisher, input.topic, input.qos)
    if (!fits && origin.isRefusable) return queueQuotaError(tenant)
    const refusal = ruling.refusal === null ? null : new MessageRefused(ruling.refusal, fits)
    return (error, matched) => {
      const isRepeated = error !== null && (origin.isRefusable || !isOverQuota(error))
      if (isRepeated || !fits) return done(error ?? refusal, matched)
      total.reserve(bytes)
      const ended = (outcome: Error | null): void => {
        total.reserve(-bytes)
        done(outcome, matched)
      }
      ruling.deadLetter!.store(input).then(() => ended(error ?? refusal), ended)
    }
  }

  /** Counts an output against the tenant's inbound rates. {@link run} does so for those that are not held. */
  charge(tenant: TenantId, output: Message): void {
    this.#parts.table.quotas.of(tenant).receive(1, packetBytes(output))
  }

  /** Returns the messages that would be routed for this one. */
  preview(tenant: TenantId, message: Message, user: string): Message[] {
    if (!this.#topics.hasRules(tenant, message.topic)) return [message]
    const { rules, clock } = this.#parts
    const startMs = clock.monotonic()
    const messages = rules!.preview(tenant, message, user)
    this.#countTime(tenant, startMs)
    return messages
  }

  collect(sink: MetricSink): void {
    for (const [tenant, totalMs] of this.#totalsMs) {
      sink.counter('flockmq_rule_seconds_total', "Time spent evaluating a tenant's message rules", totalMs / 1_000, {
        tenant,
      })
    }
  }

  #countTime(tenant: TenantId, startMs: number): void {
    this.#totalsMs.set(tenant, (this.#totalsMs.get(tenant) ?? 0) + this.#parts.clock.monotonic() - startMs)
  }

  readonly check: MessageCheck = (tenant, message, isBuiltIn) => {
    const why = this.#topics.writeProblem(tenant, message.topic, isBuiltIn)
    if (why !== null) return { field: 'topic', why }
    const settings = this.#parts.settings.of(tenant)
    if (message.retain && !settings.retainEnabled) return { field: 'retain', why: 'the tenant has "retainEnabled" off' }
    const bytes = packetBytes(message)
    const bytesMax = this.#packetBytesMax(tenant)
    if (bytes <= bytesMax) return null
    return { field: 'payload', why: `the packet would be ${bytes} bytes, but the limit is ${bytesMax}` }
  }
}
