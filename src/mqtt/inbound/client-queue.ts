import { exceeds, reaches, thresholds } from '../../model/thresholds.ts'
import type { Subscribe } from '../codec/index.ts'
import type { BackpressureReason, HoldScope } from '../connection/backpressure.ts'
import type { ReadControl } from '../connection/read-control.ts'
import { SubscribeBarrier } from '../connection/subscribe-barrier.ts'
import { QUEUED_BYTES } from '../memory/input-memory.ts'
import type { Source } from '../routing/publish-completion.ts'
import { type Entry, PublisherQueue, type QueueObserver } from '../routing/waiting/publisher-queue.ts'
import { Wait } from '../routing/waiting/wait.ts'
import type { AckLink } from './publish-acks.ts'

/** What a client's queue needs from its connection. */
export interface QueueLink extends AckLink {
  /** True while a SUBSCRIBE or UNSUBSCRIBE must not be followed by another, as during its authorization. */
  readonly keepsOrder: boolean
  /** Like `pause` and `resume`, but also after the connection has closed. */
  stopInput(): void
  continueInput(): void
  yieldIfExhausted(): void
  /** Restarts the keep-alive interval. mqtt.js sends no ping for as long as it receives acknowledgements. */
  noteActivity(): void
  /** Called when entries may have left the queue. */
  queueAdvanced(): void
}

/** A queue of one connection. It reports its waits, and stops while the writes of its messages are too many. */
export class LinkedQueue extends PublisherQueue implements Source {
  readonly #link: QueueLink
  readonly #scope: HoldScope

  /** @param scope what a hold of its messages' writes stops, besides the queue */
  constructor(link: QueueLink, scope: HoldScope, observer: QueueObserver) {
    super({
      waitChanged(from, to) {
        if (to?.reason) link.hold(to.reason, to.queue, 'waiting')
        if (from?.reason) link.release(from.reason, 'waiting')
        observer.waitChanged?.(from, to)
      },
      advanced: () => observer.advanced?.(),
    })
    this.#link = link
    this.#scope = scope
  }

  hold(reason: BackpressureReason, queue?: string): void {
    this.pause()
    this.#link.hold(reason, queue, this.#scope)
  }

  release(reason: BackpressureReason): void {
    this.resume()
    this.#link.release(reason, this.#scope)
  }

  requestBegan(size: number): void {
    this.#link.requestBegan(size)
  }

  requestEnded(size: number): void {
    this.#link.requestEnded(size)
  }
}

/**
 * One connection's publishes and requests that cannot be handled as they arrive. The connection goes on reading
 * meanwhile. Pings and acknowledgements pass, and so does a SUBSCRIBE that the {@link SubscribeBarrier} allows.
 *
 * The queue outlives its connection: its publishes are still routed, and only its requests are dropped. It exists only
 * while something waits or a subscription change is pending, and is bounded by {@link holdsBack}.
 */
export class ClientQueue implements QueueObserver, ReadControl {
  readonly entries: LinkedQueue
  readonly barrier = new SubscribeBarrier()
  /** The publishes that wait for space in a receiver. Null until one does. */
  blocked: { readonly isEmpty: boolean; discard(): void } | null = null
  readonly #link: QueueLink
  readonly #onIdle: () => void
  /** The SUBSCRIBEs and UNSUBSCRIBEs among the entries. */
  #requests = 0
  /** The ticket of the latest request that has left the queue. Every remaining entry came after it. */
  #requestTicket = 0
  /** The entries that the in-flight limits do not bound. */
  #packets = 0
  #packetBytes = 0
  /** The memory of those entries. */
  #chargedBytes = 0
  #isFull = false
  /** While above 0, publishes wait for the client's earlier connection or its will. */
  #pauses = 0
  #whenUnpaused: (() => void)[] | null = null
  /** Ends the first entry's wait for the connection's own state. */
  #wake: (() => void) | null = null
  #isClosed = false

  constructor(link: QueueLink, onIdle: () => void) {
    this.#link = link
    this.#onIdle = onIdle
    this.entries = new LinkedQueue(link, 'reads', this)
  }

  get isEmpty(): boolean {
    return this.entries.isEmpty && this.blocked?.isEmpty !== false
  }

  /** Whether a new publish has something ahead of it. */
  holds(qos: number): boolean {
    const isBlocked = qos > 0 && this.blocked?.isEmpty === false
    return !this.entries.isEmpty || this.#pauses > 0 || this.barrier.isPending() || isBlocked
  }

