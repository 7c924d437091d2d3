import { BrokerError } from '../../base/errors.ts'
import type { Message } from '../../model/message.ts'
import type { PublishDecision } from '../../plugin/index.ts'
import { REASON } from '../codec/index.ts'
import { pauseUntil } from '../connection/read-control.ts'
import type { DedupKey, PublishContext, Published, Source } from '../routing/publish-completion.ts'
import { senderOf } from '../routing/sender.ts'
import type { Services } from '../services.ts'
import { RETRY_DELAY_MS } from '../session/refusals.ts'
import type { HeldPublish } from './packet-loader.ts'
import { type AckLink, type AckServices, type PublishAcks, type Publisher, reportOnly } from './publish-acks.ts'
import { Qos2Inbound } from './qos2-inbound.ts'
import { WaitingPublishes } from './waiting-publishes.ts'

/**
 * Before a publish is routed, it may have to wait for confirmation that this node's routing table is current (a lease).
 * If that wait times out, the client's further publishes fail immediately for this many ms.
 */
const NO_LEASE_MS = 1_000

export type HeldServices = AckServices & Services<'auth' | 'dist' | 'scheduler'>

/**
 * Passes one client's publishes to the publish stage after they have waited: for their authorization, for the routing
 * table or for storage. Reads pause meanwhile, so that no later packet overtakes them.
 */
export class HeldPublishes {
  /** True once a held publish has entered the publish stage, which may forward it to other nodes. */
  hasForwarded = false
  readonly #client: Publisher
  readonly #link: AckLink
  readonly #acks: PublishAcks
  readonly #services: HeldServices
  /** Handles the QoS 2 publishes of a persistent session. Null until the client sends its first QoS 2 publish. */
  #qos2: Qos2Inbound | null = null
  #waiting: WaitingPublishes | null = null
  /**
   * Set if a publish timed out waiting for this node's routing table to be confirmed as current. Until `untilMs`, later
   * publishes fail immediately with the same `error` instead of waiting too.
   */
  #noLease: { error: Error; untilMs: number } | null = null

  constructor(client: Publisher, link: AckLink, acks: PublishAcks, services: HeldServices) {
    this.#client = client
    this.#link = link
    this.#acks = acks
    this.#services = services
  }

  /** The size of the publishes that wait for space in a queue. */
  get waitingBytes(): number {
    return this.#waiting?.bytes ?? 0
  }

  /** Called when the connection closes. Fails the publishes that have not been routed yet. */
  close(): void {
    this.#waiting?.failAll()
    this.#qos2?.close()
  }

