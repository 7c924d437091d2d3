/** The last steps of the publish stage: quotas and receivers. Hot path (benchmarks: `pairs`, `shared`). */

import type { BrokerError } from '../../base/errors.ts'
import type { MatchedGroup, MatchedPlugin, TopicEntry } from '../../dist/index.ts'
import type { TenantId } from '../../domain/ids.ts'
import { type Message, messageBytes } from '../../domain/message.ts'
import { isOverQuota, QueueFull } from '../../domain/refusals.ts'
import type { WriteWindow } from '../../kv/flow/write-window.ts'
import type { SubBrokerDispatcher } from '../../plugin/index.ts'
import type { LiveBarrier } from '../outbound/live-barrier.ts'
import type { SessionBroadcasts } from './broadcast/session-broadcasts.ts'
import { deliverLocal } from './clean/deliver.ts'
import type { Fanout } from './lookup/fanout.ts'
import { fanoutExcess } from './lookup/fanout-limits.ts'
import type { Topics } from './lookup/topics.ts'
import { ORIGINS, type Origin } from './origins.ts'
import { Publication, type PublicationSource } from './publication.ts'
import {
  type DedupKey,
  type Deferral,
  PublishCompletion,
  type PublishContext,
  type Published,
} from './publish-completion.ts'
import type { Retainer } from './retain/retainer.ts'
import type { Receiver } from './rows.ts'
import type { CurrentLimits } from './sessions/current-limits.ts'
import { SessionReceiver, type SessionReceiverParts } from './sessions/session-receiver.ts'
import { TenantBackpressure } from './waiting/tenant-backpressure.ts'

const NO_RECEIVERS: readonly Receiver[] = []

export interface DispatcherParts extends SessionReceiverParts {
  /** See {@link TenantBackpressure}. */
  pendingBytesMax?: number | undefined
  /** The features' kinds of receivers, besides sessions. */
  receivers: readonly Receiver[]
  /** The plugins that receive routed messages like subscribers (sub-brokers), by name. */
  brokers: ReadonlyMap<string, Pick<SubBrokerDispatcher, 'deliver'>>
}

/** Observes each message once, on the node where it is published. `source` is valid only during the call. */
export interface MessageTap {
  observe(tenant: TenantId, topic: string, source: PublicationSource): void
}

/** One of several messages that are delivered together, with its identity. */
export interface Keyed {
  message: Message
  dedup: DedupKey
}

interface Stage {
  readonly tap: MessageTap | null
  readonly topics: Topics
  readonly retainer: Retainer
  readonly limits: CurrentLimits
  readonly liveBarrier: LiveBarrier
  readonly broadcasts: SessionBroadcasts
}

interface Redelivery {
  entry: TopicEntry
  group: MatchedGroup
  expirySeconds: number
  redirected: boolean
}

export class Dispatcher {
  readonly backlog: TenantBackpressure
  readonly #parts: DispatcherParts
  readonly #stage: Stage
  readonly #topics: Topics
  readonly #sessions: SessionReceiver
  readonly #receivers: readonly Receiver[]
  /** The reused publication. It is null while in use, because a delivery can publish an event before it returns. */
  #spare: Publication | null = null

  constructor(parts: DispatcherParts, stage: Stage, heavy: WriteWindow) {
    this.backlog = new TenantBackpressure(heavy, parts.pendingBytesMax)
    this.#parts = parts
    this.#stage = stage
    this.#topics = stage.topics
    this.#sessions = new SessionReceiver(parts, stage)
    this.#receivers = [this.#sessions, ...parts.receivers]
  }

  /** Returns the completion of a publish, with the durability of its origin. */
  begin(
    origin: Origin,
    tenant: TenantId,
    { qos }: Message | Publication,
    context: PublishContext,
    done: Published,
  ): PublishCompletion {
    const chosen = qos > 0 ? this.#parts.settings.of(tenant).durability : 'none'
    const durability = origin.durability === 'commit' ? 'quorum-sync' : chosen
    const completion = new PublishCompletion(this.backlog, durability, done, context, origin.isRefusable)
    // The statistics on `$SYS` also go to the subscribers of a tenant that may retain nothing.
    completion.mustRetain = completion.isRefusable && origin !== ORIGINS.sys
    return completion
  }