  /** Whether the session must stay open for a request in the queue, or for one that a publish waits for. */
  get needsSession(): boolean {
    return this.#requests > 0 || (this.entries.length > 0 && this.barrier.isPending())
  }

  /** Pauses reads, and returns true, if there is no space for a QoS 0 publish or a request of this size. */
  holdsBack(bytes: number): boolean {
    if (this.#packets === 0) return false
    const isAtBound = reaches('heldPacketsMax', this.#packets) || exceeds('heldBytesMax', this.#packetBytes + bytes)
    if (!isAtBound && this.#chargedBytes + bytes <= this.#link.memory.shareBytes) return false
    if (!this.#isFull) this.#link.stopInput()
    this.#isFull = true
    return true
  }

  /** Counts an entry towards the bound of {@link holdsBack}, and charges it. */
  count(bytes: number, change: 1 | -1, decodedBytes = bytes): void {
    this.#packets += change
    this.#packetBytes += change * bytes
    this.#chargedBytes += change * (QUEUED_BYTES + decodedBytes)
    this.#link.memory.charge(change * (QUEUED_BYTES + decodedBytes))
  }

  /** Whether a SUBSCRIBE can be handled before everything that waits. */
  mayPass(packet: Subscribe): boolean {
    const mayPass = this.#requests === 0 && this.barrier.mayPass(packet)
    if (this.barrier.isCheckDue()) this.#link.yieldIfExhausted()
    return mayPass
  }

  /** Queues a packet other than PUBLISH. `changesSubscriptions` is false for a PUBREL. */
  pushRequest(bytes: number, changesSubscriptions: boolean, handle: () => void, decodedBytes = bytes): void {
    const count = (change: 1 | -1) => {
      this.count(bytes, change, decodedBytes)
      if (changesSubscriptions) this.#requests += change
    }
    const request: Entry = {
      attempt: () => {
        if (changesSubscriptions && !this.#isClosed && this.#link.keepsOrder) return this.#ownState(null)
        count(-1)
        if (!this.#isClosed) handle()
        if (changesSubscriptions) this.#requestTicket = this.barrier.lastTicket
        return null
      },
      discard: () => count(-1),
    }
    count(1)
    this.entries.push(request)
  }

  /**
   * Returns what a publish must wait for on its own connection, or null.
   * @param ticket that of the last subscription change when the publish arrived
   */
  obstacle(ticket: number): Wait | null {
    if (this.#pauses > 0) return this.#ownState('earlier-connection')
    return this.barrier.isPending(Math.max(ticket, this.#requestTicket)) ? this.#ownState(null) : null
  }

  /** Makes all publishes wait until {@link resume}. Calls nest. */
  pause(): void {
    this.#pauses++
  }

  resume(): void {
    if (--this.#pauses > 0) return
    for (const callback of this.#whenUnpaused?.splice(0) ?? []) callback()
    this.wake()
  }

  /** Calls `callback` once the publishes are not paused, in the order of the calls. */
  whenUnpaused(callback: () => void): void {
    if (this.#pauses === 0) callback()
    else (this.#whenUnpaused ??= []).push(callback)
  }

  /** Called when a subscription change has ended, or `keepsOrder` has become false. */
  wake(): void {
    const wake = this.#wake
    this.#wake = null
    if (wake === null) this.advanced()
    else wake()
  }

  /** @param changesEnded resolves when the subscription changes of the closed session have ended */
  close(changesEnded: Promise<void>): void {
    this.#isClosed = true
    this.blocked?.discard()
    void changesEnded.then(() => {
      this.barrier.endAll()
      this.wake()
    })
  }

  waitChanged(_from: Wait | null, to: Wait | null): void {
    if (to === null) this.#link.noteActivity()
  }

  advanced(): void {
    const hasSpace = this.#packets <= thresholds.heldPacketsMax / 2 && this.#packetBytes <= thresholds.heldBytesMax / 2
    if (this.#isFull && hasSpace && this.#chargedBytes <= this.#link.memory.shareBytes / 2) {
      this.#isFull = false
      this.#link.continueInput()
    }
    if (this.isEmpty && !this.holds(0)) this.#onIdle()
    this.#link.queueAdvanced()
  }

  #ownState(reason: Wait['reason']): Wait {
    return new Wait(reason, (resume) => void (this.#wake = resume))
  }
}
