/**
 * Routes a message to all receivers whose subscriptions match its topic.
 *
 * Hot path: if all receivers are clean sessions, on any node, {@link Router.deliverTransient} delivers the message
 * without allocating memory. A message for a persistent session, the retained store or a shared subscription goes
 * through {@link Router.publish}. Benchmarks: `pairs`, `shared`.
 */

import { assert } from '../../base/assert.ts'
import { type Clock, type Random, systemRandom } from '../../base/clock.ts'
import { isConnectorInbox } from '../../base/connector-inbox.ts'
import { BrokerError } from '../../base/errors.ts'
import { shiftTimestamp } from '../../base/hlc.ts'
import type { InboxId, TenantId } from '../../base/ids.ts'
import type { Logger } from '../../base/logging.ts'
import type { Message } from '../../base/message.ts'
import { asOrdinary, isPresenceState, isPresenceTopic } from '../../base/presence.ts'
import { InvalidDelayedTopic, innerTopic } from '../../delayed/index.ts'
import type { Dist, MatchedGroup, MatchedInbox, MatchedPlugin, Route, TopicEntry } from '../../dist/index.ts'
import { type EventBus, eventFailureReason, type ReservedTopics } from '../../events/index.ts'
import { type Dedup, type Inbox, type InsertTarget, ownerNameOf } from '../../inbox/index.ts'
import type { SubBrokerDispatcher, TenantSettings } from '../../plugin/index.ts'
import type { Retain } from '../../retain/index.ts'
import type { StreamRecorder } from '../../stream/index.ts'
import { type SettingsSource, storageRates } from '../../tenant/index.ts'
import { checkTopicName, REASON } from '../codec/index.ts'
import type { TenantTraffic } from '../metrics/tenant-metrics.ts'
import type { UnackedSharedMessage } from '../session/shared-inflight.ts'
import { ConnectorDelivery } from './connector-delivery.ts'
import { addCopyTargets, countCopies } from './copies.ts'
import { Delayer, type DelayerParts } from './delayer.ts'
import { deliverLocal } from './deliver.ts'
import { Fanout, hasOverlap } from './fanout.ts'
import { fanoutExcess, queueExcess } from './fanout-limits.ts'
import type { LocalTable } from './local-table.ts'
import { Publication, type PublicationSource } from './publication.ts'
import { PublishCompletion, type Published, type Source } from './publish-completion.ts'
import type { DeliveryReceipts, OtherNodes } from './remote-route.ts'
import { Retainer } from './retainer.ts'
import { GroupDelivery } from './shared-delivery.ts'
import { StreamDelivery } from './stream-delivery.ts'
import { TenantBackpressure } from './tenant-backpressure.ts'
import { TopicCache, type TopicSlot } from './topic-cache.ts'

const late = new Publication()

/**
 * Each topic caches a list of the persistent sessions that receive it. This is the estimated memory of one entry in
 * that list, in bytes.
 */
const INSERT_BYTES = 80

export interface RouterParts extends Pick<DelayerParts, 'delayed'> {
  dist: Dist
  inbox: Inbox
  retain: Retain
  /** Absent if no stream can exist. */
  streams?: StreamRecorder
  table: LocalTable
  settings: SettingsSource
  /**
   * Per-tenant traffic counters. The router counts the message copies that it queues and the messages that it retains.
   */
  traffic: TenantTraffic
  /** The plugins that receive routed messages like subscribers (sub-brokers), by name. */
  brokers: ReadonlyMap<string, Pick<SubBrokerDispatcher, 'deliver'>>
  reservedTopics: ReservedTopics
  node: string
  /** Forwards messages to subscribers on other nodes. Absent on a single node. */
  others?: OtherNodes
  /**
   * Lets a publisher's acknowledgement wait until other nodes confirm that they have received the forwarded message. If
   * this is absent, acknowledgements do not wait for that.
   */
  receipts?: DeliveryReceipts
  /** Picks the member of a shared subscription that gets a message, when its members are on several nodes. */
  random?: Random
  /**
   * The clock that gives the time shared by the cluster's nodes. It is used to correct message timestamps when that
   * time jumps, and may be omitted if it never does.
   */
  clock?: Clock
  log: Logger
  events: Pick<EventBus, 'drop' | 'enabled' | 'report'>
}