  /** Holds a publish until its authorization is decided. A null decision means that the authorizer failed. */
  awaitAuthorization(held: HeldPublish, decision: null | Promise<PublishDecision>): void {
    const { message, packetId } = held
    this.#link.hold('authorization')
    void Promise.resolve(decision).then((granted) => {
      if (this.#client.session.state === 'closed') return
      if (granted === null) return this.#authorizerFailed(message)
      if (granted) this.publish(held, false)
      else this.deny(message, packetId)
      this.#link.release('authorization')
    })
  }

  /** Refuses a publish that is not authorized. An MQTT 3.x client gets a normal acknowledgement (MQTT 3.1.1 3.3.5). */
  deny(sent: Pick<Message, 'topic' | 'qos'>, packetId: number): void {
    this.#services.router.reportDenied(this.#client.tenant, this.#client.clientId, sent)
    if (sent.qos > 0) this.#acks.ready(sent.qos, packetId, REASON.NOT_AUTHORIZED)
  }

  /**
   * Holds a publish until this node's copy of the routing table is guaranteed to be current (has a lease). An outdated
   * copy might lack a subscription whose SUBACK was already sent.
   */
  awaitLease(held: HeldPublish): void {
    const { clock, router } = this.#services
    const noLease = this.#noLease
    if (noLease !== null && clock.monotonic() < noLease.untilMs) return this.#refuse(held, noLease.error)
    this.#link.hold('routing-table')
    router.awaitMatchLease(this.#client.tenant, held.message, (error) => {
      if (this.#client.session.state === 'closed') return
      if (error === null) this.publish(held, true)
      else {
        this.#noLease = { error, untilMs: clock.monotonic() + NO_LEASE_MS }
        this.#refuse(held, error)
      }
      this.#link.release('routing-table')
    })
  }

  /**
   * Holds a QoS 0 message until this starting node has loaded its routing table. If that times out, the message goes to
   * the subscribers that are known so far.
   */
  awaitFirstRoutes(held: HeldPublish): void {
    this.#link.hold('routing-table')
    this.#services.dist.awaitMatchLease(this.#client.tenant, held.message.payload.length, () => {
      this.publish(held, false)
      this.#link.release('routing-table')
    })
  }

  /**
   * Passes on an authorized publish, once the client's earlier refusals on its topic are stored.
   * @param hasLease true if the publish needs no match lease, or the lease has just been confirmed
   */
  publish(held: HeldPublish, hasLease: boolean): void {
    const { qos, topic } = held.message
    const stored = qos > 0 ? (this.#acks.refusals?.store(topic) ?? null) : null
    if (stored === null) return this.#route(held, hasLease)
    pauseUntil(this.#link, this.#client, stored, () => {
      if (this.#client.session.state === 'open') this.#route(held, false)
    })
  }

  /** Holds the publish that was just read, which the publish stage has deferred. Its acknowledgement is reserved. */
  awaitQuota(
    { message, packetId }: HeldPublish,
    context: PublishContext,
    done: Published,
    deferral: Promise<void>,
  ): void {
    const position = this.#acks.nextPosition - 1
    const blockedBy = () => this.#acks.refusalFor(packetId, message.topic, position)
    this.hasForwarded = true
    this.#ensureWaiting().defer({ message, context, blockedBy, done }, deferral)
  }

  /** Passes on a persistent session's QoS 2 publish, once its deduplication number is committed. */
  receiveQos2({ message, packetId, dup }: HeldPublish): void {
    if (this.#qos2 === null) {
      this.#qos2 = new Qos2Inbound(this.#client, this.#acks, this.#services, (...publish) => this.#pass(...publish))
      this.#acks.qos2 = this.#qos2
    }
    this.#qos2.receive(this.#client.owner!, packetId, message, dup)
  }

  #route(held: HeldPublish, hasLease: boolean): void {
    const { message, packetId } = held
    const { topic, payload, qos } = message
    const acks = this.#acks
    if (qos === 2 && this.#client.persistent) return this.receiveQos2(held)
    if (qos === 0)
      return this.#pass(
        message,
        null,
        reportOnly(this.#services, this.#client, topic, payload.length),
        null,
        this.#link,
      )
    const position = acks.nextPosition
    const settle = acks.expect(qos, packetId, topic, payload.length)
    if (qos === 2 && !acks.receiveOnce(packetId)) return settle(null, 1)
    const pass = (error: Error | null) => {
      const refusal = error ?? acks.refusalFor(packetId, topic, acks.nextPosition)
      if (refusal === null)
        this.#pass(message, null, settle, () => acks.refusalFor(packetId, topic, position), this.#link)
      else settle(refusal, 0)
    }
    if (hasLease) pass(null)
    else this.#services.router.awaitMatchLease(this.#client.tenant, message, pass)
  }

  /** @param blockedBy null for QoS 0, which never waits for a queue */
  #pass(
    message: Message,
    dedup: DedupKey,
    done: Published,
    blockedBy: (() => Error | null) | null,
    source?: Source,
  ): void {
    this.hasForwarded = true
    const client = this.#client
    const identity = client.session.identity!
    const { user } = identity
    const context = { dedup, source, sender: () => senderOf(this.#services.auth, identity, client.socket), user }
    const { router, scheduler, inbox } = this.#services
    if (blockedBy !== null && (this.waitingBytes > 0 || inbox.fullQueues.watches(client.tenant))) {
      this.#ensureWaiting().pass({ message, context, blockedBy, done })
    } else {
      const deferral = router.pass('client', client.tenant, message, context, done)
      // A QoS 0 message cannot be refused, so it is never deferred.
      if (deferral !== null) this.#ensureWaiting().defer({ message, context, blockedBy: blockedBy!, done }, deferral)
    }
    // Each held publish ends a run of parsing, so the connection never reaches its own check of the budget.
    if (!scheduler.exhausted() || !router.topics.hasRules(client.tenant, message.topic)) return
    this.#link.hold('heavy-publish')
    scheduler.add('live', { tenant: client.tenant, resume: () => this.#link.release('heavy-publish') })
  }

  #ensureWaiting(): WaitingPublishes {
    this.#waiting ??= new WaitingPublishes(this.#client, this.#link, this.#acks, this.#services)
    this.#acks.waiting = this.#waiting
    return this.#waiting
  }

  #refuse({ message: { qos, topic, payload }, packetId }: HeldPublish, error: Error): void {
    // A duplicate of a QoS 2 publish that was already routed is acknowledged instead of refused [MQTT-4.3.3-10].
    if (qos === 2 && this.#acks.isDuplicate(packetId)) return this.#acks.ready(qos, packetId, 0)
    this.#acks.expect(qos, packetId, topic, payload.length)(error, 0)
  }

  /**
   * Handles a publish for which the authorizer failed, and so gave no decision. A QoS 0 message is dropped. For QoS 1
   * and 2, the connection is closed without an acknowledgement, so that the client resends the message. The caller must
   * hold the client.
   */
  #authorizerFailed({ topic, qos, payload }: Message): void {
    const { tenant, clientId } = this.#client
    if (qos === 0) {
      this.#services.events.drop('unavailable', tenant, clientId, topic, qos)
      return this.#link.release('authorization')
    }
    const error = new BrokerError('UNAVAILABLE', 'Authorization is temporarily unavailable')
    this.#services.clientEvents.published(this.#client, { topic, qos, bytes: payload.length }, error, 0)
    this.#services.clock.after(RETRY_DELAY_MS, () => void this.#client.disconnect(error.reasonCode, error.message))
  }
}