  /** Checks one matched message against the quotas, and hands it to its receivers. After a deferral, discard `completion`. */
  route(
    tenant: TenantId,
    message: Message | Publication,
    entry: TopicEntry,
    completion: PublishCompletion,
    mayRetain: boolean,
  ): Deferral {
    const publication = message instanceof Publication ? message : this.#load(message)
    // A refusal must precede every delivery, or subscribers would get a duplicate when the publisher resends.
    const excess = this.#fanoutExcess(tenant, publication, entry)
    const refusal = excess ?? this.#refusal(tenant, publication, entry, completion)
    let obstacle: BrokerError | Deferral = reachesPublisher(refusal, completion) ? refusal : null
    if (publication.retain && mayRetain)
      obstacle ??= this.#stage.retainer.admit(tenant, [publication.message()], completion)
    if (obstacle === null) this.#deliver(tenant, publication, entry, completion, mayRetain, excess !== null)
    else if (obstacle instanceof Error) completion.fail(obstacle)
    if (publication !== message) this.#spare = publication
    return obstacle instanceof Error ? null : obstacle
  }

  /** Decides for each storage quota whether the messages fit it together. The result is for `PublishCompletion.fits`. */
  fitTogether(tenant: TenantId, messages: readonly Keyed[]): PublishCompletion['fits'] {
    const { totals } = this.#parts.table.quotas.of(tenant)
    let fits: PublishCompletion['fits'] = null
    for (const { storage } of this.#receivers) {
      const bytes = this.#limitedBytes(tenant, storage, messages)
      if (bytes === 0) continue
      fits ??= {}
      const total = totals[storage!.quota]
      fits[storage!.quota] = total.fits(bytes)
      if (total === totals.persistentSessionBytes) fits.isOversized = bytes > total.limit
    }
    return fits
  }

  /** Reserves storage for messages that are delivered later, and applies backpressure. Returns a function that ends both. */
  reserve(tenant: TenantId, messages: readonly Keyed[], input: Message, completion: PublishCompletion): () => void {
    const { totals } = this.#parts.table.quotas.of(tenant)
    const shares = this.#receivers.flatMap(({ storage }) => {
      if (storage === undefined || !completion.fits?.[storage.quota]) return []
      return [{ total: totals[storage.quota], bytes: this.#limitedBytes(tenant, storage, messages) }]
    })
    let mustPause = false
    for (const { total, bytes } of shares) mustPause = total.reserve(bytes) || mustPause
    const heldBytes = messages.reduce((sum, { message }) => sum + messageBytes(message), messageBytes(input))
    const ended = completion.storing(tenant, Math.max(1, messages.length), heldBytes, mustPause)
    return () => {
      for (const { total, bytes } of shares) total.reserve(-bytes)
      // Reads resume only after the caller's deliveries have taken over the reservation.
      queueMicrotask(ended)
    }
  }

  /** Returns the bytes that the messages add to a receiver's quota, or 0 if that is unlimited. */
  #limitedBytes(tenant: TenantId, storage: Receiver['storage'], messages: readonly Keyed[]): number {
    if (storage === undefined || this.#parts.table.quotas.of(tenant).totals[storage.quota].limit === Infinity) return 0
    let bytes = 0
    for (const { message, dedup } of messages) {
      const publication = this.#load(message)
      bytes += storage.bytes(tenant, publication, this.#topics.match(tenant, message.topic), dedup)
      this.#spare = publication
    }
    return bytes
  }

  /**
   * The first half of {@link route}, for messages that are delivered together or not at all. Returns the refusal if the
   * publisher waits for one, and otherwise the `skipsQueues` argument for {@link deliverChecked}.
   */
  check(tenant: TenantId, message: Message, completion: PublishCompletion): BrokerError | boolean {
    const publication = this.#load(message)
    const entry = this.#topics.match(tenant, message.topic)
    const excess = this.#fanoutExcess(tenant, publication, entry)
    const refusal = excess ?? this.#refusal(tenant, publication, entry, completion)
    this.#spare = publication
    return reachesPublisher(refusal, completion) ? refusal : excess !== null
  }

  /** Hands a message that has passed {@link check} to its receivers. */
  deliverChecked(tenant: TenantId, message: Message, completion: PublishCompletion, skipsQueues: boolean): void {
    const publication = this.#load(message)
    this.#deliver(tenant, publication, this.#topics.match(tenant, message.topic), completion, true, skipsQueues)
    this.#spare = publication
  }

  /** Delivers a message to one shared subscription, and to no other receiver. */
  toGroup(
    tenant: TenantId,
    message: Message,
    { entry, group, expirySeconds, redirected }: Redelivery,
    done: Published,
  ): void {
    const publication = this.#load(message, expirySeconds)
    publication.redirected = redirected
    const completion = new PublishCompletion(this.backlog, 'quorum-sync', done)
    this.#sessions.deliverToGroup(tenant, publication, entry, group, completion)
    this.#spare = publication
    completion.close()
  }

  /** Returns the error of the first receiver that refuses the message, or null. */
  #refusal(
    tenant: TenantId,
    publication: Publication,
    entry: TopicEntry,
    completion: PublishCompletion,
  ): BrokerError | null {
    const receivers = this.#topics.fanout(entry).transientOnly ? NO_RECEIVERS : this.#receivers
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
    const fanout = this.#topics.fanout(entry)
    const { dedup } = completion
    if (dedup !== null && !dedup.isState) {
      const { publisher, number, floor = 0, repeated, isTakenOver = false } = dedup
      publication.identity = { publisher, number, floor, mayBeRepeat: repeated || isTakenOver }
    }
    if (!dedup?.repeated) this.#stage.tap?.observe(tenant, publication.topic, publication)
    deliverLocal(publication, fanout, completion)
    this.#sendToNodes(publication, fanout, completion)
    for (const route of entry.plugins) this.#toSubBroker(tenant, publication, route, completion)
    completion.matched += fanout.localCount + fanout.remotes.length
    if (skipsQueues) completion.isPartial = true
    if (publication.retain && mayRetain) this.#retain(tenant, publication, completion)
    const receivers = fanout.transientOnly ? NO_RECEIVERS : this.#receivers
    for (let i = 0; i < receivers.length; i++) {
      if (!skipsQueues || !receivers[i]!.isQueue) receivers[i]!.deliver(tenant, publication, entry, completion)
    }
  }