/**
 * Identifies a QoS 2 publish from a persistent session, so that subscribers' stored queues can drop a duplicate. If
 * `repeated`, the publish may have been routed before. It then skips clean sessions and QoS 0 subscriptions, which
 * cannot detect duplicates.
 */
export type DedupKey = (Dedup & { repeated: boolean }) | null

/** Observes each message once, on the node where it is published. `source` is valid only during the call. */
export interface MessageTap {
  observe(tenant: TenantId, topic: string, source: PublicationSource): void
}

export class Router {
  /**
   * The observer of published messages, set only while an operator watches topics. Code that delivers a message without
   * {@link publish} must call this observer itself.
   */
  tap: MessageTap | null = null
  readonly delayer: Delayer
  readonly #parts: RouterParts
  readonly #topics: TopicCache
  readonly #stored = new Publication()
  readonly #groups: GroupDelivery
  readonly #retainer: Retainer
  readonly #connectors: ConnectorDelivery
  readonly #streams: StreamDelivery | null
  readonly #backlog = new TenantBackpressure()

  constructor(parts: RouterParts) {
    this.#parts = parts
    const { table, node, settings, others = null, random = systemRandom } = parts
    this.#topics = new TopicCache(parts.reservedTopics)
    const queuesServeAll = () => parts.inbox.acceptsTransientMembers
    this.#groups = new GroupDelivery({
      table,
      node,
      settings,
      others,
      random,
      receipts: parts.receipts,
      queuesServeAll,
    })
    this.#connectors = new ConnectorDelivery(parts, this.#backlog, (tenant, target, matched) =>
      this.#removeStale(tenant, target, { inboxes: matched, groups: [] }),
    )
    this.#streams = parts.streams === undefined ? null : new StreamDelivery(parts, parts.streams, this.#backlog)
    this.delayer = new Delayer(parts, this.#backlog)
    this.#retainer = new Retainer({ ...parts, quotas: table.quotas })
  }

  /**
   * Looks up the routes of a topic given as UTF-8 bytes. Returns an MQTT reason code instead if the topic is invalid.
   */
  find(tenant: TenantId, buffer: Buffer, start: number, end: number): TopicSlot | number {
    const known = this.#topics.find(tenant, buffer, start, end)
    if (known !== null) return known
    const failure = checkTopicName(buffer, start, end)
    if (failure !== 0) return failure
    const topic = buffer.toString('utf8', start, end)
    // The tenant's limits apply to the topic on which a message is delivered.
    const limited = this.delayer.handles(tenant, topic) ? innerTopic(topic) || topic : topic
    if (!this.allowsTopic(tenant, limited, end - start - (topic.length - limited.length)))
      return REASON.TOPIC_NAME_INVALID
    return this.#topics.keep(tenant, buffer, start, end, this.#parts.dist.match(tenant, topic))
  }

  /** Looks up the routes of a topic that has already been validated. */
  match(tenant: TenantId, topic: string): TopicEntry {
    return this.#parts.dist.match(tenant, topic)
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
      if (Math.abs(jumpMs) > 1 && !isPresenceState(message))
        message.timestamp = shiftTimestamp(message.timestamp, jumpMs)
      done(error)
    })
  }

  #clockOffsetMs(): number {
    const { clock } = this.#parts
    return clock === undefined ? 0 : clock.now() - clock.monotonic()
  }

  /** Checks a topic against the tenant's limits on length and levels. */
  allowsTopic(tenant: TenantId, topic: string, bytes: number): boolean {
    const settings = this.#parts.settings.of(tenant)
    if (bytes > settings.topicBytesMax) return false
    const levels = topic.split('/')
    if (levels.length > settings.topicLevelsMax) return false
    // If the whole topic is no longer than the maximum length of one level, the individual levels need no check.
    if (bytes <= settings.topicLevelBytesMax) return true
    return levels.every((level) => Buffer.byteLength(level) <= settings.topicLevelBytesMax)
  }

  /** True for topics that only the broker may publish to. Client messages and wills are refused there. */
  isReserved(tenant: TenantId, topic: string): boolean {
    return this.#parts.reservedTopics.has(tenant, topic)
  }

  /** True for a presence topic while the tenant has presence on. Otherwise such a topic is an ordinary one. */
  isReservedForPresence(tenant: TenantId, topic: string): boolean {
    return isPresenceTopic(topic) && this.#parts.settings.of(tenant).presence
  }

  fanout(entry: TopicEntry): Fanout {
    let fanout = entry.derived as Fanout | null
    if (fanout === null) {
      fanout = new Fanout(entry, this.#parts.table, this.#parts.node, this.#parts.others)
      entry.derived = fanout
      this.#parts.dist.addCacheCost(entry, fanout.bytes)
    }
    return fanout
  }

  /**
   * Delivers a QoS 0 message without RETAIN when all of its receivers are clean sessions. Nothing is stored, so there
   * is nothing to wait for.
   */
  deliverTransient(publication: Publication, fanout: Fanout): void {
    deliverLocal(publication, fanout)
    const { remotes } = fanout
    for (let i = 0; i < remotes.length; i++) remotes[i]!.send(publication)
  }

  /**
   * Routes a message to all receivers, and calls `done` once. By default, `done` is called when the writes to session
   * queues and the retained store are committed, or synchronously if there are no such writes.
   *
   * The tenant's `durability` setting can shorten the wait: until a quorum has the writes in memory, or no wait at all,
   * as for QoS 0.
   */
  publish(
    tenant: TenantId,
    publication: Publication,
    entry: TopicEntry,
    dedup: DedupKey,
    done: Published,
    source?: Source,
  ): void {
    const durability = publication.qos > 0 ? this.#parts.settings.of(tenant).durability : 'none'
    this.#send(tenant, publication, entry, dedup, new PublishCompletion(durability, done, source))
  }

  /**
   * Routes a message that had to wait, and was therefore copied out of the socket's read buffer. Otherwise the same as
   * {@link publish}.
   */
  publishKept(tenant: TenantId, message: Message, dedup: DedupKey, done: Published, source?: Source): void {
    // Presence may have been turned on while the message waited.
    if (this.isReservedForPresence(tenant, message.topic)) {
      this.#parts.events.drop('not-authorized', tenant, message.publisher, message.topic, message.qos)
      return done(null, 0)
    }
    this.#stored.fromMessage(message)
    this.publish(tenant, this.#stored, this.match(tenant, message.topic), dedup, done, source)
  }

  /**
   * Publishes a message that did not come from a PUBLISH packet, such as a will or an HTTP publish. Always waits until
   * the message's writes to storage are committed.
   * @param dedup the key by which duplicates are detected; set only for a will or a due delayed message, whose
   * caller has waited in {@link awaitRates}
   * @param origin if a connector is the publisher, the name prefix of its queues, so that it does not receive its own
   * message
   */
  publishMessage(
    tenant: TenantId,
    message: Message,
    dedup: DedupKey = null,
    origin: string | null = null,
  ): Promise<number> {
    if (dedup === null && this.delayer.handles(tenant, message.topic)) return this.#delay(tenant, message, origin)
    return this.#publishCommitted(tenant, message, dedup, origin)
  }

  /**
   * Calls `done` once the tenant's rates allow a will or a due delayed message, synchronously if they do now. Such a
   * message was accepted earlier, so it waits instead of being refused. The error is temporary.
   */
  awaitRates(tenant: TenantId, { topic, retain }: Message, done: (error: Error | null) => void): void {
    const use = this.#parts.table.quotas.of(tenant)
    const { inboxes, groups, streams } = this.match(tenant, topic)
    use.whenAvailable(storageRates(retain, inboxes.length + groups.length + streams.length > 0), (isAvailable) =>
      done(
        isAvailable
          ? null
          : new BrokerError('OVERLOADED', `Too many messages wait for the rates of tenant "${tenant}"`),
      ),
    )
  }

  /** Whether the tenant has a rate that {@link awaitRates} could wait for. */
  hasRates(tenant: TenantId): boolean {
    const { limitedRates } = this.#parts.table.quotas.of(tenant)
    return limitedRates.length > 0 && storageRates(true, true).some((name) => limitedRates.includes(name))
  }

  /** Retains a presence state within the tenant's quotas. Returns false if a newer state is retained. */
  retainPresence(tenant: TenantId, message: Message): Promise<boolean> {
    return this.#retainer.setPresence(tenant, message)
  }

  /** Routes a presence state that the caller has already retained. Its timestamp is its version, and is never changed. */
  publishPresence(tenant: TenantId, message: Message, dedup: Dedup): Promise<number> {
    return this.#publishCommitted(tenant, message, { ...dedup, repeated: false }, null, true)
  }

  #delay(tenant: TenantId, message: Message, origin: string | null): Promise<number> {
    return new Promise((resolve, reject) => {
      // A stored message does not remember its connector, so it could loop back to it.
      if (origin !== null) return reject(new InvalidDelayedTopic('a connector cannot publish to $delayed/'))
      const done: Published = (error, matched) => (error ? reject(error) : resolve(matched))
      this.delayer.store(tenant, message, { sender: null, dedup: null }, done)
    })
  }

  #publishCommitted(
    tenant: TenantId,
    message: Message,
    dedup: DedupKey,
    origin: string | null,
    isState = false,
  ): Promise<number> {
    return new Promise((resolve, reject) => {
      this.awaitMatchLease(tenant, message, (refusal) => {
        if (refusal !== null) return reject(refusal)
        if (!isState && this.isReservedForPresence(tenant, message.topic)) {
          const text = `Cannot publish to "${message.topic}": only the broker publishes there while presence is on`
          return reject(new BrokerError('INVALID_ARGUMENT', text))
        }
        this.#stored.fromMessage(message)
        const done: Published = (error, matched) => (error ? reject(error) : resolve(matched))
        const waiter = new PublishCompletion('quorum-sync', done)
        waiter.origin = origin
        waiter.refusable = dedup === null
        this.#send(tenant, this.#stored, this.match(tenant, message.topic), dedup, waiter, isState)
      })
    })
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
      const entry = this.match(tenant, message.topic)
      const left = entry.groups.find((it) => it.group === group && it.filter === filter && it.ordered === ordered)
      if (left === undefined) return done(null)
      this.#stored.fromMessage(message, expirySeconds)
      this.#stored.redirected = redirected
      const waiter = new PublishCompletion('quorum-sync', done)
      const outcome = this.#groups.deliver(tenant, this.#stored, left, false, () => waiter.expect())
      if (outcome === 'inbox')
        this.#insert(
          tenant,
          this.#stored,
          [groupTarget(left, this.#stored, this.#parts.settings.of(tenant))],
          null,
          entry,
          waiter,
        )
      waiter.close()
    })
  }

  #send(
    tenant: TenantId,
    publication: Publication,
    entry: TopicEntry,
    dedup: DedupKey,
    waiter: PublishCompletion,
    isState = false,
  ): void {
    if (!isState && isPresenceTopic(publication.topic)) publication.fromMessage(asOrdinary(publication.message()))
    const fanout = this.fanout(entry)
    const excess = fanout.transientOnly ? null : this.#excess(tenant, publication, entry)
    const { connectors } = fanout
    const { streams } = entry
    const recording = streams.length === 0 ? null : this.#streams
    const refusal =
      excess ??
      (connectors && this.#connectors.refusal(tenant, publication, connectors, waiter)) ??
      (recording === null ? null : recording.refusal(tenant, publication, streams, waiter))
    if (refusal !== null && waiter.waits) {
      // The message exceeds the tenant's fan-out limits or stream quota, or a connector's queue is full. Reject it now,
      // before any subscriber has received it. Otherwise they would get a duplicate when the publisher resends it.
      waiter.expect()(refusal)
      return waiter.close()
    }
    if (!(dedup?.repeated ?? false)) {
      this.tap?.observe(tenant, publication.topic, publication)
      deliverLocal(publication, fanout)
      this.#sendToNodes(publication, fanout, waiter)
      for (const route of entry.plugins) this.#toSubBroker(tenant, publication.message(), route, waiter)
    }
    waiter.matched += fanout.targets.length + fanout.remotes.length
    if (publication.retain && !isState) this.#retain(tenant, publication, waiter)
    if (!fanout.transientOnly && excess === null)
      this.#deliverToInboxesAndGroups(tenant, publication, entry, dedup, waiter)
    if (connectors !== null && excess === null) this.#connectors.deliver(tenant, publication, connectors, dedup, waiter)
    recording?.deliver(tenant, publication, streams, dedup, waiter)
    waiter.close()
  }

  /**
   * Returns an error if the message would go to more persistent sessions or shared subscriptions than the tenant's
   * fan-out limits allow, and reports the message as dropped. Otherwise returns null.
   */
  #excess(tenant: TenantId, publication: Publication, entry: TopicEntry): BrokerError | null {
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
  #sendToNodes(publication: Publication, fanout: Fanout, waiter: PublishCompletion): void {
    const { remotes } = fanout
    for (let i = 0; i < remotes.length; i++) {
      const route = remotes[i]!
      const sent = route.send(publication)
      if (sent === 'full') route.wait(publication.message(), waiter.expect())
      else if (sent === 'accepted' && waiter.waits) this.#parts.receipts?.wait(fanout.remoteNodes[i]!, waiter.expect())
    }
  }

  /** Delivers the message to persistent sessions and shared subscriptions. */
  #deliverToInboxesAndGroups(
    tenant: TenantId,
    publication: Publication,
    entry: TopicEntry,
    dedup: DedupKey,
    waiter: PublishCompletion,
  ): void {
    const repeated = dedup?.repeated ?? false
    const { inserts, overlaps } = this.fanout(entry)
    const copiesEach = overlaps && this.#copiesEach(tenant)
    let targets: readonly InsertTarget[]
    if (inserts === null || copiesEach) {
      const own = insertTargets(publication, entry, copiesEach)
      for (const group of entry.groups) {
        const outcome = this.#groups.deliver(tenant, publication, group, repeated, () => waiter.expect())
        if (outcome === 'taken') waiter.matched++
        else if (outcome === 'inbox') own.push(groupTarget(group, publication, this.#parts.settings.of(tenant)))
      }
      targets = own
    } else targets = inserts[publication.qos + (publication.retain ? 3 : 0)] ??= this.#cachedTargets(publication, entry)
    waiter.matched += targets.length
    // Skip QoS 0 subscriptions if this message may have been routed before, because duplicates are detected only for
    // queued QoS 1 and 2 messages. QoS 0 may be lost but must not be duplicated (MQTT 5.0 3.8.4).
    if (repeated) targets = targets.filter(({ qos }) => qos > 0)
    if (targets.length > 0) this.#insert(tenant, publication, targets, dedup, entry, waiter)
  }

  #copiesEach(tenant: TenantId): boolean {
    const { settings, inbox } = this.#parts
    return settings.of(tenant).overlappingSubscriptions === 'copy-each' && inbox.acceptsSubscriptionSettings === true
  }

  #cachedTargets(publication: Publication, entry: TopicEntry): InsertTarget[] {
    const targets = insertTargets(publication, entry, false)
    this.#parts.dist.addCacheCost(entry, targets.length * INSERT_BYTES)
    return targets.slice() // The copy has no spare capacity.
  }

  #toSubBroker(tenant: TenantId, message: Message, route: MatchedPlugin, waiter: PublishCompletion): void {
    const broker = this.#parts.brokers.get(route.broker)
    if (broker === undefined) {
      // Report the message as dropped, because its route leads to a plugin that is not installed on this node.
      return this.#parts.events.drop('unroutable', tenant, message.publisher, message.topic, message.qos)
    }
    waiter.matched++
    const { filter, receiver, incarnation } = route
    broker.deliver({ tenant, filter, receiver, incarnation, message }, waiter.waits ? waiter.expect() : null)
  }

  #insert(
    tenant: TenantId,
    publication: Publication,
    targets: readonly InsertTarget[],
    dedup: DedupKey,
    entry: TopicEntry,
    waiter: PublishCompletion,
  ): void {
    const settle = waiter.expect()
    const traffic = this.#parts.traffic.of(tenant)
    const copies = countCopies(targets)
    traffic.queued += copies
    const bytes = copies * publication.payloadBytes
    traffic.queuedBytes += bytes
    const use = this.#parts.table.quotas.of(tenant)
    use.charge(use.rates.persistentFanoutBytesPerSecond, bytes)
    const full = publication.qos > 0 ? queueExcess(use, bytes) : null
    if (full !== null) {
      this.#parts.events.drop('quota', tenant, publication.publisher, publication.topic, publication.qos)
      settle(full)
      return
    }
    const message = publication.message()
    const received = waiter.early ? () => void settle(null) : undefined
    const { inboxes, groups } = entry
    // Pause a publisher for slow storage only if its message is written to the Raft log. QoS 0 messages normally are
    // not, so a QoS 0 publisher can continue even while storage is unavailable.
    const isLogged = message.qos > 0 || this.#parts.settings.of(tenant).queueQos0
    const reserved = message.qos > 0 ? bytes : 0
    const mustPause = reserved > 0 && use.totals.persistentSessionBytes.reserve(reserved)
    const stored = isLogged ? waiter.storing(this.#backlog, tenant, copies, message.payload.length, mustPause) : null
    const { receipts } = this.#parts
    // A QoS 0 copy for a persistent session is forwarded to the client's node, and the publisher's acknowledgement
    // waits for that node's confirmation. An `early` acknowledgement, sent before the message is on disk, does not
    // wait, because those nodes may not be known yet.
    const confirms = receipts !== undefined && waiter.waits && !waiter.early
    const sentTo = confirms ? (node: string) => receipts.wait(node, waiter.expect()) : undefined
    this.#parts.inbox.insert(tenant, { message, targets, dedup, received, sentTo }, (error, results) => {
      if (reserved > 0) use.totals.persistentSessionBytes.reserve(-reserved)
      for (let i = 0; i < (results?.length ?? 0); i++) {
        const target = targets[i]!
        const result = results![i]
        if (result === 'absent') {
          this.#removeStale(tenant, target, { inboxes, groups })
          if (!dedup?.repeated) this.#toCleanMember(tenant, message, target, groups, waiter)
        } else if (
          result === 'dropped' &&
          (target.qos > 0 || !this.#toCleanMember(tenant, message, target, groups, waiter))
        ) {
          // The persistent session's queue was full, so it dropped either an older message or this one. Report the
          // drop.
          const reason = target.qos === 0 ? 'offline' : 'queue-full'
          this.#parts.events.drop(reason, tenant, ownerNameOf(target.inbox), message.topic, target.qos)
        }
      }
      const publisherWaits = settle(error)
      if (error !== null) this.#notQueued(tenant, message, targets.length, publisherWaits, error)
      stored?.()
    })
  }

  /**
   * Called when a message could not be added to a shared subscription's stored queue. Sends it directly to a member
   * that has a clean session instead. Returns false if the group has no such member.
   */
  #toCleanMember(
    tenant: TenantId,
    message: Message,
    { inbox }: InsertTarget,
    groups: readonly MatchedGroup[],
    waiter: PublishCompletion,
  ): boolean {
    const left = groups.find(({ members }) =>
      members.some((member) => member.kind === 'inbox' && member.inbox === inbox),
    )
    if (left === undefined) return false
    const members = left.members.filter(({ kind }) => kind === 'node')
    if (members.length === 0) return false
    late.fromMessage(message)
    return this.#groups.deliver(tenant, late, { ...left, members }, false, () => waiter.expect()) === 'taken'
  }

  /**
   * Reports a failed write to a persistent session's queue. If the publisher is waiting for the result, it gets the
   * error and can resend. If not, the message is counted as dropped.
   */
  #notQueued(tenant: TenantId, message: Message, count: number, publisherWaits: boolean, error: Error): void {
    const { events } = this.#parts
    const { topic, qos, publisher } = message
    const detail = { reason: eventFailureReason(error), topic, qos, count, message: error.message }
    events.report('deliver.failed', tenant, publisher, 0, detail)
    if (!publisherWaits) events.drop('unavailable', tenant, publisher, topic, qos, count)
  }

  /**
   * Removes the subscription routes of a session that no longer exists. A newer session with the same client id keeps
   * its routes, because the removal applies only to the old session's incarnation number.
   */
  #removeStale(tenant: TenantId, target: InsertTarget, entry: Pick<TopicEntry, 'inboxes' | 'groups'>): void {
    const { inbox, incarnation } = target
    const matched = entry.inboxes.find((candidate) => candidate.inbox === inbox)
    for (const { filter, ...options } of matched?.subscriptions ?? []) {
      this.#removeRoute({ tenant, filter, receiver: { kind: 'inbox', inbox, options }, incarnation })
    }
    for (const { group, filter, ordered, members } of entry.groups) {
      const member = members.find((candidate) => candidate.kind === 'inbox' && candidate.inbox === inbox)
      if (member === undefined) continue
      this.#removeRoute({ tenant, filter, receiver: { kind: 'group', group, ordered, member }, incarnation })
    }
  }

  #removeRoute(route: Route): void {
    const { tenant, filter } = route
    this.#parts.dist.changeWith({ op: 'remove', ...route }, (error) => {
      if (error)
        this.#parts.log.warn(
          { err: error, tenant, filter },
          'Cannot remove a stale subscription from the routing table',
        )
    })
  }

  #retain(tenant: TenantId, publication: Publication, waiter: PublishCompletion): void {
    const settle = waiter.expect()
    const received = waiter.early ? () => void settle(null) : undefined
    const stored = waiter.storing(this.#backlog, tenant, 1, publication.payloadBytes)
    void this.#retainer
      .set(tenant, publication.message(), received)
      .then(() => settle(null), settle)
      .then(stored)
  }
}

