/**
 * The publish stage. A message of any origin passes the same steps, in the order of this file:
 *
 *     authorize -> admit under the rates -> prefixes -> rules -> match -> quotas -> receivers -> acknowledge
 *
 * `origins.ts` lists the differences between origins, and `rows.ts` defines what services add. An origin calls the first
 * two steps itself, because it may have to wait for them in its own order. {@link Router.pass} runs all the others.
 *
 * Hot path: a PUBLISH to a plain topic whose receivers are all clean sessions has nothing to do in most steps. It takes
 * {@link Router.shortcut}, which allocates nothing. Benchmarks: `pairs`, `shared`.
 */
import type { ClientAuth } from '../../auth/index.ts'
import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import { shiftTimestamp } from '../../base/hlc.ts'
import type { TenantId } from '../../base/ids.ts'
import type { Message } from '../../base/message.ts'
import { countStored, type MatchedPlugin, type TopicEntry } from '../../dist/index.ts'
import { eventFailureReason } from '../../events/index.ts'
import type { PublishDecision, SubBrokerDispatcher } from '../../plugin/index.ts'
import type { Retain, RetainResult } from '../../retain/index.ts'
import { publishRates, storageRates } from '../../tenant/index.ts'
import { REASON } from '../codec/index.ts'
import type { UnackedSharedMessage } from '../session/shared-inflight.ts'
import { deliverLocal } from './deliver.ts'
import type { Fanout } from './fanout.ts'
import { fanoutExcess } from './fanout-limits.ts'
import { ORIGINS, type Origin, type OriginName } from './origins.ts'
import { outputKey, separateTimestamps } from './outputs.ts'
import { Publication, type PublicationSource, packetBytes } from './publication.ts'
import type { PublishAuthorizer } from './publish-authorizer.ts'
import { PublishCompletion, type PublishContext, type Published } from './publish-completion.ts'
import { Retainer } from './retainer.ts'
import type { Output, Problem, Receiver, ReservedPrefix, Ruling, Sent, StoringPrefix, TopicPrefix } from './rows.ts'
import { RuleRunner, type RuleRunnerParts } from './rule-runner.ts'
import type { RuleTime } from './rule-time.ts'
import { SessionReceiver, type SessionReceiverParts } from './session-receiver.ts'
import { TenantBackpressure } from './tenant-backpressure.ts'
import type { TopicSlot } from './topic-cache.ts'
import { Topics } from './topics.ts'

export interface RouterParts extends SessionReceiverParts, Pick<RuleRunnerParts, 'defer' | 'packetBytesMax'> {
  retain: Retain
  /** The services' kinds of receivers, besides sessions. */
  receivers: readonly Receiver[]
  /** The plugins that receive routed messages like subscribers (sub-brokers), by name. */
  brokers: ReadonlyMap<string, Pick<SubBrokerDispatcher, 'deliver'>>
  /** Authorizes the senders of wills and delayed messages. Without it, they are all allowed. */
  auth?: Pick<ClientAuth, 'mayPublishWill'> | undefined
  /** The time that the cluster's nodes share. Message timestamps are corrected when it jumps. */
  clock: Clock
}

/** The client that sent a will or a delayed message. It may be offline by now. */
interface StoredSender {
  user: string
  clientId: string
  listener: string | undefined
}

/** A permission's decision, `reserved` for a topic that the origin may not use, or the error for a malformed topic. */
export type Authorization = PublishDecision | Promise<PublishDecision> | 'reserved' | BrokerError

/** Observes each message once, on the node where it is published. `source` is valid only during the call. */
export interface MessageTap {
  observe(tenant: TenantId, topic: string, source: PublicationSource): void
}

