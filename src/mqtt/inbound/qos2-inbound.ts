import { isUndelivered, MessageRefused } from '../../domain/refusals.ts'
import type { PublishDigests, PublishNumber, SessionHandle } from '../../inbox/index.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import type { Dependencies } from '../dependencies.ts'
import type { DedupKey, Published } from '../routing/publish-completion.ts'
import { Wait } from '../routing/waiting/wait.ts'
import { digestsOf } from './digest.ts'
import type { HeldPublish } from './packet-loader.ts'

export { digestOf } from './digest.ts'

/**
 * Handles QoS 2 publishes from a client with a persistent session. Each publish gets a number that is committed before
 * routing, so that subscribers' queues and nodes can drop a retransmission as a duplicate. The number is requested as the
 * publish enters its client's queue, so that many share a commit.
 *
 * If a publish fails, an MQTT 5 client gets a PUBREC with an error code. `refused-publishes.ts` keeps its later
 * publishes in order.
 */
export class Qos2Inbound {
  readonly client: ClientInfo
  readonly inbox: Dependencies<'inbox'>['inbox']
  /** The digests of the failed publishes that keep their numbers, by packet id, until their negative PUBREC is sent. */
  readonly failed = new Map<number, PublishDigests>()
  /** The numbers of the publishes that were routed and await their PUBREL, by packet id. */
  readonly routed = new Map<number, number>()
  /** The latest request for a number. Requests end in their order. */
  lastRequest: Promise<void> = Promise.resolve()

  constructor(client: ClientInfo, { inbox }: Dependencies<'inbox'>) {
    this.client = client
    this.inbox = inbox
  }

  /**
   * Call this when a QoS 2 publish is refused with a negative PUBREC. The client retransmits if that PUBREC is lost.
   * The session therefore stores a hash of the message, so that the retransmission gets the same deduplication number.
   */
  refusalSent(owner: SessionHandle, packetId: number): void {
    const digests = this.failed.get(packetId)
    this.failed.delete(packetId)
    if (digests === undefined || this.client.version < 5 || this.client.session.state !== 'open') return
    this.inbox.refuse(owner, packetId, digests).catch(ignore)
  }

  released(packetId: number): void {
    this.routed.delete(packetId)
  }

  /**
   * Tells the session which publishes of the closed connection are complete, so that their retransmissions are only
   * acknowledged. Routing one again would retain it again, and send it to subscribers that came later.
   */
  storeRouted(): Promise<void> | null {
    if (this.routed.size === 0) return null
    return this.inbox.markRouted(this.client.owner!, [...this.routed.values()]).catch(ignore)
  }
}

/** The number of one QoS 2 publish, from its request until the publish has an outcome. */
export class NumberedPublish {
  /** Set if no number could be assigned. */
  failure: Error | null = null
  readonly #inbound: Qos2Inbound
  readonly #owner: SessionHandle
  readonly #held: HeldPublish
  readonly #digests: PublishDigests
  readonly #settle: Published
  #state: 'new' | 'requested' | 'ended' = 'new'
  #assigned: PublishNumber | null = null
  /** Called when the request has ended. */
  #onEnded: (() => void) | null = null

  constructor(inbound: Qos2Inbound, held: HeldPublish, settle: Published) {
    this.#inbound = inbound
    this.#owner = inbound.client.owner!
    this.#held = held
    this.#digests = digestsOf(held.message)
    this.#settle = settle
  }

  /** True for a retransmission whose first attempt is known to be complete. */
  get isRouted(): boolean {
    return this.#assigned?.isRouted === true
  }

  get dedup(): DedupKey {
    const { number, floor, repeated } = this.#assigned!
    return { publisher: this.#owner.inbox, isFirstAttempt: !repeated, number, floor, repeated }
  }

  request(): void {
    if (this.#state !== 'new') return
    this.#state = 'requested'
    const ended = (assigned: PublishNumber | null, failure: Error | null) => {
      this.#state = 'ended'
      this.#assigned = assigned
      this.failure = failure
      this.#onEnded?.()
    }
    const { packetId, dup } = this.#held
    this.#inbound.lastRequest = this.#inbound.inbox.receive(this.#owner, packetId, this.#digests, dup).then(
      (assigned) => ended(assigned, null),
      (error: Error) => ended(null, error),
    )
  }

  awaitNumber(): Wait | null {
    return this.#state === 'ended' ? null : new Wait('qos2-number', (resume) => void (this.#onEnded = resume))
  }

  /** @param isPassed false if the message has not entered the publish stage */
  finish(error: Error | null, matched: number, isPassed: boolean): void {
    if (this.#state === 'requested') {
      this.#onEnded = () => this.finish(error, matched, isPassed)
      return
    }
    this.#state = 'ended'
    const assigned = this.#assigned
    // Despite a failed request, the session may have stored a number.
    if (assigned === null) return this.#failKeepingNumber(error!)
    if (error === null) {
      this.#inbound.routed.set(this.#held.packetId, assigned.number)
      return this.#settle(null, matched)
    }
    if (error instanceof MessageRefused) return this.#refuseFinally(error, assigned)
    // Some subscribers may have the message, and must not get its retransmission too.
    if (assigned.repeated || (isPassed && !isUndelivered(error))) return this.#failKeepingNumber(error)
    this.#release().catch(ignore)
    this.#settle(error, 0)
  }

  #refuseFinally(error: MessageRefused, { repeated }: PublishNumber): void {
    // An MQTT 3.x client gets a normal PUBREC, so its PUBREL releases the number.
    if (this.#inbound.client.version < 5) return this.#settle(error, 0)
    // An earlier attempt may have been routed under other rules.
    if (repeated) return this.#failKeepingNumber(error)
    // The client may reuse the packet id as soon as it has the PUBREC, so the release must be committed first.
    this.#release().then(
      () => this.#settle(error, 0),
      (failure: Error) => this.#failKeepingNumber(failure),
    )
  }

  #failKeepingNumber(error: Error): void {
    this.#inbound.failed.set(this.#held.packetId, this.#digests)
    this.#settle(error, 0)
  }

  #release(): Promise<unknown> {
    return this.#inbound.inbox.release(this.#owner, this.#held.packetId)
  }
}

function ignore(): void {}
