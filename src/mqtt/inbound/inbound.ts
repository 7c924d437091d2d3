/**
 * Takes one client's PUBLISH packets to the publish stage (`routing/router.ts`): directly, by a shortcut, or through
 * the client's queue. Each part is created on first use, so a connection that never publishes has none of them.
 *
 * Hot path: a QoS 0 or 1 PUBLISH to clean sessions on this node allocates nothing here (bench: `pairs`, `fan-out`).
 */

import { BrokerError } from '../../base/errors.ts'
import { within } from '../../base/time/clock.ts'
import type { Message, QoS } from '../../domain/message.ts'
import type { Permissions, PublishDecision } from '../../plugin/index.ts'
import { type FrameReader, parsePublish, REASON } from '../codec/index.ts'
import type { PublishHandler } from '../connection/connection.ts'
import { ANY_TOPIC } from '../connection/subscribe-barrier.ts'
import type { Dependencies } from '../dependencies.ts'
import type { TopicSlot } from '../routing/lookup/topic-cache.ts'
import { PublishAuthorizer } from '../routing/publish-authorizer.ts'
import { type PublishContext, type Published, senderOf } from '../routing/publish-completion.ts'
import type { Authorization } from '../routing/router.ts'
import type { Wait } from '../routing/waiting/wait.ts'
import { RETRY_DELAY_MS } from '../session/refusals.ts'
import { BlockedPublishes } from './blocked-publishes.ts'
import { ClientPublish, type PublishHome } from './client-publish.ts'
import { ClientQueue, type QueueLink } from './client-queue.ts'
import { type HeldPublish, PacketLoader, view } from './packet-loader.ts'
import { type AckDependencies, PublishAcks, type Publisher, reportOnly } from './publish-acks.ts'
import { Qos0Run } from './qos0-run.ts'
import { NumberedPublish, Qos2Inbound } from './qos2-inbound.ts'
import { checkSettings, TopicResolver, Violation } from './topic-resolver.ts'

const PUBREL_BYTES = 4

export type InboundDependencies = AckDependencies &
  Dependencies<'auth' | 'dist' | 'exclusions' | 'hlc' | 'userProperties'>

interface PublisherLink extends QueueLink {
  /** False once the connection has closed, and has dropped or handled the rest of its input. */
  readonly takesPublishes: boolean
  dropInput(): void
}

const needsSession = (entry: unknown): boolean => entry instanceof ClientPublish && entry.numbered !== null

export class Inbound implements PublishHandler, PublishHome {
  readonly client: Publisher
  readonly link: PublisherLink
  readonly deps: InboundDependencies
  /** Null unless something waits, or a subscription change is pending. */
  queue: ClientQueue | null = null
  #loaderOrNull: PacketLoader | null = null
  #acksOrNull: PublishAcks | null = null
  #resolver: TopicResolver | null = null
  #run: Qos0Run | null = null
  /** Null if the client has every permission. */
  #authorizer: PublishAuthorizer | null = null
  /** The version of the access control list for which the {@link PublishAuthorizer} was created. */
  #generation = 0
  #hasForwarded = false
  /** The match lease is checked once for consecutive publishes. That is safe because all had arrived before the check. */
  #hasLease = false
  /** True once the client's next connection may have the session. */
  #isHandedOver = false

  /** Creates the publish handler of a client whose session is already open. */
  constructor(client: Publisher, link: PublisherLink, deps: InboundDependencies) {
    this.client = client
    this.link = link
    this.deps = deps
    this.permissionsChanged(client.session.identity!.permissions)
  }