export class Router {
  /** The observer of published messages, set only while an operator watches topics. */
  tap: MessageTap | null = null
  readonly topics: Topics
  readonly retainer: Retainer
  readonly ruleTime: RuleTime
  /** Checks a message that a rule made against the tenant's settings. */
  readonly checkRuled: RuleRunner['check']
  readonly #parts: RouterParts
  readonly #rules: RuleRunner
  readonly #sessions: SessionReceiver
  readonly #receivers: readonly Receiver[]
  readonly #backlog = new TenantBackpressure()
  /** The reused publication. It is null while in use, because a delivery can publish an event before it returns. */
  #spare: Publication | null = null

  constructor(parts: RouterParts) {
    this.#parts = parts
    this.topics = new Topics(parts)
    this.#rules = new RuleRunner(parts, this.topics)
    this.ruleTime = this.#rules.time
    this.checkRuled = this.#rules.check
    this.retainer = new Retainer({ ...parts, quotas: parts.table.quotas })
    this.#sessions = new SessionReceiver(parts, this.topics)
    this.#receivers = [this.#sessions, ...parts.receivers]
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
  reportDenied(tenant: TenantId, clientId: string, { topic, qos }: Pick<Sent, 'topic' | 'qos'>): void {
    this.#parts.events.report('publish.denied', tenant, clientId, REASON.NOT_AUTHORIZED, { topic, qos })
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
      if (!this.hasRates(tenant)) return this.#awaitRates(tenant, [message], done)
      return this.ruleTime.whenAvailable(tenant, () =>
        this.#awaitRates(tenant, this.#rules.preview(tenant, message, user), done),
      )
    }
    if (rates === 'refuse') {
      const spent = use.spent(publishRates(message.retain))
      if (spent !== null)
        return done(
          new BrokerError('QUOTA_EXCEEDED', `tenant "${tenant}" has exceeded its quota ${spent}; retry later`),
        )
      const bytes = packetBytes(message)
      use.receive(1, bytes)
      this.#parts.traffic.of(tenant).receive(message.qos, 1, bytes)
    }
    done(null)
  }

  #awaitRates(tenant: TenantId, messages: readonly Message[], done: (error: Error | null) => void): void {
    const isRetained = messages.some(({ retain }) => retain)
    const rates = storageRates(isRetained, this.#copies(tenant, messages) > 0)
    const tooMany = () => new BrokerError('OVERLOADED', `Too many messages wait for the rates of tenant "${tenant}"`)
    this.#parts.table.quotas.of(tenant).whenAvailable(rates, (isAvailable) => done(isAvailable ? null : tooMany()))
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
   * Calls `done` once the message may be routed, or with an error. A QoS 1 or 2 message waits until this node's copy of
   * the subscriptions is guaranteed to be current. Any message waits while its tenant has no rule time left. If there is
   * no need to wait, `done` is called synchronously.
   */
  awaitMatchLease(tenant: TenantId, message: Message, done: (error: Error | null) => void): void {
    this.#awaitLease(tenant, message, (error) => this.ruleTime.whenAvailable(tenant, () => done(error)))
  }

  #awaitLease(tenant: TenantId, message: Message, done: (error: Error | null) => void): void {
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

  #clockOffsetMs(): number {
    const { clock } = this.#parts
    return clock.now() - clock.monotonic()
  }

  /** Waits for the match lease if the message needs it, and then calls {@link pass}. Resolves to the number of receivers. */
  publish(name: OriginName, tenant: TenantId, message: Message, context: PublishContext = {}): Promise<number> {
    return new Promise((resolve, reject) => {
      const done: Published = (error, matched) => (error ? reject(error) : resolve(matched))
      const pass = (error: Error | null) => (error ? reject(error) : this.pass(name, tenant, message, context, done))
      const kind = this.topics.activePrefix(tenant, message.topic)?.kind
      if (kind === 'storing' && ORIGINS[name].prefixes !== 'ignore') return pass(null)
      // A node that is starting gets a moment to receive the rules. A client has had it before its CONNACK.
      const arrival = kind === 'reserved' ? null : this.#parts.metadata?.arrival()
      if (arrival) void arrival.then(() => this.awaitMatchLease(tenant, message, pass))
      // `admit` has waited for rule time already, and the rates must be charged before it releases the next message.
      else if (ORIGINS[name].rates === 'wait' && this.hasRates(tenant)) this.#awaitLease(tenant, message, pass)
      else this.awaitMatchLease(tenant, message, pass)
    })
  }

