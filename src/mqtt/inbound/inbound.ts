/**
 * Takes one client's PUBLISH packets to the publish stage (`routing/router.ts`): directly, by a shortcut, or after a
 * wait. Each part is created on first use, so a connection that never publishes has none of them.
 *
 * Hot path: a QoS 0 or 1 PUBLISH to clean sessions on this node allocates nothing here (bench: `pairs`, `fan-out`).
 */

import type { BrokerError } from '../../base/errors.ts'
import { within } from '../../base/time/clock.ts'
import type { QoS } from '../../model/message.ts'
import type { Permissions } from '../../plugin/index.ts'
import { type FrameReader, parsePublish, REASON } from '../codec/index.ts'
import type { PublishHandler } from '../connection/connection.ts'
import { PublishAuthorizer } from '../routing/publish-authorizer.ts'
import type { Authorization } from '../routing/router.ts'
import type { TopicSlot } from '../routing/topic-cache.ts'
import type { Services } from '../services.ts'
import { HeldPublishes, type HeldServices } from './held-publishes.ts'
import { type HeldPublish, PacketLoader, view } from './packet-loader.ts'
import { type AckLink, PublishAcks, type Publisher, reportOnly } from './publish-acks.ts'
import { Qos0Run } from './qos0-run.ts'
import { checkSettings, TopicResolver, Violation } from './topic-resolver.ts'

export type InboundServices = HeldServices & Services<'exclusions' | 'hlc' | 'userProperties'>

interface PublisherLink extends AckLink {
  yieldIfExhausted(): void
}

export class Inbound implements PublishHandler {
  readonly #client: Publisher
  readonly #link: PublisherLink
  readonly #services: InboundServices
  #loaderOrNull: PacketLoader | null = null
  #acksOrNull: PublishAcks | null = null
  #heldOrNull: HeldPublishes | null = null
  #resolver: TopicResolver | null = null
  #run: Qos0Run | null = null
  /** Null if the client has every permission. */
  #authorizer: PublishAuthorizer | null = null
  /** The version of the access control list for which the {@link PublishAuthorizer} was created. */
  #generation = 0
  #hasForwarded = false
  /** The match lease is checked once for consecutive publishes. That is safe because all had arrived before the check. */
  #hasLease = false

  /** Creates the publish handler of a client whose session is already open. */
  constructor(client: Publisher, link: PublisherLink, services: InboundServices) {
    this.#client = client
    this.#link = link
    this.#services = services
    this.permissionsChanged(client.session.identity!.permissions)
  }

