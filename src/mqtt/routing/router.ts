/**
 * The publish stage. A message of any origin passes the same steps, in the order of this file:
 *
 *     authorize -> admit under the rates -> prefixes -> barriers -> rules -> match -> quotas -> receivers -> acknowledge
 *
 * `origins.ts` lists the differences between origins, and `rows.ts` defines what features add. An origin calls the first
 * two steps itself, because it may have to wait for them in its own order. {@link Router.pass} runs all the others:
 * `dispatcher.ts` has the quotas and receivers, and `ruling-router.ts` routes the results of rules.
 *
 * Hot path: a PUBLISH to a plain topic whose receivers are all clean sessions has nothing to do in most steps. It takes
 * {@link Router.shortcut}, which allocates nothing. Benchmarks: `pairs`, `shared`.
 */

import type { ClientAuth } from '../../auth/index.ts'
import { BrokerError } from '../../base/errors.ts'
import type { MetricSink } from '../../base/metrics.ts'
import type { Clock } from '../../base/time/clock.ts'
import { type HybridClock, shiftTimestamp } from '../../base/time/hlc.ts'
import { countStored, type TopicEntry } from '../../dist/index.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import { MessageBarred } from '../../domain/refusals.ts'
import { crossed, thresholds } from '../../domain/thresholds.ts'
import { WriteWindow } from '../../kv/flow/write-window.ts'
import type { PublishDecision } from '../../plugin/index.ts'
import type { Retain, RetainResult } from '../../retain/index.ts'
import { publishRates, storageRates } from '../../tenant/index.ts'
import { REASON } from '../codec/index.ts'
import type { TrafficMeter } from '../metrics/traffic-meter.ts'
import { LiveBarrier, type LiveBarrierCluster } from '../outbound/live-barrier.ts'
import type { UnackedSharedMessage } from '../session/shared-inflight.ts'
import { SessionBroadcasts } from './broadcast/session-broadcasts.ts'
import { deliverLocal } from './clean/deliver.ts'
import { Dispatcher, type DispatcherParts, type MessageTap } from './dispatcher.ts'
import type { Fanout } from './lookup/fanout.ts'
import type { TopicSlot } from './lookup/topic-cache.ts'
import { Topics } from './lookup/topics.ts'
import { ORIGINS, type Origin, type OriginName } from './origins.ts'
import { asOrdinary, ownerOf } from './owned-prefixes.ts'
import { Publication, type PublicationSource, packetBytes } from './publication.ts'
import type { PublishAuthorizer } from './publish-authorizer.ts'
import { type Deferral, endWith, PublishCompletion, type PublishContext, type Published } from './publish-completion.ts'
import { Retainer } from './retain/retainer.ts'
import type { ReservedPrefix, Sent, StoringPrefix } from './rows.ts'
import { RuleRunner, type RuleRunnerParts } from './rules/rule-runner.ts'
import { RulingRouter } from './rules/ruling-router.ts'
import { CurrentLimits, type CurrentLimitsParts } from './sessions/current-limits.ts'
import { isLargeFanout } from './sessions/listed-sessions.ts'
import { CallQueues } from './waiting/call-queues.ts'
import { CalledPublish } from './waiting/called-publish.ts'
import { ClientIdHolds } from './waiting/client-id-holds.ts'
import { SURPLUS_LIMIT } from './waiting/heavy-publishes.ts'
import type { QueueStage } from './waiting/queued-publish.ts'
import { Wait } from './waiting/wait.ts'

export interface RouterParts
  extends DispatcherParts,
    Pick<CurrentLimitsParts, 'isCaughtUp'>,
    Pick<RuleRunnerParts, 'packetBytesMax'> {
  retain: Retain
  /** The other nodes whose live messages a retained one waits for. Default: none. */
  cluster?: LiveBarrierCluster
  /** Authorizes the senders of wills and delayed messages. Without it, they are all allowed. */
  auth?: Pick<ClientAuth, 'mayPublishWill' | 'offlineLimits'> | undefined
  /** The time that the cluster's nodes share. Message timestamps are corrected when it jumps. */
  clock: Clock
  /** Gives a message that has waited its new timestamp. Without it, the message keeps that of its arrival. */
  hlc?: HybridClock
  /** Whether this node refuses clients because it is slow. Default: never. */
  isEvicted?(): boolean
}

