import { QueueFull } from '../../domain/refusals.ts'
import type { Dependencies } from '../dependencies.ts'
import type { PublishContext, Published } from '../routing/publish-completion.ts'
import type { PublisherQueue } from '../routing/waiting/publisher-queue.ts'
import { QueuedPublish } from '../routing/waiting/queued-publish.ts'
import { Wait } from '../routing/waiting/wait.ts'
import type { BlockedPublishes } from './blocked-publishes.ts'
import { type ClientQueue, DroppedForRate, type LinkedQueue, type QueueLink } from './client-queue.ts'
import type { HeldPublish } from './packet-loader.ts'
import type { PublishAcks, Publisher } from './publish-acks.ts'
import type { NumberedPublish } from './qos2-inbound.ts'

/** The connection that a queued publish came from. */
export interface PublishHome {
  readonly client: Publisher
  readonly link: QueueLink
  readonly deps: Dependencies<'dist' | 'router'>
  readonly acks: PublishAcks
  /** Returns the publishes of `queue` that wait for space in a receiver. */
  blockedOf(queue: ClientQueue): BlockedPublishes
}

/** A PUBLISH packet in its client's queue. It was authorized, counted and given its place among the acknowledgements. */
export class ClientPublish extends QueuedPublish {
  /** Set for a persistent session's QoS 2 publish. */
  numbered: NumberedPublish | null = null
  /** A wait that began before the publish was queued. */
  firstWait: Wait | null = null
  readonly #home: PublishHome
  readonly #queue: ClientQueue
  readonly #packetId: number
  readonly #done: Published
  /** Its place among the acknowledgements. */
  readonly #position: number
  /** Its place among its client's publishes and subscription changes. */
  readonly #ticket: number
  /** The topic that subscription changes are compared with. Null once the publish has left the client's queue. */
  #barrierTopic: string | null
  /** Set once the publish is among the blocked ones. */
  #blocked: BlockedPublishes | null = null
  /** A wait that the publish's arrival has begun: for storing the refusals on its topic, or for a starting node's routes. */
  #preparation: Wait | null
  #isPassed = false

  /** @param done for QoS 1 and 2, the acknowledgement that was reserved last */
  constructor(
    home: PublishHome,
    queue: ClientQueue,
    { message, packetId }: HeldPublish,
    barrierTopic: string,
    context: PublishContext,
    done: Published,
  ) {
    super(home.deps.router.queueStage, 'client', home.client.tenant, message, context)
    this.#home = home
    this.#queue = queue
    this.#packetId = packetId
    this.#done = done
    this.#position = message.qos === 0 ? 0 : home.acks.nextPosition - 1
    this.#ticket = queue.barrier.publishArrived(barrierTopic)
    this.#barrierTopic = barrierTopic
    this.#preparation = this.#prepare()
    this.#count(1)
  }

  override attempt(queue: PublisherQueue): Wait | null {
    const wait = this.#blocked === null ? this.#attemptFirst(queue) : this.#attemptRouting(queue)
    if (wait !== null) return wait
    if (queue !== this.#queue.entries) this.#home.link.noteActivity()
    this.#count(-1)
    return null
  }

  override discard(error: Error): void {
    this.#count(-1)
    const { topic, qos, publisher } = this.message
    if (error instanceof DroppedForRate) this.stage.events.drop('rate', this.tenant, publisher, topic, qos)
    else if (qos === 0) this.stage.events.drop('unavailable', this.tenant, publisher, topic, qos)
    this.finish(error, 0)
  }

  #attemptFirst(queue: PublisherQueue): Wait | null {
    const { firstWait } = this
    this.firstWait = null
    const obstacle =
      firstWait ??
      this.#queue.obstacle(this.#barrierTopic!, this.#ticket) ??
      this.#takePreparation() ??
      this.numbered?.awaitNumber()
    if (obstacle) return obstacle
    const burst = this.message.qos === 0 ? null : this.#home.acks.awaitBurst(this.#position)
    if (burst !== null) return burst
    const isBehindBlocked = this.message.qos > 0 && this.#queue.blocked?.isEmpty === false
    const wait = isBehindBlocked ? null : this.#attemptRouting(queue)
    if (!isBehindBlocked && wait?.kind !== 'full-receiver') return wait
    this.#blocked = this.#home.blockedOf(this.#queue)
    this.firstWait = wait
    this.#blocked.push(this)
    return null
  }

  #prepare(): Wait | null {
    const { deps, acks } = this.#home
    const { topic, qos } = this.message
    if (qos > 0) {
      const stored = acks.refusals?.store(topic) ?? null
      return stored && Wait.for('stored-refusals', stored)
    }
    // A node that has just started may still be loading the subscriptions. If that times out, the message goes to those
    // that are known so far.
    if (!deps.dist.isStarting?.(this.tenant)) return null
    return new Wait('first-routes', (resume) => deps.dist.awaitMatchLease(this.tenant, this.bytes, resume))
  }

  #takePreparation(): Wait | null {
    const wait = this.#preparation
    this.#preparation = null
    return wait?.kind === 'first-routes' && !this.#home.deps.dist.isStarting?.(this.tenant) ? null : wait
  }

  #attemptRouting(queue: PublisherQueue): Wait | null {
    const { firstWait, numbered, context } = this
    this.firstWait = null
    if (firstWait !== null) return firstWait
    const failure = numbered?.failure ?? this.refusal()
    if (failure !== null || numbered?.isRouted) {
      this.finish(failure, 1)
      return null
    }
    if (numbered !== null) context.dedup = numbered.dedup
    context.source = queue as LinkedQueue
    return super.attempt(queue)
  }

  /** A publish must not overtake the retry of an earlier one that has failed. */
  protected refusal(): Error | null {
    const { topic, qos } = this.message
    const earlier = qos === 0 ? null : this.#home.acks.refusalFor(this.#packetId, topic, this.#position)
    return earlier && (this.#blocked?.full ?? earlier)
  }

  protected override pass(): Wait | null {
    let full: QueueFull | null = null
    const mayWait = this.message.qos > 0 && this.#home.client.session.state !== 'closed'
    this.context.whenFull = mayWait ? (this.#blocked?.whenFull ?? 'wait') : 'refuse'
    this.#isPassed = true
    const deferral = super.pass((error, matched) => {
      if (error instanceof QueueFull && error.wait !== null) full = error
      else this.finish(error, matched)
    })
    const wait = full === null ? deferral : this.#home.blockedOf(this.#queue).await(full)
    this.#isPassed = wait === null
    return wait
  }

  protected finish(error: Error | null, matched: number): void {
    if (this.numbered === null) this.#done(error, matched)
    else this.numbered.finish(error, matched, this.#isPassed)
  }

  #count(change: 1 | -1): void {
    if (this.#barrierTopic === null) return
    if (change < 0) this.#queue.barrier.publishLeft(this.#barrierTopic, this.#ticket)
    if (this.message.qos === 0) this.#queue.count(this.bytes, change)
    if (change < 0) this.#barrierTopic = null
  }
}