  /**
   * Passes an authorized and admitted message through the remaining steps. `done` is the acknowledgement: it is called
   * once, with the first failure or when the writes have the origin's durability.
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
  ): void {
    const origin: Origin = ORIGINS[name]

    // Prefixes. A reserved one is checked again, because the tenant may have turned it on while the message waited.
    const prefix = slot === undefined ? this.topics.prefixOf(tenant, input.topic) : slot.prefix
    const active = prefix?.isOn(tenant) ? prefix : null
    if (active?.kind === 'reserved' && !mayUse(name, active))
      return this.#refuseReserved(origin, active, tenant, input, done)
    if (active?.kind === 'storing' && origin.prefixes !== 'ignore')
      return this.#store(name, active, tenant, messageOf(input), context, done)

    // Rules. The broker's own messages on reserved topics meet none, because an output could cause an event without end.
    const mayHaveRules = active?.kind !== 'reserved' && (slot === undefined || !this.topics.isPlain(slot))
    if (mayHaveRules && this.#rules.applies(tenant, input.topic))
      return this.#passRules(origin, tenant, messageOf(input), context, done)

    const owner = ownerOf(prefix)
    const isOwn = owner?.origin === name
    const message = owner === undefined || isOwn ? input : asOrdinary(prefix, messageOf(input))
    const completion = this.#begin(origin, tenant, message, context, done)
    this.#route(tenant, message, slot?.entry ?? this.topics.match(tenant, message.topic), completion, !isOwn)
    completion.close()
  }

  #begin(
    origin: Origin,
    tenant: TenantId,
    { qos }: Message | Publication,
    context: PublishContext,
    done: Published,
  ): PublishCompletion {
    const chosen = qos > 0 ? this.#parts.settings.of(tenant).durability : 'none'
    const durability = origin.durability === 'commit' ? 'quorum-sync' : chosen
    return new PublishCompletion(this.#backlog, durability, done, context, origin.isRefusable)
  }

  /** Routes what the rules make of a message. All results share one acknowledgement, and meet no further rule. */
  #passRules(origin: Origin, tenant: TenantId, input: Message, context: PublishContext, done: Published): void {
    const ruling = this.#rules.run(tenant, input, context)
    if (ruling instanceof Error) return done(ruling, 0)
    const { message, outputs, undo } = ruling
    const completion = this.#begin(origin, tenant, input, context, undo === null ? done : undoing(undo, done))
    if (outputs.length > 0) this.#routeAll(origin, tenant, ruling, completion)
    else if (message !== null) {
      const entry = this.topics.match(tenant, message.topic)
      this.#route(tenant, this.#asOrdinary(tenant, message), entry, completion, true)
    }
    completion.close()
  }

  /** Routes a message and then its outputs. If one of them is refused, none is delivered. */
  #routeAll(origin: Origin, tenant: TenantId, ruling: Ruling, completion: PublishCompletion): void {
    const { dedup } = completion
    const messages = this.#messagesOf(tenant, ruling)
    const first = messages.length - ruling.outputs.length
    const excesses: boolean[] = []
    for (let i = 0; i < messages.length; i++) {
      if (i >= first && ruling.outputs[i - first]!.isBuiltIn) continue
      const publication = this.#load(messages[i]!)
      const entry = this.topics.match(tenant, publication.topic)
      const excess = this.#fanoutExcess(tenant, publication, entry)
      const refusal = excess ?? this.#refusal(tenant, publication, entry, completion)
      this.#spare = publication
      if (refusal !== null && completion.waits) return void completion.expect()(refusal)
      excesses[i] = excess !== null
    }
    for (let i = 0; i < messages.length; i++) {
      const output = i < first ? null : ruling.outputs[i - first]!
      completion.dedup = output === null ? dedup : outputKey(dedup, output)
      if (output?.isBuiltIn) this.#routeBuiltIn(origin, tenant, messages[i]!, output, completion)
      else {
        const publication = this.#load(messages[i]!)
        this.#deliver(tenant, publication, this.topics.match(tenant, publication.topic), completion, true, excesses[i]!)
        this.#spare = publication
      }
    }
  }

  /** Routes the output of a built-in rule. The acknowledgement waits for it, but does not depend on its outcome. */
  #routeBuiltIn(origin: Origin, tenant: TenantId, message: Message, output: Output, outer: PublishCompletion): void {
    const report = (field: Problem['field'], settle: (error: null) => void) => (error: Error | null) => {
      if (error !== null) reportFailure(output, field, error)
      settle(null)
    }
    if (message.retain) {
      const retained = report('retain', outer.expect())
      const stored = outer.storing(tenant, 1, message.payload.length)
      void this.retainer
        .setReliably(tenant, { ...message, payload: Buffer.from(message.payload) })
        .then(() => retained(null), retained)
        .then(stored)
    }
    const context = { ...outer.context, dedup: outer.dedup }
    const routed = report('topic', outer.expect())
    const completion = this.#begin({ ...origin, isRefusable: false }, tenant, message, context, routed)
    this.#route(tenant, message, this.topics.match(tenant, message.topic), completion, false)
    outer.matched += completion.matched
    completion.close()
  }

  /** Returns the message, unless it is dropped, and then the outputs. */
  #messagesOf(tenant: TenantId, { message, outputs }: Ruling): Message[] {
    const messages = message === null ? [] : [message]
    for (const output of outputs) messages.push(output.message)
    separateTimestamps(messages)
    for (let i = 0; i < messages.length; i++) messages[i] = this.#asOrdinary(tenant, messages[i]!)
    return messages
  }

  #asOrdinary(tenant: TenantId, message: Message): Message {
    return asOrdinary(this.topics.prefixOf(tenant, message.topic), message)
  }

  /** Checks one matched message against the quotas, and hands it to its receivers. */
  #route(
    tenant: TenantId,
    message: Message | Publication,
    entry: TopicEntry,
    completion: PublishCompletion,
    mayRetain: boolean,
  ): void {
    const publication = message instanceof Publication ? message : this.#load(message)
    // A refusal must precede every delivery, or subscribers would get a duplicate when the publisher resends.
    const excess = this.#fanoutExcess(tenant, publication, entry)
    const refusal = excess ?? this.#refusal(tenant, publication, entry, completion)
    if (refusal !== null && completion.waits) completion.expect()(refusal)
    else this.#deliver(tenant, publication, entry, completion, mayRetain, excess !== null)
    if (publication !== message) this.#spare = publication
  }

  /** Returns the error of the first receiver that refuses the message, or null. */
  #refusal(
    tenant: TenantId,
    publication: Publication,
    entry: TopicEntry,
    completion: PublishCompletion,
  ): BrokerError | null {
    const receivers = this.topics.fanout(entry).transientOnly ? NO_RECEIVERS : this.#receivers
    let refusal: BrokerError | null = null
    for (let i = 0; i < receivers.length; i++) refusal ??= receivers[i]!.refusal(tenant, publication, entry, completion)
    return refusal
  }

  /** @param skipsQueues true if the message exceeds a fan-out limit, and its publisher cannot be refused */
  #deliver(
    tenant: TenantId,
    publication: Publication,
    entry: TopicEntry,
    completion: PublishCompletion,
    mayRetain: boolean,
    skipsQueues: boolean,
  ): void {
    const fanout = this.topics.fanout(entry)
    if (!completion.dedup?.repeated) {
      this.tap?.observe(tenant, publication.topic, publication)
      deliverLocal(publication, fanout)
      this.#sendToNodes(publication, fanout, completion)
      for (const route of entry.plugins) this.#toSubBroker(tenant, publication.message(), route, completion)
    }
    completion.matched += fanout.targets.length + fanout.remotes.length
    if (publication.retain && mayRetain) this.#retain(tenant, publication, completion)
    const receivers = fanout.transientOnly ? NO_RECEIVERS : this.#receivers
    for (let i = 0; i < receivers.length; i++) {
      if (!skipsQueues || !receivers[i]!.isQueue) receivers[i]!.deliver(tenant, publication, entry, completion)
    }
  }

  /** Replaces {@link pass} for a message without RETAIN on a plain topic, if no delivery has to be waited for. */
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
      await new Promise<void>((resolve) => this.ruleTime.whenAvailable(tenant, resolve))
    }
    if (!this.#rules.applies(tenant, message.topic)) return this.retainer.set(tenant, this.#asOrdinary(tenant, message))
    const ruling = this.#rules.run(tenant, message, {})
    if (ruling instanceof Error) throw ruling
    const messages = this.#messagesOf(tenant, ruling)
    const writes = messages.map((each, i) => {
      if (!each.retain) return null
      const output = ruling.outputs[i - messages.length + ruling.outputs.length]
      const write = this.retainer.set(tenant, each)
      return output?.isBuiltIn ? write.catch((error: Error) => reportFailure(output, 'retain', error)) : write
    })
    const [first] = await Promise.all(writes)
    return ruling.message?.retain ? (first as RetainResult) : 'unchanged'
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
      const publication = this.#load(message, expirySeconds)
      publication.redirected = redirected
      const completion = new PublishCompletion(this.#backlog, 'quorum-sync', done)
      this.#sessions.deliverToGroup(tenant, publication, entry, left, completion)
      this.#spare = publication
      completion.close()
    })
  }

  #load(message: Message, expirySeconds?: number): Publication {
    const publication = this.#spare ?? new Publication()
    this.#spare = null
    publication.fromMessage(message, expirySeconds)
    return publication
  }

  #refuseReserved(
    origin: Origin,
    prefix: ReservedPrefix,
    tenant: TenantId,
    { topic, qos, publisher }: Message | Publication,
    done: Published,
  ): void {
    if (origin.authorizer !== 'connection')
      return done(new BrokerError('INVALID_ARGUMENT', `Cannot publish to "${topic}": ${prefix.reason}`), 0)
    // A failed publish would block the client's later ones, and make an MQTT 3.x client resend it.
    this.#parts.events.drop('not-authorized', tenant, publisher, topic, qos)
    done(null, 0)
  }

  /** Returns an error if a topic with a storing prefix is malformed, or wraps a reserved topic. */
  #checkWrapped(prefix: StoringPrefix, tenant: TenantId, topic: string): BrokerError | null {
    const malformed = prefix.check(topic)
    if (malformed !== null) return malformed
    const isReserved = this.topics.activePrefix(tenant, prefix.innerTopic(topic))?.kind === 'reserved'
    return isReserved ? prefix.invalid('the inner topic is reserved for the broker') : null
  }

  /**
   * Hands a message to the service that stores it. Only a client's QoS 0 publish is acknowledged immediately. Any other
   * waits for the commit, whatever the tenant's `durability`, because only the commit shows whether the quota allowed it.
   */
  #store(
    name: OriginName,
    prefix: StoringPrefix,
    tenant: TenantId,
    message: Message,
    context: PublishContext,
    done: Published,
  ): void {
    const { prefixes, durability } = ORIGINS[name]
    if (prefixes === 'refuse') return done(prefix.invalid(`a ${name} cannot publish to ${prefix.name}`), 0)
    const invalid = this.#checkWrapped(prefix, tenant, message.topic)
    if (invalid !== null) return done(invalid, 0)
    const waits = durability === 'commit' || message.qos > 0
    const completion = new PublishCompletion(this.#backlog, waits ? 'quorum-sync' : 'none', done, context)
    completion.matched = 1
    prefix.store(tenant, message, completion)
    completion.close()
  }

  /**
   * Returns an error if the message would go to more persistent sessions or shared subscriptions than the tenant's
   * fan-out limits allow, and reports the message as dropped. Otherwise returns null.
   */
  #fanoutExcess(tenant: TenantId, publication: Publication, entry: TopicEntry): BrokerError | null {
    if (this.topics.fanout(entry).transientOnly) return null
    const excess = fanoutExcess(this.#parts.settings.of(tenant), entry, publication.payloadBytes)
    if (excess !== null) {
      this.#parts.events.drop('quota', tenant, publication.publisher, publication.topic, publication.qos)
    }
    return excess
  }

  /**
   * Forwards a message to the other nodes that have subscribers. The publisher's acknowledgement waits until each node
   * confirms receipt. For a node that has recently been too slow, it waits only until the message is buffered for
   * sending.
   */
  #sendToNodes(publication: Publication, fanout: Fanout, completion: PublishCompletion): void {
    const { remotes } = fanout
    for (let i = 0; i < remotes.length; i++) {
      const route = remotes[i]!
      const sent = route.send(publication)
      if (sent === 'full') route.wait(publication.message(), completion.expect())
      else if (sent === 'accepted' && completion.waits)
        this.#parts.receipts.wait(fanout.remoteNodes[i]!, completion.expect())
    }
  }

  #toSubBroker(tenant: TenantId, message: Message, route: MatchedPlugin, completion: PublishCompletion): void {
    const broker = this.#parts.brokers.get(route.broker)
    if (broker === undefined) {
      // Report the message as dropped, because its route leads to a plugin that is not installed on this node.
      return this.#parts.events.drop('unroutable', tenant, message.publisher, message.topic, message.qos)
    }
    completion.matched++
    const { filter, receiver, incarnation } = route
    broker.deliver({ tenant, filter, receiver, incarnation, message }, completion.waits ? completion.expect() : null)
  }

  #retain(tenant: TenantId, publication: Publication, completion: PublishCompletion): void {
    const settle = completion.expect()
    const received = completion.early ? () => void settle(null) : undefined
    const stored = completion.storing(tenant, 1, publication.payloadBytes)
    void this.retainer
      .set(tenant, publication.message(), received)
      .then(() => settle(null), settle)
      .then(stored)
  }
}

const NO_RECEIVERS: readonly Receiver[] = []

function reportFailure(output: Output, field: Problem['field'], error: Error): void {
  output.failed({ field, why: `the output failed: ${eventFailureReason(error)}` })
}

function mayUse(name: OriginName, { owner, builtInRules }: ReservedPrefix): boolean {
  if (builtInRules) return false
  return owner === undefined ? ORIGINS[name].isBroker : owner.origin === name
}

function ownerOf(prefix: TopicPrefix | null): ReservedPrefix['owner'] {
  return prefix?.kind === 'reserved' ? prefix.owner : undefined
}

/**
 * While a reserved prefix is off, anyone may publish there. This changes the timestamp of such a message if it would
 * otherwise be mistaken for one that the prefix's owner wrote.
 */
function asOrdinary(prefix: TopicPrefix | null, message: Message): Message {
  return ownerOf(prefix)?.wrote(message) ? { ...message, timestamp: message.timestamp + 1 } : message
}

function undoing(undo: () => void, done: Published): Published {
  return (error, matched) => {
    if (error !== null) undo()
    done(error, matched)
  }
}

function messageOf(input: Message | Publication): Message {
  return input instanceof Publication ? input.message() : input
}