/** The client that sent a will or a delayed message. It may be offline by now. */
interface StoredSender {
  user: string
  clientId: string
  listener: string | undefined
}

/** A permission's decision, `reserved` for a topic that the origin may not use, or the error for a malformed topic. */
export type Authorization = PublishDecision | Promise<PublishDecision> | 'reserved' | BrokerError

export class Router {
  /** The observer of published messages, set only while an operator watches topics. */
  tap: MessageTap | null = null
  readonly topics: Topics
  readonly retainer: Retainer
  readonly limits: CurrentLimits
  readonly liveBarrier: LiveBarrier
  readonly broadcasts: SessionBroadcasts
  /** Each tenant's surplus writes in flight: see `heavy-publishes.ts`. */
  readonly heavy: WriteWindow
  readonly calls = new CallQueues()
  readonly clientIdHolds: ClientIdHolds
  readonly queueStage: QueueStage
  /** Checks a message that a rule made against the tenant's settings. */
  readonly checkRuled: RuleRunner['check']
  readonly #parts: RouterParts
  readonly #rules: RuleRunner
  /** By tenant and publisher: the latest write of a storing prefix that no acknowledgement waits for. */
  readonly #storing = new Map<string, Promise<void>>()
  readonly #dispatcher: Dispatcher
  readonly #rulings: RulingRouter
  /** The name of the queue of the batch that is being admitted. It is empty before the batch's first message. */
  #batchQueue: string | null = null

  constructor(parts: RouterParts) {
    this.#parts = parts
    this.topics = new Topics(parts)
    this.limits = new CurrentLimits(parts)
    this.#rules = new RuleRunner(parts, this.topics)
    this.heavy = new WriteWindow(parts.clock, parts.scheduler, {
      ...SURPLUS_LIMIT,
      writesMax: thresholds.surplusWritesMax,
    })
    this.checkRuled = this.#rules.check
    this.retainer = new Retainer({ ...parts, quotas: parts.table.quotas })
    this.liveBarrier = new LiveBarrier(parts.clock, parts.cluster, (tenant, { topic, payload, properties }) => {
      const entry = parts.dist.match(tenant, topic)
      return Boolean(entry.unlisted) || isLargeFanout(entry, payload.length + properties.length)
    })
    this.broadcasts = new SessionBroadcasts(parts)
    const { clock, hlc, events, table } = parts
    this.clientIdHolds = new ClientIdHolds(clock, parts.cluster, this.calls.hold.bind(this.calls))
    this.queueStage = { router: this, clock, hlc, events, quotas: table.quotas, arrivals: 0, isStopping: false }
    this.#dispatcher = new Dispatcher(parts, this, this.heavy)
    this.#rulings = new RulingRouter(this.#rules, this.#dispatcher, this)
  }

  /**
   * Authorizes what was sent: first the reserved topics, and then the permission.
   * @param sender the connection's authorizer or the stored sender, depending on the origin. Null has every permission.
   */
  authorize(
    name: OriginName,
    tenant: TenantId,
    sent: Sent,
    sender: PublishAuthorizer | StoredSender | null,
  ): Authorization {
    const prefix = this.topics.activePrefix(tenant, sent.topic)
    if (prefix?.kind === 'reserved' && !mayUse(name, prefix)) return 'reserved'
    switch (ORIGINS[name].authorizer) {
      case 'caller':
        return true
      case 'stored-sender': {
        if (sender === null) return true
        const { user, clientId, listener } = sender as StoredSender
        return this.#parts.auth?.mayPublishWill({ tenant, user, clientId }, sent, listener) ?? true
      }
      case 'connection': {
        const client = sender as PublishAuthorizer | null
        if (prefix?.kind !== 'storing') return client === null || client.check(sent.topic, sent.qos, sent.retain)
        const invalid = this.#checkWrapped(prefix, tenant, sent.topic)
        if (invalid !== null || client === null) return invalid ?? true
        return (
          prefix.permits(client.permissions, sent) && client.check(prefix.innerTopic(sent.topic), sent.qos, sent.retain)
        )
      }
    }
  }

