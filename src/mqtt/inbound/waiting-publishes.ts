import { Fifo } from '../../base/collections/fifo.ts'
import { type Message, messageBytes } from '../../model/message.ts'
import { MessageBarred, QueueFull } from '../../model/refusals.ts'
import type { BackpressureReason } from '../connection/backpressure.ts'
import type { PublishContext, Published, Source } from '../routing/publish-completion.ts'
import type { Services } from '../services.ts'
import type { AckLink, PublishAcks, Publisher } from './publish-acks.ts'

export interface WaitingPublish {
  message: Message
  context: PublishContext
  /** Returns the error of an earlier publish whose retry this one must not overtake. */
  blockedBy(): Error | null
  done: Published
}

/**
 * Holds one client's QoS 1 and 2 publishes, in order, while the first waits for space in a queue, or is deferred. No subscriber has them
 * yet, and the missing acknowledgements slow the client. Its socket is still read, up to the in-flight limits of
 * {@link PublishAcks}, so that its pings and its own acknowledgements are handled.
 */
export class WaitingPublishes implements Source {
  bytes = 0
  readonly #client: Publisher
  readonly #link: AckLink
  readonly #acks: PublishAcks
  readonly #services: Services<'clock' | 'router'>
  readonly #publishes = new Fifo<WaitingPublish>()
  /** The queue that was last waited for. */
  #full: QueueFull | null = null
  #cancelWait: (() => void) | null = null
  #isDraining = false

  constructor(client: Publisher, link: AckLink, acks: PublishAcks, services: Services<'clock' | 'router'>) {
    this.#client = client
    this.#link = link
    this.#acks = acks
    this.#services = services
  }

  get isEmpty(): boolean {
    return this.#publishes.length === 0
  }

  /** Passes a publish to the publish stage, now or after those that wait. The caller has confirmed the match lease. */
  pass(publish: WaitingPublish): void {
    if (!this.isEmpty || !this.#tryPass(publish)) this.#push(publish)
  }

  /** Takes a publish that the publish stage has just deferred. No other is waiting. */
  defer(publish: WaitingPublish, deferral: Promise<void>): void {
    this.#await(deferral)
    this.#push(publish)
  }

  /** Reads pause too, because the wait is short, and neither a QoS 0 message nor a DISCONNECT should overtake it. */
  #await(deferral: Promise<void>): void {
    this.#link.hold('storage-quota')
    this.hold('storage-quota')
    void deferral.then(() => {
      this.release('storage-quota')
      this.#link.release('storage-quota')
    })
  }

  #push(publish: WaitingPublish): void {
    publish.context.source = this
    this.#publishes.push(publish)
    this.bytes += messageBytes(publish.message)
    if (this.#client.session.state === 'closed') return this.failAll()
    // The in-flight limit is higher now.
    if (this.#publishes.length === 1) queueMicrotask(() => this.#acks.resumeIfBelowLimits())
    this.readsPaused()
  }

  /** Called when the client has reached its in-flight limits. */
  readsPaused(): void {
    if (this.#cancelWait !== null && this.#blocksItself) queueMicrotask(this.#retry)
  }

  /** Refuses all waiting publishes. The error shows that no subscriber has them. */
  failAll(): void {
    this.#endWait()
    while (!this.isEmpty) this.#shift().done(this.#full ?? new MessageBarred('the connection is closed'), 0)
  }

  hold(reason: BackpressureReason, queue?: string): void {
    this.#link.hold(reason, queue, 'waiting')
  }

  release(reason: BackpressureReason): void {
    this.#link.release(reason, 'waiting')
    this.#drain()
  }

  requestBegan(size: number): void {
    this.#link.requestBegan(size)
  }

  requestEnded(size: number): void {
    this.#link.requestEnded(size)
  }

  /** True if the client consumes the full queue, and its acknowledgements are unread behind further publishes. */
  get #blocksItself(): boolean {
    return this.#full !== null && this.#acks.isAtLimit && this.#client.consumes(this.#full.owner)
  }

  readonly #retry = (): void => {
    this.#endWait()
    this.#drain()
  }

  #endWait(): void {
    if (this.#cancelWait === null) return
    this.#cancelWait()
    this.#cancelWait = null
    this.#link.release(this.#full!.reason, 'waiting')
  }

  #drain(): void {
    if (this.#isDraining) return
    this.#isDraining = true
    const { router } = this.#services
    const { tenant } = this.#client
    while (!this.isEmpty && !this.#link.backpressure?.stops('waiting')) {
      const publish = this.#publishes.peek()!
      let hadTurn = false
      let reason: BackpressureReason | null = null
      router.awaitTurn(tenant, publish.message, (error) => {
        hadTurn = true
        if (this.#publishes.peek() === publish) this.#passFirst(publish, error)
        if (reason !== null) this.release(reason)
      })
      if (hadTurn) continue
      reason = router.hasMatchLease(tenant) ? 'heavy-publish' : 'routing-table'
      this.hold(reason)
    }
    this.#isDraining = false
  }

  #passFirst(publish: WaitingPublish, error: Error | null): void {
    // An MQTT 3.x client gets no acknowledgement after a refusal, so it will send all of these again.
    if (this.#acks.isRefusingAll) return this.failAll()
    const obstacle = error ?? publish.blockedBy()
    if (obstacle !== null) return this.#shift().done(this.#full ?? obstacle, 0)
    // The outcome can close the connection, which must not fail this publish a second time.
    const { done } = publish
    publish.done = ignore
    if (!this.#tryPass(publish, done)) publish.done = done
    else if (this.#publishes.peek() === publish) this.#shift()
  }

  /** Returns false if the publish must wait. */
  #tryPass(publish: WaitingPublish, done = publish.done): boolean {
    const { message, context } = publish
    let waits = false
    context.whenFull = !this.isEmpty && this.#blocksItself ? 'overfill' : 'wait'
    const deferral = this.#services.router.pass('client', this.#client.tenant, message, context, (error, matched) => {
      if (!(error instanceof QueueFull) || error.wait === null) return done(error, matched)
      waits = true
      this.#full = error
      this.#cancelWait = error.wait(this.#retry)
      this.hold(error.reason, error.owner)
      this.readsPaused()
    })
    if (deferral !== null) this.#await(deferral)
    return !waits && deferral === null
  }

  #shift(): WaitingPublish {
    const publish = this.#publishes.shift()!
    this.bytes -= messageBytes(publish.message)
    // The publish counts as read now. mqtt.js sends no ping for as long as it receives acknowledgements.
    this.#client.onActivity(this.#services.clock.monotonic())
    return publish
  }
}

function ignore(): void {}
