import { Fifo } from '../../base/collections/fifo.ts'
import { BrokerError } from '../../base/errors.ts'
import { exceeds, reaches, thresholds } from '../../domain/thresholds.ts'
import type { Subscribe, Unsubscribe } from '../codec/index.ts'
import type { BackpressureReason, HoldScope } from '../connection/backpressure.ts'
import type { ReadControl } from '../connection/read-control.ts'
import { SubscribeBarrier } from '../connection/subscribe-barrier.ts'
import { QUEUED_BYTES, waitingChangeBytes } from '../memory/input-memory.ts'
import type { Source } from '../routing/publish-completion.ts'
import type { Hold } from '../routing/waiting/call-queues.ts'
import { PublisherQueue, type QueueObserver } from '../routing/waiting/publisher-queue.ts'
import { Wait, type WaitKind } from '../routing/waiting/wait.ts'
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

/** A SUBSCRIBE or UNSUBSCRIBE that the session has not begun. */
interface WaitingChange {
  /** The ticket of the last publish that it waits for. */
  readonly follows: number
  readonly ticket: number
  handle(): void
  count(change: 1 | -1): void
}

export class DroppedForRate extends BrokerError {
  constructor() {
    super('CANCELLED', 'Cannot route a publish: its connection has ended, and its tenant is over a rate quota')
  }
}

/** A queue of one connection. It reports its waits, and stops while the writes of its messages are too many. */
export class LinkedQueue extends PublisherQueue implements Source {
  readonly #link: QueueLink
  readonly #scope: HoldScope

  /** @param scope what a hold of its messages' writes stops, besides the queue */
  constructor(link: QueueLink, scope: HoldScope, observer: QueueObserver) {
    super({
      waitChanged(from, to) {
        if (to?.label) link.hold(to.label, to.queue, 'waiting')
        if (from?.label) link.release(from.label, 'waiting')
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
 * meanwhile. Pings and acknowledgements pass. Subscription changes wait beside the publishes, in their own order, and the
 * {@link SubscribeBarrier} says which of the two goes first.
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
  /** Null until a change has to wait. */
  #changes: Fifo<WaitingChange> | null = null
  #isBeginning = false
  /** The entries that the in-flight limits do not bound. */
  #packets = 0
  #packetBytes = 0
  /** The memory of those entries. */
  #chargedBytes = 0
  #isFull = false
  /** While above 0, publishes wait for the client's earlier connection or its will. */
  #pauses = 0
  /** The holds of those connections, until they have been notified that a publish waits. */
  #earlier: Hold[] | null = null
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
    return this.entries.isEmpty && !this.#changes?.length && this.blocked?.isEmpty !== false
  }

  /** Whether a new publish has something ahead of it. */
  holds(qos: number): boolean {
    const isBlocked = qos > 0 && this.blocked?.isEmpty === false
    return !this.entries.isEmpty || this.#pauses > 0 || this.barrier.isPending() || isBlocked
  }

  /** Whether the session must stay open for a request in the queue, or for one that a publish waits for. */
  get needsSession(): boolean {
    return Boolean(this.#changes?.length) || (this.entries.length > 0 && this.barrier.isPending())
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

  /**
   * Calls `handle` for a SUBSCRIBE or UNSUBSCRIBE, now or after the publishes that it concerns. Changes keep their order,
   * because one may free the quota for the next. Returns false if it must wait, and there is no space for it.
   */
  pushChange(packet: Subscribe | Unsubscribe, bytes: number, handle: () => void): boolean {
    const { barrier } = this
    const follows = barrier.lastMatch(packet)
    if (barrier.isCheckDue()) this.#link.yieldIfExhausted()
    const mustWait = !barrier.hasLeft(follows) || Boolean(this.#changes?.length)
    if (mustWait && this.holdsBack(bytes)) return false
    const ticket = barrier.changeArrived(packet)
    if (mustWait) {
      const memory = waitingChangeBytes(packet, bytes)
      const count = (change: 1 | -1) => this.count(bytes, change, memory)
      count(1)
      this.#changes ??= new Fifo()
      this.#changes.push({ follows, ticket, handle, count })
    } else {
      barrier.begunTicket = ticket
      handle()
    }
    return true
  }

  /** Queues a PUBREL behind the publishes. */
  pushRequest(bytes: number, handle: () => void): void {
    this.count(bytes, 1)
    this.entries.push({
      attempt: () => {
        this.count(bytes, -1)
        if (!this.#isClosed) handle()
        return null
      },
      discard: () => this.count(bytes, -1),
    })
  }

  /** Returns what the publish with this ticket must wait for on its own connection, or null. */
  obstacle(topic: string, ticket: number): Wait | null {
    if (this.#pauses > 0) {
      for (const hold of this.#earlier?.splice(0) ?? []) hold.awaited()
      return this.#ownState('earlier-connection')
    }
    return this.barrier.holds(topic, ticket) ? this.#ownState('subscription-change') : null
  }

  /** Makes all publishes wait for the client's earlier connections. */
  follow(flushed: Promise<void>, holds: Hold[]): void {
    this.#earlier = holds
    this.pause()
    void flushed.then(() => {
      this.#earlier = null
      this.resume()
    })
  }

  /** Drops all publishes if the first waits for a rate. */
  dropIfRated(): void {
    if (this.entries.waitsFor === 'storage-rate') this.entries.discard(new DroppedForRate())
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
    wake?.()
    this.advanced()
  }

  /** @param changesEnded resolves when the subscription changes of the closed session have ended */
  close(changesEnded: Promise<void>): void {
    this.#isClosed = true
    while (this.#changes?.length) this.#changes.shift()!.count(-1)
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
    if (this.#isBeginning) return
    this.#beginChanges()
    const hasSpace = this.#packets <= thresholds.heldPacketsMax / 2 && this.#packetBytes <= thresholds.heldBytesMax / 2
    if (this.#isFull && hasSpace && this.#chargedBytes <= this.#link.memory.shareBytes / 2) {
      this.#isFull = false
      this.#link.continueInput()
    }
    if (this.isEmpty && !this.holds(0)) this.#onIdle()
    this.#link.queueAdvanced()
  }

  #beginChanges(): void {
    const changes = this.#changes
    if (changes === null) return
    this.#isBeginning = true
    while (changes.length > 0 && this.barrier.hasLeft(changes.peek()!.follows) && !this.#link.keepsOrder) {
      const { ticket, handle, count } = changes.shift()!
      count(-1)
      this.barrier.begunTicket = ticket
      handle()
    }
    this.#isBeginning = false
  }

  #ownState(kind: WaitKind): Wait {
    return new Wait(kind, (resume) => void (this.#wake = resume))
  }
}