  get #loader(): PacketLoader {
    this.#loaderOrNull ??= new PacketLoader(this.client, this.deps)
    return this.#loaderOrNull
  }

  get acks(): PublishAcks {
    this.#acksOrNull ??= new PublishAcks(this.client, this.link, this.deps)
    return this.#acksOrNull
  }

  ensureQueue(): ClientQueue {
    this.queue ??= new ClientQueue(this.link, this.#dropQueue.bind(this))
    return this.queue
  }

  #dropQueue(): void {
    const { queue } = this
    if (queue === null || !queue.isEmpty || queue.holds(0)) return
    const { timeout } = queue.entries
    if (timeout === null || timeout.untilMs <= this.deps.clock.monotonic()) this.queue = null
  }

  blockedOf(queue: ClientQueue): BlockedPublishes {
    queue.blocked ??= new BlockedPublishes(this.client, this.link, this.acks, () => queue.advanced())
    this.acks.waiting = queue.blocked as BlockedPublishes
    return queue.blocked as BlockedPublishes
  }

  /** PUBLISH packets received on this connection. */
  get receivedMessages(): number {
    return this.#loaderOrNull?.receivedMessages ?? 0
  }

  /** True once the client has published a message that may be forwarded to other nodes. */
  get hasForwarded(): boolean {
    return this.#hasForwarded
  }

  get stateBytes(): number {
    return (this.#resolver?.bytes ?? 0) + (this.#acksOrNull?.stateBytes ?? 0)
  }

  /** Called periodically, because the client's share of the memory may have grown. */
  checkLimits(): void {
    this.#acksOrNull?.resumeIfBelowLimits()
  }

  get hasPendingPublishes(): boolean {
    return this.#acksOrNull?.hasPendingPublishes === true || this.queue?.isEmpty === false
  }

  /** Like {@link PublishAcks.settled}, but also waits for the outputs that rules hold back. */
  settled(timeoutMs: number): Promise<unknown> | null {
    const { router, clock } = this.deps
    const acknowledged = this.#acksOrNull?.settled(timeoutMs) ?? null
    const { tenant, clientId } = this.client
    const flushed = router.outputsFlushed(tenant, clientId)
    return flushed === null ? acknowledged : Promise.all([acknowledged, within(clock, timeoutMs, flushed)])
  }

  /** See {@link PublishAcks.inheritRefusals}. */
  inheritRefusals(packetIds: readonly number[]): void {
    if (packetIds.length > 0) this.acks.inheritRefusals(packetIds)
  }

  /** See {@link Qos2Inbound.storeRouted}. */
  storeRouted(): Promise<void> | null {
    return this.#acksOrNull?.qos2?.storeRouted() ?? null
  }

  /** Like {@link PublishAcks.settled}, but null unless a queued publish needs the session. */
  qos2Settled(timeoutMs: number): Promise<void> | null {
    return this.queue?.entries.has(needsSession) ? this.acks.settled(timeoutMs) : null
  }

  /**
   * Fails the queued publishes that need the session: those at QoS 2. The client retransmits them when it resumes it.
   * Those that wait only for their numbers are still routed, because their commit precedes the session's release.
   */
  handOver(): void {
    this.#isHandedOver = true
    void this.#acksOrNull?.qos2?.lastRequest.then(() => this.queue?.entries.discard(closedError(), needsSession))
  }

  /** Fails all queued publishes. */
  discard(): void {
    this.queue?.entries.discard(closedError())
  }

  permissionsChanged(permissions: Permissions): void {
    this.#generation = this.deps.auth.generation
    this.#authorizer = permissions.all ? null : new PublishAuthorizer(permissions)
  }

  /**
   * A PUBREL that was sent without waiting for its PUBREC keeps its place behind its publish. Returns false if the queue has
   * no space for it.
   */
  onPubrel(packetId: number): boolean {
    const { queue, acks } = this
    if (queue === null || queue.entries.length === 0 || acks.awaitsPubrel(packetId)) acks.onPubrel(packetId)
    else if (queue.holdsBack(PUBREL_BYTES)) return false
    else queue.pushRequest(PUBREL_BYTES, () => acks.onPubrel(packetId))
    return true
  }

  /** Called at the end of a socket read and before any packet other than PUBLISH is handled. */
  endRun(): void {
    this.#run?.deliver()
    this.#loaderOrNull?.forgetTime()
    this.#hasLease = false
  }

  onPublish(reader: FrameReader): void {
    const client = this.client
    const { router, auth } = this.deps
    const failure = parsePublish(
      view,
      reader.buffer,
      reader.first,
      reader.start,
      reader.body,
      reader.end,
      client.version,
    )
    if (failure !== 0) return client.fail(failure, 'Malformed PUBLISH packet')
    this.#resolver ??= new TopicResolver(client, router.topics)
    const qos = view.qos as QoS
    const isQueued = this.queue?.holds(qos) === true
    const slot = this.#resolver.resolve(isQueued)
    if (slot instanceof Violation) return this.#refuse(slot)
    // A topic that is not cached yet has to be matched against the subscriptions, which is slow if thousands of filters
    // match. So after such a topic, let other clients run if this event loop turn has used up its time budget.
    // A queued publish is matched in its own turn, unless its alias needs that now.
    if (slot.entry.derived === null && (!isQueued || view.topicAlias !== 0)) this.link.yieldIfExhausted()
    const violation = checkSettings(client, slot)
    if (violation !== null) return this.#refuse(violation)
    const { topic } = slot.entry
    const { retain } = view
    if (qos > 0) {
      if (this.acks.isOverLimit(reader)) return
      this.acks.read(topic)
    } else if (this.queue?.holdsBack(view.end - view.frameStart)) return reader.unread()
    if (this.#generation !== auth.generation) this.permissionsChanged(client.session.identity!.permissions)
    const isPlain = router.topics.isPlain(slot)
    const allowed = isPlain
      ? this.#authorizer === null || this.#authorizer.check(topic, qos, retain)
      : router.authorize('client', client.tenant, { topic, qos, retain }, this.#authorizer)
    if (allowed !== true) return this.#denyOrHold(slot, allowed)
    if (isQueued) this.#enqueue(this.#hold(slot), isPlain)
    else if (this.#mustQueue(slot, isPlain)) {
      // An empty queue attempts the publish immediately, which may take long.
      this.#enqueue(this.#hold(slot), isPlain)
      this.link.yieldIfExhausted()
    } else if (isPlain && qos === 0 && !retain) this.#publishQos0(slot)
    else this.#publish(slot, isPlain)
  }

  /**
   * Whether the current publish may have to wait, although nothing is ahead of it. Each line names its kind of `Wait`. The
   * queue decides whether that applies, so true is always safe. The publish stage itself returns the remaining kinds.
   */
  #mustQueue(slot: TopicSlot, isPlain: boolean): boolean {
    const { tenant, persistent } = this.client
    const { dist, inbox, router } = this.deps
    const { qos, packetId } = view
    const { topic, derived } = slot.entry
    if (qos === 0) {
      if (derived === null && dist.isStarting?.(tenant)) return true // first-routes
    } else {
      if (this.acks.mayRefuse(packetId, topic)) return true // stored-refusals
      if (qos === 2 && persistent) return true // qos2-number
      if (this.acks.waitsForBurst(this.acks.nextPosition)) return true // burst
      this.#hasLease ||= router.hasMatchLease(tenant)
      if (!this.#hasLease) return true // match-lease
    }
    // A storing prefix needs the sender, which only a queued publish has.
    if (!isPlain && !router.topics.isMatched(slot)) return true
    if (router.waitsForWrites(tenant, topic)) return true // heavy-turn
    if (qos === 0 || !inbox.fullQueues.watches(tenant)) return false
    return !isPlain || !router.topics.fanout(slot.entry).transientOnly // full-receiver
  }

  /** Publishes a QoS 0 message without RETAIN on a plain topic, the most common case. */
  #publishQos0(slot: TopicSlot): void {
    const { router } = this.deps
    const fanout = router.topics.fanout(slot.entry)
    if (!fanout.transientOnly) return this.#publish(slot, true)
    if (fanout.wide) this.link.yieldIfExhausted()
    if (fanout.mayForward) this.#hasForwarded = true
    this.#run ??= new Qos0Run(this.client, this.#loader, this.deps)
    if (this.#run.add(slot, fanout)) return
    this.#run.deliver()
    this.#loader.count()
    const publication = this.#loader.load(slot)
    const done = reportOnly(this.deps, this.client, slot.entry.topic, publication.payloadBytes)
    router.shortcut(this.client.tenant, publication, fanout)
    done(null, fanout.targets.length + fanout.remotes.length)
  }

  #publish(slot: TopicSlot, isPlain: boolean): void {
    const client = this.client
    const { router } = this.deps
    const { qos, packetId } = view
    const { topic } = slot.entry
    this.#run?.deliver()
    this.#loader.count()
    if (qos === 2 && !this.acks.receiveOnce(packetId)) return this.acks.ready(qos, packetId, 0)
    const publication = this.#loader.load(slot)
    const bytes = publication.payloadBytes
    const isFirst = slot.move === undefined
    const moved = isPlain ? null : router.move(slot, publication)
    // Finding a move takes rule time, and a new topic has to be matched.
    if (moved !== null && (isFirst || moved.derived === null)) this.link.yieldIfExhausted()
    const fanout = router.topics.fanout(moved ?? slot.entry)
    if (fanout.wide) this.link.yieldIfExhausted()
    if ((isPlain || moved !== null) && fanout.localOnly && !view.retain) {
      router.shortcut(client.tenant, publication, fanout)
      if (qos > 0) {
        client.traffic.acknowledged(0)
        this.acks.ready(qos, packetId, fanout.empty ? REASON.NO_MATCHING_SUBSCRIBERS : 0)
      }
      return reportOnly(this.deps, client, topic, bytes, qos)(null, fanout.targets.length)
    }
    // A rule may send the message, or an output, to another topic.
    if (fanout.mayForward || !isPlain) this.#hasForwarded = true
    const mayLinger = qos > 0 && this.acks.mayLinger()
    const done =
      qos === 0
        ? reportOnly(this.deps, client, topic, bytes)
        : this.acks.expect(qos, packetId, topic, bytes, publication.properties.length)
    const link = this.link
    const context: PublishContext = { source: link, user: client.session.identity!.user, mayLinger }
    const deferral =
      moved === null
        ? router.pass('client', client.tenant, publication, context, done, slot)
        : router.passMoved(client.tenant, publication, moved, context, done)
    if (deferral !== null) this.#push(this.#loader.copy(slot), isPlain, context, done, deferral)
    else if (context.broadcast) this.ensureQueue().entries.follow(context.broadcast)
    if (!isPlain && moved === null) link.yieldIfExhausted()
  }

  /** Reserves the acknowledgement of an authorized publish, and queues it. */
  #enqueue(held: HeldPublish, isPlain: boolean, hasWaited = false): void {
    const { client, deps } = this
    const { packetId } = held
    const { topic, qos, payload, properties } = held.message
    // A duplicate of a clean session's QoS 2 publish is only acknowledged [MQTT-4.3.3-10].
    if (qos === 2 && !client.persistent && !this.acks.receiveOnce(packetId)) return this.acks.ready(qos, packetId, 0)
    const done =
      qos === 0
        ? reportOnly(deps, client, topic, payload.length)
        : this.acks.expect(qos, packetId, topic, payload.length, properties.length)
    if (qos === 2 && client.persistent && this.#isHandedOver) return done(closedError(), 0)
    const identity = client.session.identity!
    const context = { sender: () => senderOf(deps.auth, identity, client.socket), user: identity.user }
    this.#push(held, isPlain, context, done, null, hasWaited)
  }

  /** @param deferral set if the publish stage has just deferred the publish */
  #push(
    held: HeldPublish,
    isPlain: boolean,
    context: PublishContext,
    done: Published,
    deferral: Wait | null,
    hasWaited = false,
  ): void {
    const queue = this.ensureQueue()
    const publish = new ClientPublish(this, queue, held, isPlain ? held.message.topic : ANY_TOPIC, context, done)
    this.#hasForwarded = true
    publish.hasWaited = hasWaited
    // The publish waits for a broadcast under its new number of arrival, but a read that has begun is not repeated.
    if (deferral?.kind === 'retained-read') publish.firstWait = deferral
    if (held.message.qos === 2 && this.client.persistent) {
      const numbered = new NumberedPublish((this.acks.qos2 ??= new Qos2Inbound(this.client, this.deps)), held, done)
      publish.numbered = numbered
      // Only when the earlier connection has finished does the session know which of its publishes are complete.
      queue.whenUnpaused(() => numbered.request())
    }
    queue.entries.push(publish)
  }

  /** Counts the current publish and copies it, so that it can wait behind the earlier ones. */
  #hold(slot: TopicSlot): HeldPublish {
    this.#run?.deliver()
    this.#loader.count()
    return this.#loader.copy(slot)
  }

  #denyOrHold(slot: TopicSlot, allowed: Exclude<Authorization, true>): void {
    if (allowed instanceof Error) return this.#refuseWrapped(slot, allowed)
    if (allowed !== false && allowed !== 'reserved') return this.#awaitAuthorization(slot, allowed)
    this.#loader.count()
    this.#deny({ topic: slot.entry.topic, qos: view.qos as QoS }, view.packetId)
  }

  /** Reads pause until the decision, so that a client has one call to the auth plugin at a time. Null means that it failed. */
  #awaitAuthorization(slot: TopicSlot, decision: null | Promise<PublishDecision>): void {
    const held = this.#hold(slot)
    const isPlain = this.deps.router.topics.isPlain(slot)
    this.link.hold('authorization')
    void Promise.resolve(decision).then((granted) => {
      if (!this.link.takesPublishes) return
      if (granted === null) return this.#authorizerFailed(held.message)
      if (granted) this.#enqueue(held, isPlain, true)
      else this.#deny(held.message, held.packetId)
      this.link.release('authorization')
    })
  }

  /** Refuses a publish that is not authorized. An MQTT 3.x client gets a normal acknowledgement (MQTT 3.1.1 3.3.5). */
  #deny(sent: Pick<Message, 'topic' | 'qos'>, packetId: number): void {
    const { tenant, clientId, session } = this.client
    this.deps.router.reportDenied(tenant, clientId, session.identity!.user, sent)
    if (sent.qos > 0) this.acks.ready(sent.qos, packetId, REASON.NOT_AUTHORIZED)
  }

  /**
   * Handles a publish for which the authorizer failed, and so gave no decision. A QoS 0 message is dropped. For QoS 1
   * and 2, the connection is closed without an acknowledgement, so that the client resends the message.
   */
  #authorizerFailed({ topic, qos, payload }: Message): void {
    const { client, deps, link } = this
    if (qos === 0) {
      deps.events.drop('unavailable', client.tenant, client.clientId, topic, qos)
      return link.release('authorization')
    }
    const error = new BrokerError('UNAVAILABLE', 'Authorization is temporarily unavailable')
    deps.clientEvents.published(client, { topic, qos, bytes: payload.length }, error, 0)
    deps.clock.after(RETRY_DELAY_MS, () => {
      void client.disconnect(error.reasonCode, error.message)
      link.dropInput()
    })
  }

  /** Refuses a publish whose topic has a storing prefix, but is not valid for it. */
  #refuseWrapped({ prefix, entry: { topic } }: TopicSlot, error: BrokerError): void {
    const { tenant, clientId } = this.client
    const { packetId } = view
    const qos = view.qos as QoS
    this.#run?.deliver()
    this.#loader.count()
    if (prefix?.kind === 'storing') prefix.refused(tenant, { topic, qos, publisher: clientId }, error)
    if (qos === 0) return
    this.acks.explain(packetId, error)
    this.acks.ready(qos, packetId, error.reasonCode)
  }

  /**
   * Refuses a PUBLISH that is well-formed but unacceptable, normally by closing the connection. If only the topic name
   * or payload format is invalid, an MQTT 5 publish of QoS 1 or 2 gets a negative acknowledgement instead.
   */
  #refuse({ reasonCode, reason }: Violation): void {
    const canNack = reasonCode === REASON.TOPIC_NAME_INVALID || reasonCode === REASON.PAYLOAD_FORMAT_INVALID
    if (view.qos === 0 || !canNack || this.client.version < 5) return this.client.fail(reasonCode, reason)
    this.#run?.deliver()
    this.acks.ready(view.qos, view.packetId, reasonCode)
  }
}

function closedError(): BrokerError {
  return new BrokerError('CANCELLED', 'Cannot route a publish: the connection is closed')
}