const NO_IDS: readonly number[] = []

function insertTargets(publication: Publication, entry: TopicEntry, copiesEach: boolean): InsertTarget[] {
  const targets: InsertTarget[] = []
  for (const inbox of entry.inboxes) {
    if (isConnectorInbox(inbox.inbox)) continue
    if (copiesEach && hasOverlap(inbox)) {
      addCopyTargets(targets, inbox, publication)
      continue
    }
    const target = toInsertTarget(inbox, publication)
    if (target !== null) targets.push(target)
  }
  return targets
}

function toInsertTarget(matched: MatchedInbox, publication: Publication): InsertTarget | null {
  let qos = matched.qos
  let ids = matched.subscriptionIds
  let retainAsPublished = matched.retainAsPublished
  if (matched.noLocal && matched.inbox === (publication.publisher as InboxId)) {
    const left = matched.subscriptions.filter((subscription) => !subscription.noLocal)
    if (left.length === 0) return null
    qos = Math.max(...left.map((subscription) => subscription.qos)) as typeof qos
    ids = left.map((subscription) => subscription.subscriptionId).filter((id) => id !== 0)
    retainAsPublished = left.some((subscription) => subscription.retainAsPublished)
  }
  return {
    inbox: matched.inbox,
    incarnation: matched.incarnation,
    qos: publication.qos < qos ? publication.qos : qos,
    retain: publication.retain && retainAsPublished,
    subscriptionIds: ids,
  }
}

function groupTarget(group: MatchedGroup, publication: Publication, settings: TenantSettings): InsertTarget {
  const member = group.members.find((candidate) => candidate.kind === 'inbox')
  assert(member?.kind === 'inbox', 'A group message is queued only if the group has an inbox')
  const { inbox, incarnation } = member
  const { qos, retain } = publication
  const target: InsertTarget = { inbox, incarnation, qos, retain, subscriptionIds: NO_IDS }
  if (settings.orderedGroups.includes(group.group)) target.isListedOrdered = true
  return target
}
