import { BrokerError } from '../../base/errors.ts'
import type { SessionHandle } from '../../inbox/index.ts'
import type { Message } from '../../model/message.ts'
import { isUndelivered, MessageRefused } from '../../model/refusals.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import type { DedupKey, Published } from '../routing/publish-completion.ts'
import type { Services } from '../services.ts'
import { digestsOf } from './digest.ts'
import type { PublishAcks } from './publish-acks.ts'

export { digestOf } from './digest.ts'

type PublishOrder = Pick<PublishAcks, 'nextPosition' | 'expect' | 'refusalFor'>

/** Passes a numbered publish to the publish stage. */
type Pass = (message: Message, dedup: DedupKey, done: Published, blockedBy: () => Error | null) => void

/** An incoming QoS 2 publish that is being processed. */
interface PendingPublish {
  /** The position of this publish in the order of the connection's publishes. */
  at: number
  packetId: number
  message: Message
}

interface Failure extends PendingPublish {
  error: Error
  /**
   * Each QoS 2 publish gets a number by which subscribers' queues detect duplicates. True if this failed publish keeps
   * its number, so that a retransmission gets the same one.
   */
  keepsNumber: boolean
}

/**
 * Handles QoS 2 publishes from a client with a persistent session. Each publish gets a number that is committed before
 * routing, so that subscribers' queues and nodes can drop a retransmission as a duplicate.
 *
 * If the connection closes while a publish waits for an up-to-date routing table, that publish and all later ones are
 * abandoned. Their numbers can be released, because no subscriber has seen them and the client retransmits them in
 * order.
 *
 * If a publish fails, an MQTT 5 client gets a PUBREC with an error code. `refused-publishes.ts` keeps its later
 * publishes in order.
 */
export class Qos2Inbound {
  readonly #client: ClientInfo
  readonly #order: PublishOrder
  readonly #services: Services<'inbox' | 'router'>
  readonly #pass: Pass
  readonly #waiting = new Set<(error: Error) => void>()
  /**
   * The failed QoS 2 publishes that have not been answered yet with a PUBREC that carries an error code, by packet id.
   */
  readonly #failed = new Map<number, Failure>()
  /**
   * The earliest failed publish that the client will retransmit. All later ones fail too, so that they cannot overtake
   * it.
   */
  #firstAbandoned: Failure | null = null

  constructor(client: ClientInfo, order: PublishOrder, services: Services<'inbox' | 'router'>, pass: Pass) {
    this.#pass = pass
    this.#client = client
    this.#order = order
    this.#services = services
  }

  receive(owner: SessionHandle, packetId: number, message: Message, dup: boolean): void {
    const { inbox } = this.#services
    const publish: PendingPublish = { at: this.#order.nextPosition, packetId, message }
    const settle = this.#order.expect(2, packetId, message.topic, message.payload.length)
    const fail = (error: Error, keepsNumber: boolean) => {
      this.#fail({ ...publish, error, keepsNumber })
      settle(error, 0)
    }
    inbox.receive(owner, packetId, digestsOf(message), dup).then(
      (assigned) => {
        const refuse = (error: Error) => {
          if (!assigned.repeated) inbox.release(owner, packetId).catch(() => {})
          fail(error, assigned.repeated)
        }
        const refuseFinally = (error: MessageRefused) => {
          // An MQTT 3.x client gets a normal PUBREC, so its PUBREL releases the number.
          if (this.#client.version < 5) settle(error, 0)
          // An earlier attempt may have been routed under other rules.
          else if (assigned.repeated) fail(error, true)
          // The client may reuse the packet id as soon as it has the PUBREC, so the release must be committed first.
          else {
            inbox.release(owner, packetId).then(
              () => settle(error, 0),
              (failure: Error) => fail(failure, true),
            )
          }
        }
        this.#whenRoutable(publish, refuse, () => {
          this.#pass(
            message,
            { publisher: owner.inbox, isFirstAttempt: !assigned.repeated, ...assigned },
            (error, matched) => {
              if (error instanceof MessageRefused) return refuseFinally(error)
              // No subscriber has the message, so its retransmission is a first attempt.
              if (error !== null && isUndelivered(error)) return refuse(error)
              // Routing failed, but some subscribers may have the message. Keep the publish's deduplication number, so
              // that they do not get a retransmission too.
              if (error !== null) fail(error, true)
              else settle(null, matched)
            },
            () => this.#failedBefore(publish),
          )
        })
      },
      // Despite the error, the session may have stored this publish's deduplication number. Keep the number, so that a
      // retransmission is recognized as a duplicate.
      (error: Error) => fail(error, true),
    )
  }

  /**
   * Call this when a QoS 2 publish is refused with a negative PUBREC. The client retransmits if that PUBREC is lost.
   * The session therefore stores a hash of the message, so that the retransmission gets the same deduplication number.
   */
  refusalSent(owner: SessionHandle, packetId: number): void {
    const failure = this.#failed.get(packetId)
    this.#failed.delete(packetId)
    if (failure === undefined || !this.#canSendRefusal) return
    if (failure.keepsNumber) this.#services.inbox.refuse(owner, packetId, digestsOf(failure.message)).catch(() => {})
  }

  /**
   * Fails all of the client's QoS 2 publishes that are still waiting to be routed. Called after its connection has
   * closed, while that connection still owns the session.
   */
  close(): void {
    const error = new BrokerError('CANCELLED', 'Cannot route a publish: the connection is closed')
    for (const refuse of [...this.#waiting]) refuse(error)
  }

  #fail(failure: Failure): void {
    this.#failed.set(failure.packetId, failure)
    // If the failure cannot be reported in a PUBREC (MQTT 3, or a closed connection), the client will retransmit the
    // publish. Remember the earliest such publish, so that later ones cannot overtake its retransmission.
    if (!this.#canSendRefusal && failure.at < (this.#firstAbandoned?.at ?? Number.POSITIVE_INFINITY))
      this.#firstAbandoned = failure
  }

  /**
   * Returns an error if routing this publish could overtake an earlier one that may be retransmitted, and null
   * otherwise.
   */
  #failedBefore({ at, packetId, message }: PendingPublish): Error | null {
    if (this.#firstAbandoned !== null && this.#firstAbandoned.at < at) return this.#firstAbandoned.error
    return this.#order.refusalFor(packetId, message.topic, at)
  }

  get #canSendRefusal(): boolean {
    return this.#client.version === 5 && this.#client.session.state === 'open'
  }

  /**
   * Calls `route` once this node's routing table is confirmed to be current and no earlier publish has failed.
   * Otherwise calls `refuse`.
   */
  #whenRoutable(publish: PendingPublish, refuse: (error: Error) => void, route: () => void): void {
    const before = this.#failedBefore(publish)
    if (before !== null) return refuse(before)
    const end = (error: Error | null) => {
      if (!this.#waiting.delete(end)) return
      const reason = error ?? this.#failedBefore(publish)
      if (reason === null) route()
      else refuse(reason)
    }
    this.#waiting.add(end)
    this.#services.router.awaitTurn(this.#client.tenant, publish.message, end)
  }
}