  get #loader(): PacketLoader {
    this.#loaderOrNull ??= new PacketLoader(this.#client, this.#services)
    return this.#loaderOrNull
  }

  get #acks(): PublishAcks {
    this.#acksOrNull ??= new PublishAcks(this.#client, this.#link, this.#services)
    return this.#acksOrNull
  }

  get #held(): HeldPublishes {
    this.#heldOrNull ??= new HeldPublishes(this.#client, this.#link, this.#acks, this.#services)
    return this.#heldOrNull
  }

  /** PUBLISH packets received on this connection. */
  get receivedMessages(): number {
    return this.#loaderOrNull?.receivedMessages ?? 0
  }

  /** True once the client has published a message that may be forwarded to other nodes. */
  get hasForwarded(): boolean {
    return this.#hasForwarded || this.#heldOrNull?.hasForwarded === true
  }

  get waitingBytes(): number {
    return this.#heldOrNull?.waitingBytes ?? 0
  }

  get hasPendingPublishes(): boolean {
    return this.#acksOrNull?.hasPendingPublishes ?? false
  }

  /** Like {@link PublishAcks.settled}, but also waits for the held outputs and the broadcasts of QoS 0 messages. */
  settled(timeoutMs: number): Promise<unknown> | null {
    const { router, clock } = this.#services
    const acknowledged = this.#acksOrNull?.settled(timeoutMs) ?? null
    const { tenant, clientId } = this.#client
    const flushed = router.outputsFlushed(tenant, clientId) ?? router.lanes.flushed(tenant, clientId)
    return flushed === null ? acknowledged : Promise.all([acknowledged, within(clock, timeoutMs, flushed)])
  }

  /** See {@link PublishAcks.inheritRefusals}. */
  inheritRefusals(packetIds: readonly number[]): void {
    if (packetIds.length > 0) this.#acks.inheritRefusals(packetIds)
  }

  close(): void {
    this.#heldOrNull?.close()
  }

  permissionsChanged(permissions: Permissions): void {
    this.#generation = this.#services.auth.generation
    this.#authorizer = permissions.all ? null : new PublishAuthorizer(permissions)
  }

  aliasedTopic(alias: number): string | undefined {
    return this.#resolver?.aliasedTopic(alias)
  }

  onPubrel(packetId: number): void {
    this.#acks.onPubrel(packetId)
  }

  /** Called at the end of a socket read and before any packet other than PUBLISH is handled. */
  endRun(): void {
    this.#run?.deliver()
    this.#loaderOrNull?.forgetTime()
    this.#hasLease = false
  }

  onPublish(reader: FrameReader): void {
    const client = this.#client
    const { router, auth, dist } = this.#services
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
    const slot = this.#resolver.resolve()
    if (slot instanceof Violation) return this.#refuse(slot)
    // A topic that is not cached yet has to be matched against the subscriptions, which is slow if thousands of filters
    // match. So after such a topic, let other clients run if this event loop turn has used up its time budget.
    if (slot.entry.derived === null) this.#link.yieldIfExhausted()
    const violation = checkSettings(client, slot)
    if (violation !== null) return this.#refuse(violation)
    const { topic } = slot.entry
    const { retain } = view
    const qos = view.qos as QoS
    if (router.holdsBack(client.tenant, topic, this.#link)) return reader.unread()
    if (qos > 0) {
      if (this.#acks.isOverLimit(reader)) return
      this.#acks.read(topic)
    }
    if (this.#generation !== auth.generation) this.permissionsChanged(client.session.identity!.permissions)
    const isPlain = router.topics.isPlain(slot)
    const allowed = isPlain
      ? this.#authorizer === null || this.#authorizer.check(topic, qos, retain)
      : router.authorize('client', client.tenant, { topic, qos, retain }, this.#authorizer)
    if (allowed !== true) return this.#denyOrHold(slot, allowed)
    if (!isPlain && !router.topics.isMatched(slot)) return this.#held.publish(this.#hold(slot), true)
    // A node that has just started may still be loading the subscriptions, so a QoS 0 publish must wait for them. To
    // keep the hot path fast, this is checked only when a topic's subscribers are not cached.
    if (slot.entry.derived === null && qos === 0 && dist.isStarting?.(client.tenant)) {
      return this.#held.awaitFirstRoutes(this.#hold(slot))
    }
    if (isPlain && qos === 0 && !retain) this.#publishQos0(slot)
    else this.#publish(slot, isPlain)
  }

  /** Publishes a QoS 0 message without RETAIN on a plain topic, the most common case. */
  #publishQos0(slot: TopicSlot): void {
    const { router } = this.#services
    const fanout = router.topics.fanout(slot.entry)
    if (!fanout.transientOnly || this.#isBehindBroadcast(slot)) return this.#publish(slot, true)
    if (fanout.wide) this.#link.yieldIfExhausted()
    if (fanout.mayForward) this.#hasForwarded = true
    this.#run ??= new Qos0Run(this.#client, this.#loader, this.#services)
    if (this.#run.add(slot, fanout)) return
    this.#run.deliver()
    this.#loader.count()
    const publication = this.#loader.load(slot)
    const done = reportOnly(this.#services, this.#client, slot.entry.topic, publication.payloadBytes)
    router.shortcut(this.#client.tenant, publication, fanout)
    done(null, fanout.targets.length + fanout.remotes.length)
  }

  #publish(slot: TopicSlot, isPlain: boolean): void {
    const client = this.#client
    const { router } = this.#services
    const { qos, packetId } = view
    const { topic } = slot.entry
    this.#run?.deliver()
    this.#loader.count()
    if (qos > 0 && !this.#mayPassNow(slot)) return
    const publication = this.#loader.load(slot)
    const bytes = publication.payloadBytes
    const isFirst = slot.move === undefined
    const moved = isPlain ? null : router.move(slot, publication)
    // Finding a move takes rule time, and a new topic has to be matched.
    if (moved !== null && (isFirst || moved.derived === null)) this.#link.yieldIfExhausted()
    const fanout = router.topics.fanout(moved ?? slot.entry)
    if (fanout.wide) this.#link.yieldIfExhausted()
    if ((isPlain || moved !== null) && fanout.localOnly && !view.retain && !this.#isBehindBroadcast(slot)) {
      router.shortcut(client.tenant, publication, fanout)
      if (qos > 0) {
        client.traffic.acknowledged(0)
        this.#acks.ready(qos, packetId, fanout.empty ? REASON.NO_MATCHING_SUBSCRIBERS : 0)
      }
      return reportOnly(this.#services, client, topic, bytes, qos)(null, fanout.targets.length)
    }
    // A rule may send the message, or an output, to another topic.
    if (fanout.mayForward || !isPlain) this.#hasForwarded = true
    const mayLinger = qos > 0 && this.#acks.mayLinger()
    const done =
      qos === 0 ? reportOnly(this.#services, client, topic, bytes) : this.#acks.expect(qos, packetId, topic, bytes)
    const link = this.#link
    const context = { source: link, user: client.session.identity!.user, mayLinger }
    const deferral =
      moved === null
        ? router.pass('client', client.tenant, publication, context, done, slot)
        : router.passMoved(client.tenant, publication, moved, context, done)
    if (deferral !== null) this.#held.awaitQuota(this.#loader.copy(slot), context, done, deferral)
    if (!isPlain && moved === null) link.yieldIfExhausted()
  }

  #isBehindBroadcast({ entry }: TopicSlot): boolean {
    return this.#services.router.lanes.isBusy(this.#client.tenant, this.#client.clientId, entry.topic)
  }

  /** Returns true if the current QoS 1 or 2 publish can be routed now. Otherwise holds it, or acknowledges a duplicate. */
  #mayPassNow(slot: TopicSlot): boolean {
    const { tenant, persistent, owner } = this.#client
    const { qos, packetId } = view
    // A publish must wait until this node's routing table is known to be current, and is refused if that fails. A QoS 2
    // publish that a persistent session resends is exempt. Refusing it could leave the duplicate-detection record of
    // its first attempt in storage permanently.
    const needsLease = !(qos === 2 && view.dup && persistent)
    if (needsLease) this.#hasLease ||= this.#services.router.hasMatchLease(tenant)
    if (needsLease && !this.#hasLease) this.#held.awaitLease(this.#loader.copy(slot))
    else if (this.#acks.refusals?.affects(packetId, slot.entry.topic)) this.#held.publish(this.#loader.copy(slot), true)
    else if (qos === 2 && persistent && owner !== null) this.#held.receiveQos2(this.#loader.copy(slot))
    else if (this.#mayWaitForQueue(slot)) {
      this.#held.publish(this.#loader.copy(slot), true)
      this.#link.yieldIfExhausted()
    } else if (qos === 2 && !this.#acks.receiveOnce(packetId)) this.#acks.ready(qos, packetId, 0)
    else return true
    return false
  }

  #mayWaitForQueue(slot: TopicSlot): boolean {
    if (this.waitingBytes > 0) return true
    const { inbox, router } = this.#services
    if (!inbox.fullQueues.watches(this.#client.tenant)) return false
    return !router.topics.isPlain(slot) || !router.topics.fanout(slot.entry).transientOnly
  }

  /** Counts the current publish and copies it, so that it can wait behind the earlier ones. */
  #hold(slot: TopicSlot): HeldPublish {
    this.#run?.deliver()
    this.#loader.count()
    return this.#loader.copy(slot)
  }

  #denyOrHold(slot: TopicSlot, allowed: Exclude<Authorization, true>): void {
    if (allowed instanceof Error) return this.#refuseWrapped(slot, allowed)
    if (allowed !== false && allowed !== 'reserved') return this.#held.awaitAuthorization(this.#hold(slot), allowed)
    this.#loader.count()
    this.#held.deny({ topic: slot.entry.topic, qos: view.qos as QoS }, view.packetId)
  }

  /** Refuses a publish whose topic has a storing prefix, but is not valid for it. */
  #refuseWrapped({ prefix, entry: { topic } }: TopicSlot, error: BrokerError): void {
    const { tenant, clientId, version } = this.#client
    const { packetId } = view
    const qos = view.qos as QoS
    this.#run?.deliver()
    // The cluster metadata may yet show that the topic is an ordinary one, so the message must not be acknowledged.
    if (qos > 0 && this.#services.exclusions.lacksMetadata) {
      return void this.#client.disconnect(REASON.SERVER_BUSY, 'This node has not joined its cluster yet: retry')
    }
    this.#loader.count()
    if (prefix?.kind === 'storing') prefix.refused(tenant, { topic, qos, publisher: clientId }, error)
    if (qos === 0) return
    this.#acks.explain(packetId, error)
    // An MQTT 3.x client gets a normal acknowledgement. If it were disconnected, it would retransmit without end.
    this.#acks.ready(qos, packetId, version === 5 ? error.reasonCode : 0)
  }

  /**
   * Refuses a PUBLISH that is well-formed but unacceptable, normally by closing the connection. If only the topic name
   * or payload format is invalid, an MQTT 5 publish of QoS 1 or 2 gets a negative acknowledgement instead.
   */
  #refuse({ reasonCode, reason }: Violation): void {
    const canNack = reasonCode === REASON.TOPIC_NAME_INVALID || reasonCode === REASON.PAYLOAD_FORMAT_INVALID
    if (view.qos === 0 || !canNack || this.#client.version < 5) return this.#client.fail(reasonCode, reason)
    this.#run?.deliver()
    this.#acks.ready(view.qos, view.packetId, reasonCode)
  }
}