  #load(message: Message, expirySeconds?: number): Publication {
    const publication = this.#spare ?? new Publication()
    this.#spare = null
    publication.fromMessage(message, expirySeconds)
    return publication
  }

  /**
   * Returns an error if the message would go to more persistent sessions or shared subscriptions than the tenant's
   * fan-out limits allow, and reports the message as dropped. Otherwise returns null.
   */
  #fanoutExcess(tenant: TenantId, publication: Publication, entry: TopicEntry): BrokerError | null {
    if (this.#topics.fanout(entry).transientOnly) return null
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
      if (sent === 'full') route.wait(publication.message(), completion.expect(), publication.identity)
      else if (sent === 'accepted' && completion.waits)
        this.#parts.receipts.wait(fanout.remoteNodes[i]!, completion.expect())
    }
  }

  #toSubBroker(tenant: TenantId, publication: Publication, route: MatchedPlugin, completion: PublishCompletion): void {
    const message = publication.message()
    const broker = this.#parts.brokers.get(route.broker)
    if (broker === undefined) {
      // Report the message as dropped, because its route leads to a plugin that is not installed on this node.
      return this.#parts.events.drop('unroutable', tenant, message.publisher, message.topic, message.qos)
    }
    completion.matched++
    const { filter, receiver, incarnation } = route
    const { identity } = publication
    const { repeats } = this.#parts.table
    const name = identity === null ? '' : `plugin\0${route.broker}\0${receiver}\0${filter}`
    if (identity !== null && !repeats.admit(tenant, identity, name)) return
    const settle = completion.waits ? completion.expect() : null
    const done =
      identity === null || settle === null
        ? settle
        : (error: Error | null) => {
            if (error !== null) repeats.revoke(tenant, identity, name)
            settle(error)
          }
    this.#parts.traffic.meter.sentMessage(tenant, message)
    broker.deliver({ tenant, filter, receiver, incarnation, message }, done)
  }

  #retain(tenant: TenantId, publication: Publication, completion: PublishCompletion): void {
    const settle = completion.expect()
    const received = completion.early ? () => void settle(null) : undefined
    const stored = completion.storing(tenant, 1, publication.payloadBytes)
    const isDeletion = publication.payloadBytes === 0
    const { retainer } = this.#stage
    const message = publication.message()
    const failed = async (error: Error): Promise<void> => {
      // A temporary failure is reported immediately, before the publisher's later messages can be stored.
      if (!isOverQuota(error)) settle(error)
      await retainer.deleteOutdated(tenant, message, error, completion.waits)
      settle(error)
    }
    void retainer
      .set(tenant, message, completion.retainReservation, received, completion.retainAdmitted)
      .then((result) => {
        // A message with a later timestamp has won. A deletion also has this result if there is nothing to delete.
        if (result === 'unchanged' && !isDeletion) completion.isPartial = true
        settle(null)
      }, failed)
      .then(stored)
  }
}

/** A publisher that waits for no write is still refused by a full queue, which would otherwise grow without limit. */
function reachesPublisher(refusal: BrokerError | null, completion: PublishCompletion): refusal is BrokerError {
  return refusal !== null && (completion.waits || refusal instanceof QueueFull)
}