  /** Reports a message that is dropped because its publisher is not authorized. */
  reportDenied(tenant: TenantId, clientId: string, user: string, { topic, qos }: Pick<Sent, 'topic' | 'qos'>): void {
    this.#parts.events.report('publish.denied', tenant, clientId, REASON.NOT_AUTHORIZED, { topic, qos, user })
    this.#parts.events.drop('not-authorized', tenant, clientId, topic, qos)
  }

  /**
   * Applies the tenant's rate quotas. `done` is called synchronously, unless the origin waits for rates. Its error is
   * temporary. A connection needs no call, because it charges the rates as it reads.
   * @param user the sender of a message that may wait. It waits for the rates of what the rules will make of it.
   */
  admit(name: OriginName, tenant: TenantId, message: Message, done: (error: Error | null) => void, user = ''): void {
    const { rates } = ORIGINS[name]
    const use = this.#parts.table.quotas.of(tenant)
    if (rates === 'wait') {
      // A delayed message was counted when it arrived.
      if (name === 'will') this.meter.received(tenant, 1, packetBytes(message))
      if (!this.hasRates(tenant)) return this.#awaitRates(tenant, [message], done)
      return this.#inTurn(tenant, message, () =>
        this.#awaitRates(tenant, this.#rules.preview(tenant, message, user), done),
      )
    }
    if (rates === 'refuse') {
      const spent = use.spent(publishRates(message.retain))
      if (spent !== null) return done(use.refusal(spent))
      const bytes = packetBytes(message)
      use.receive(1, bytes)
      this.#parts.traffic.of(tenant).receive(tenant, message.qos, 1, bytes)
    }
    done(null)
  }

  /** Runs `admit`, whose messages share one queue. See also `TenantQuotaUsage.asBatch`. */
  asBatch<Result>(tenant: TenantId, admit: () => Result): Result {
    this.#batchQueue = ''
    try {
      return this.#parts.table.quotas.of(tenant).asBatch(admit)
    } finally {
      this.#batchQueue = null
    }
  }

  #awaitRates(tenant: TenantId, messages: readonly Message[], done: (error: Error | null) => void): void {
    const isRetained = messages.some(({ retain }) => retain)
    const rates = storageRates(isRetained, this.#copies(tenant, messages) > 0)
    const tooMany = () => new BrokerError('OVERLOADED', `Too many messages wait for the rates of tenant "${tenant}"`)
    this.#parts.table.quotas.of(tenant).whenAvailable(rates, (isAvailable) => done(isAvailable ? null : tooMany()))
  }

  /** Counts traffic for the tenants' bills. */
  get meter(): TrafficMeter {
    return this.#parts.traffic.meter
  }

  /** Returns the number of queues and streams that a message and its outputs may be copied to. */
  storedCopies(tenant: TenantId, message: Message, user: string): number {
    return this.#copies(tenant, this.#rules.preview(tenant, message, user))
  }

  #copies(tenant: TenantId, messages: readonly Message[]): number {
    return messages.reduce((sum, { topic }) => sum + countStored(this.topics.match(tenant, topic)), 0)
  }

  /** Whether the tenant has a rate that {@link admit} could wait for. */
  hasRates(tenant: TenantId): boolean {
    const { limitedRates } = this.#parts.table.quotas.of(tenant)
    return limitedRates.length > 0 && storageRates(true, true).some((name) => limitedRates.includes(name))
  }

  /**
   * Whether this node's copy of the tenant's subscriptions is guaranteed to be current, as routing QoS 1 and 2 messages
   * requires. See {@link Dist.hasMatchLease}.
   */
  hasMatchLease(tenant: TenantId): boolean {
    return this.#parts.dist.hasMatchLease(tenant)
  }

  /**
   * Returns the turn that a message must wait for, or null. A heavy one waits while the node or its tenant is busy.
   * @param takesTime true if any message waits once this event loop turn's time is used up
   */
  turn(tenant: TenantId, topic: string, takesTime = false): Wait | null {
    const { scheduler } = this.#parts
    scheduler.begin()
    const isExhausted = scheduler.exhausted()
    const isBusy = isExhausted || this.heavy.hasWaiting(tenant)
    if (this.waitsForWrites(tenant, topic) || (isBusy && this.#isHeavy(tenant, topic)))
      return new Wait('heavy-turn', (resume) => this.heavy.wait(tenant, resume))
    return isExhausted && takesTime
      ? new Wait('time-slice', (resume) => scheduler.add('live', { tenant, resume }))
      : null
  }

  /** Calls `run` in the message's turn, and after the tenant's messages that wait for theirs. */
  #inTurn(tenant: TenantId, { topic }: Message, run: () => void): void {
    if (this.heavy.hasWaiting(tenant) || this.turn(tenant, topic) !== null) this.heavy.wait(tenant, run)
    else run()
  }

  /** Whether a message is heavy, and must wait for its tenant's earlier writes. */
  waitsForWrites(tenant: TenantId, topic: string): boolean {
    if (!this.heavy.isFull(tenant) || !this.#isHeavy(tenant, topic)) return false
    crossed('surplusWritesMax')
    return true
  }

  #isHeavy(tenant: TenantId, topic: string): boolean {
    return (
      this.topics.hasRules(tenant, topic) || countStored(this.topics.match(tenant, topic)) > thresholds.lightWritesMax
    )
  }

  collect(sink: MetricSink): void {
    this.#rules.collect(sink)
  }

  /**
   * Calls `done` once the message may be routed, or with an error. A QoS 1 or 2 message waits until this node's copy of
   * the subscriptions is guaranteed to be current. If there is no need to wait, `done` is called synchronously.
   */
  awaitMatchLease(tenant: TenantId, message: Message, done: (error: Error | null) => void): void {
    if (message.qos === 0 || this.hasMatchLease(tenant)) return done(null)
    const bytes = message.topic.length + message.payload.length + message.properties.length
    const offsetMs = this.#clockOffsetMs()
    this.#parts.dist.awaitMatchLease(tenant, bytes, (error) => {
      // This node's clock may have jumped while the message waited to be routed, because a node that has just started
      // adopts the cluster's time. If so, shift the message's timestamp by the same amount. Otherwise the message could
      // look expired, or older than a retained message that it should replace.
      const jumpMs = Math.round(this.#clockOffsetMs() - offsetMs)
      if (Math.abs(jumpMs) > 1 && !ownerOf(this.topics.prefixOf(tenant, message.topic))?.wrote(message))
        message.timestamp = shiftTimestamp(message.timestamp, jumpMs)
      done(error)
    })
  }

  /** Like `RulesRow.flushed`, but also waits for the publisher's unacknowledged messages to a storing prefix. */
  outputsFlushed(tenant: TenantId, publisher: string): Promise<unknown> | null {
    const outputs = this.#parts.rules?.flushed(tenant, publisher) ?? null
    const stored = this.#storing.size === 0 ? undefined : this.#storing.get(`${tenant}\0${publisher}`)
    return stored === undefined ? outputs : Promise.all([outputs, stored])
  }

  #clockOffsetMs(): number {
    const { clock } = this.#parts
    return clock.now() - clock.monotonic()
  }

  /** Takes a message through its publisher's queue to {@link pass}. Resolves to the number of receivers. */
  publish(name: OriginName, tenant: TenantId, message: Message, context: PublishContext = {}): Promise<number> {
    return new Promise((resolve, reject) => {
      const origin = ORIGINS[name]
      const kind = this.topics.activePrefix(tenant, message.topic)?.kind
      const isMatched = kind !== 'storing' || origin.prefixes === 'ignore'
      const refusal = () => (isMatched ? this.#refuseIfEvicted(origin, tenant, message, kind !== 'reserved') : null)
      // The first check keeps the node from requesting a match lease. The second covers an eviction during the wait.
      const refused = refusal()
      if (refused !== null) return reject(refused)
      const call = new CalledPublish(this.queueStage, name, tenant, message, context, {
        done: (error, matched) => (error === null ? resolve(matched) : reject(error)),
        refusal,
        // A client has had that moment before its CONNACK.
        rulesArrival: kind === 'reserved' || !isMatched ? null : (this.#parts.metadata?.arrival() ?? null),
        hadTurn: origin.rates === 'wait' && this.hasRates(tenant),
      })
      this.calls.push(tenant, context.queue ?? this.#queueOf(name, message, context), call)
    })
  }

  /**
   * The broker's own messages, and calls without a client id, have many senders. They keep their order by topic. Only a
   * will belongs to its client's connection, so no other call waits for the backlog of a closed one.
   */
  #queueOf(name: OriginName, { publisher, topic }: Message, { arrival }: PublishContext): string {
    const own = publisher === '' || name === 'will' ? publisher : `${publisher}\0calls`
    if (name === 'api' && this.#batchQueue !== null) return (this.#batchQueue ||= own || `\0\0${arrival}`)
    return own || `\0${topic}`
  }

  /** Begins an orderly stop. From now on, a call is refused instead of waiting for a rate. */
  beginStop(): void {
    this.queueStage.isStopping = true
    this.calls.retryRated()
  }

  /** Resolves when no call waits and no broadcast runs. An orderly stop waits for that. */
  async finished(): Promise<void> {
    const next = () => this.calls.idle() ?? this.broadcasts.progress()
    for (let work = next(); work !== null; work = next()) await work
  }

  /**
   * Returns the error for a message that a slow node must not route, because other nodes stop waiting for that node. Their
   * subscriptions could miss its retained message, its clock could be behind theirs, and a match lease would delay their
   * SUBACKs. Messages that were accepted earlier come from range leaders, and a slow node leads no range.
   */
  #refuseIfEvicted(origin: Origin, tenant: TenantId, message: Message, meetsRules: boolean): MessageBarred | null {
    if (!origin.isRefusable || this.#parts.isEvicted?.() !== true) return null
    const { topic, qos, retain, publisher } = message
    if (qos === 0 && !retain && !(meetsRules && this.topics.hasRules(tenant, topic))) return null
    if (qos === 0 && meetsRules) this.#parts.events.drop('unavailable', tenant, publisher, topic, 0)
    return new MessageBarred('this node is much slower than its peers, so use another')
  }

  /**
   * Passes an authorized and admitted message through the remaining steps. `done` is the acknowledgement: it is called
   * once, with the first failure or when the writes have the origin's durability, unless the message is deferred.
   * @param input a message, or the packet that is being read
   * @param slot the cached lookup of the topic, if the caller has a current one
   */
  pass(
    name: OriginName,
    tenant: TenantId,
    input: Message | Publication,
    context: PublishContext,
    done: Published,
    slot?: TopicSlot,
  ): Deferral {
    const origin: Origin = ORIGINS[name]

    // Prefixes. A reserved one is checked again, because the tenant may have turned it on while the message waited.
    const prefix = slot === undefined ? this.topics.prefixOf(tenant, input.topic) : slot.prefix
    const active = prefix?.isOn(tenant) ? prefix : null
    if (active?.kind === 'reserved' && !mayUse(name, active))
      return this.#refuseReserved(origin, active, tenant, input, done)
    if (!this.topics.states.isActive(tenant) && this.#stopsInactive(origin, tenant, active?.kind === 'reserved', done))
      return null
    if (active?.kind === 'storing' && origin.prefixes !== 'ignore')
      return this.#store(name, active, tenant, messageOf(input), context, done)

    // Barriers. Of the broker's own messages, only those that it retries meet them: a dropped event would cause another.
    const isExempt = active?.kind === 'reserved' && origin.isRefusable
    const barred = isExempt ? null : this.barred(origin, tenant, input, input.topic)
    if (barred !== null) return endWith(done, barred)

    // Rules. The broker's own messages on reserved topics meet none, because an output could cause an event without end.
    const mayHaveRules = active?.kind !== 'reserved' && (slot === undefined || !this.topics.isPlain(slot))
    if (mayHaveRules && this.#rules.applies(tenant, input.topic))
      return this.#rulings.pass(origin, tenant, messageOf(input), context, done)

    const obstacle = this.broadcasts.obstacle(tenant, input, context)
    if (obstacle !== null) return obstacle
    const owner = ownerOf(prefix)
    const isOwn = owner?.origin === name
    const message = owner === undefined || isOwn ? input : asOrdinary(prefix, messageOf(input))
    const completion = this.#dispatcher.begin(origin, tenant, message, context, done)
    const entry = slot?.entry ?? this.topics.match(tenant, message.topic)
    const deferral = this.#dispatcher.route(tenant, message, entry, completion, !isOwn)
    if (deferral === null) completion.close()
    return deferral
  }

  /** Ends the publish of a tenant that is not active, and returns true, unless the message must still be routed. */
  #stopsInactive(origin: Origin, tenant: TenantId, isReserved: boolean, done: Published): boolean {
    const refusal = this.topics.states.refusal(tenant)!
    if (refusal.state === 'suspended' && origin.passesSuspension) return false
    // The broker's own messages are dropped, because it would retry or log a failure.
    if (!origin.isRefusable || (origin.isBroker && isReserved)) done(null, 0)
    // A client is about to be disconnected. After a temporary error it keeps its message.
    else done(origin === ORIGINS.client ? new MessageBarred(refusal.message) : refusal, 0)
    return true
  }

  /** Returns the error for a message if a barrier covers `topic`, which is its own or that of a rule's result. */
  barred(origin: Origin, tenant: TenantId, input: Message | Publication, topic: string): MessageBarred | null {
    const barrier = this.topics.barrierOf(tenant, topic)
    if (barrier === null) return null
    // Any other message is not lost, because its publisher or the broker retries.
    if (input.qos === 0 && origin.isRefusable)
      this.#parts.events.drop('unavailable', tenant, input.publisher, input.topic, 0)
    return new MessageBarred(barrier.cause)
  }

  /**
   * Applies the rules to an authorized packet if they only move it to another topic, and returns that topic's routes. The
   * caller then continues with {@link shortcut} or {@link passMoved}. Returns null if the packet needs {@link pass}.
   */
  move(slot: TopicSlot, packet: Publication): TopicEntry | null {
    if (!this.topics.states.isActive(slot.tenant)) return null
    return slot.prefix === null && this.#rules.move(slot, packet) ? this.topics.match(slot.tenant, packet.topic) : null
  }

  passMoved(
    tenant: TenantId,
    packet: Publication,
    entry: TopicEntry,
    context: PublishContext,
    done: Published,
  ): Deferral {
    const obstacle = this.broadcasts.obstacle(tenant, packet, context)
    if (obstacle !== null) return obstacle
    const completion = this.#dispatcher.begin(ORIGINS.client, tenant, packet, context, done)
    const deferral = this.#dispatcher.route(tenant, packet, entry, completion, true)
    if (deferral === null) completion.close()
    return deferral
  }

  /**
   * Replaces {@link pass} for a message without RETAIN on a plain topic, if no delivery has to be waited for. The caller
   * has checked that the publisher's queue is empty.
   */
  shortcut(tenant: TenantId, publication: Publication, fanout: Fanout): void {
    this.observeShortcut(tenant, publication.topic, publication)
    deliverLocal(publication, fanout)
    const { remotes } = fanout
    for (let i = 0; i < remotes.length; i++) remotes[i]!.send(publication)
  }

  /** Passes a message that takes a shortcut to the live sample. */
  observeShortcut(tenant: TenantId, topic: string, source: PublicationSource): void {
    this.tap?.observe(tenant, topic, source)
  }

  /**
   * Stores an authorized and admitted message as its topic's retained one, without delivering it. It meets the rules,
   * and those of their results that have RETAIN are stored. Resolves to the result for the message itself.
   */
  async retain(tenant: TenantId, message: Message): Promise<RetainResult> {
    if (this.#rules.applies(tenant, message.topic)) {
      await this.#parts.metadata?.arrival()
      await new Promise<void>((resolve) => this.#inTurn(tenant, message, resolve))
    }
    this.topics.states.checkWritable(tenant)
    const refusal = this.#refuseIfEvicted(ORIGINS.api, tenant, message, true)
    if (refusal !== null) throw refusal
    const barrier = this.topics.barrierOf(tenant, message.topic)
    if (barrier !== null) throw new MessageBarred(barrier.cause)
    if (this.#rules.applies(tenant, message.topic)) return this.#rulings.retain(tenant, message)
    return this.retainer.set(tenant, asOrdinary(this.topics.prefixOf(tenant, message.topic), message))
  }

  /**
   * Redelivers a shared group's message to another member, if there is one, after its member left without acknowledging
   * it.
   */
  redeliver(
    { group: key, message, redirected = false }: UnackedSharedMessage,
    expirySeconds: number,
    done: (error: Error | null) => void,
  ): void {
    const { tenant, group, filter, ordered } = key
    this.awaitMatchLease(tenant, message, (refusal) => {
      if (refusal !== null) return done(refusal)
      const entry = this.topics.match(tenant, message.topic)
      const left = entry.groups.find((it) => it.group === group && it.filter === filter && it.ordered === ordered)
      if (left === undefined) return done(null)
      this.#dispatcher.toGroup(tenant, message, { entry, group: left, expirySeconds, redirected }, done)
    })
  }

  #refuseReserved(
    origin: Origin,
    prefix: ReservedPrefix,
    tenant: TenantId,
    { topic, qos, publisher }: Message | Publication,
    done: Published,
  ): null {
    if (origin !== ORIGINS.client)
      return endWith(done, new BrokerError('INVALID_ARGUMENT', `Cannot publish to "${topic}": ${prefix.reason}`))
    // A failed publish would block the client's later ones, and make an MQTT 3.x client resend it.
    this.#parts.events.drop('not-authorized', tenant, publisher, topic, qos)
    return endWith(done, null)
  }

  /** Returns an error if a topic with a storing prefix is malformed, or wraps a reserved topic. */
  #checkWrapped(prefix: StoringPrefix, tenant: TenantId, topic: string): BrokerError | null {
    const malformed = prefix.check(topic)
    if (malformed !== null) return malformed
    const isReserved = this.topics.activePrefix(tenant, prefix.innerTopic(topic))?.kind === 'reserved'
    return isReserved ? prefix.invalid('the inner topic is reserved for the broker') : null
  }

  /**
   * Hands a message to the feature that stores it. Only a client's QoS 0 publish is acknowledged immediately. Any other
   * waits for the commit, whatever the tenant's `durability`, because only the commit shows whether the quota allowed it.
   */
  #store(
    name: OriginName,
    prefix: StoringPrefix,
    tenant: TenantId,
    message: Message,
    context: PublishContext,
    done: Published,
  ): null {
    const { prefixes, durability } = ORIGINS[name]
    if (prefixes === 'refuse') return endWith(done, prefix.invalid(`a ${name} cannot publish to ${prefix.name}`))
    const invalid = this.#checkWrapped(prefix, tenant, message.topic)
    if (invalid !== null) return endWith(done, invalid)
    const waits = durability === 'commit' || message.qos > 0
    const completion = new PublishCompletion(this.#dispatcher.backlog, waits ? 'quorum-sync' : 'none', done, context)
    completion.matched = 1
    const stored = prefix.store(tenant, message, completion)
    if (!waits && stored) {
      const key = `${tenant}\0${message.publisher}`
      this.#storing.set(key, stored)
      void stored.then(() => this.#storing.get(key) === stored && this.#storing.delete(key))
    }
    completion.close()
    return null
  }
}

function mayUse(name: OriginName, { owner, builtInRules }: ReservedPrefix): boolean {
  if (builtInRules) return false
  return owner === undefined ? ORIGINS[name].isBroker : owner.origin === name
}

function messageOf(input: Message | Publication): Message {
  return input instanceof Publication ? input.message() : input
}
