import type { Clock } from '../../../base/time/clock.ts'
import type { HybridClock } from '../../../base/time/hlc.ts'
import type { TenantId } from '../../../domain/ids.ts'
import { type Message, messageBytes, unpoolMessage } from '../../../domain/message.ts'
import type { EventBus } from '../../../events/index.ts'
import { type QuotaIndex, storageRates } from '../../../tenant/index.ts'
import type { RateName } from '../../../tenant/quota/resources.ts'
import type { Broadcast } from '../broadcast/broadcast.ts'
import type { SessionBroadcasts } from '../broadcast/session-broadcasts.ts'
import type { Topics } from '../lookup/topics.ts'
import { ORIGINS, type OriginName } from '../origins.ts'
import type { PublishContext, Published } from '../publish-completion.ts'
import type { Retainer } from '../retain/retainer.ts'
import type { Entry, PublisherQueue } from './publisher-queue.ts'
import { Wait, type WaitKind } from './wait.ts'

/** After a wait has timed out, the publisher's messages that need the same thing fail immediately for this many ms. */
const TIMEOUT_SHARED_MS = 1_000

/** What a queued publish needs from its process. */
export interface QueueStage {
  readonly router: {
    readonly broadcasts: SessionBroadcasts
    readonly retainer: Retainer
    readonly topics: Topics
    hasMatchLease(tenant: TenantId): boolean
    awaitMatchLease(tenant: TenantId, message: Message, done: (error: Error | null) => void): void
    turn(tenant: TenantId, topic: string, takesTime: boolean): Wait | null
    pass(origin: OriginName, tenant: TenantId, message: Message, context: PublishContext, done: Published): Wait | null
    retain(tenant: TenantId, message: Message): Promise<unknown>
  }
  readonly clock: Pick<Clock, 'monotonic' | 'now'>
  readonly hlc: Pick<HybridClock, 'next'> | undefined
  readonly quotas: Pick<QuotaIndex, 'of'>
  readonly events: Pick<EventBus, 'drop'>
  /** Counts the queued publishes, to number them in the order of their arrival. */
  arrivals: number
  /** True during an orderly stop. A call does not wait for a rate then. */
  isStopping: boolean
}

/**
 * An authorized message in its publisher's queue, with the waits that all origins share: for the match lease, the
 * storage rates, its turn, and whatever the publish stage defers it for.
 *
 * A message takes effect when it leaves the queue, so it gets its timestamp then. Its expiry still runs from its arrival.
 */
export abstract class QueuedPublish implements Entry {
  readonly bytes: number
  hasWaited = false
  readonly message: Message
  protected readonly stage: QueueStage
  protected readonly tenant: TenantId
  protected readonly context: PublishContext
  readonly #origin: OriginName
  readonly #arrivedMs: number
  readonly #expirySeconds: number
  /** For a message of a batch: the rates that the batch may overdraw. */
  readonly #overdrawable: readonly RateName[] | null
  /** The outcome of the wait for the match lease. It is kept during the wait for a turn, but no longer. */
  #lease: Error | true | null = null
  #hasTurn = false
  #hasReadAhead = false

  constructor(stage: QueueStage, origin: OriginName, tenant: TenantId, message: Message, context: PublishContext) {
    this.stage = stage
    this.tenant = tenant
    this.message = unpoolMessage(message)
    this.context = context
    this.bytes = messageBytes(message)
    this.#origin = origin
    this.#arrivedMs = stage.clock.monotonic()
    this.#expirySeconds = message.expirySeconds
    this.#overdrawable = origin === 'api' ? stage.quotas.of(tenant).overdrawable : null
    context.arrival = ++stage.arrivals
  }

  /** Receives the outcome, once. */
  protected abstract finish(error: Error | null, matched: number): void

  discard(error: Error): void {
    this.finish(error, 0)
  }

  readAhead(): void {
    const { tenant, message, context } = this
    if (this.#hasReadAhead || !message.retain || (message.qos === 0 && this.#origin === 'client')) return
    this.#hasReadAhead = true
    this.stage.router.retainer.readAhead(tenant, message, context)
  }

  mayJoin(broadcast: Broadcast): boolean {
    return this.stage.router.broadcasts.mayJoin(broadcast, this.message)
  }

  attempt(queue: PublisherQueue): Wait | null {
    const isStored = this.#isStoredByPrefix
    const obstacle = isStored ? null : (this.#awaitLease(queue) ?? this.#awaitRates() ?? this.#awaitTurn())
    const outcome = obstacle ?? this.refusal() ?? this.#pass(queue, isStored)
    if (!(outcome instanceof Error)) return outcome
    this.finish(outcome, 0)
    return null
  }

  /** Returns why the message may not be routed after all. It is called right before that. */
  protected abstract refusal(): Error | null

  /** Hands the message to the publish stage. */
  protected pass(done: Published = this.finish.bind(this)): Wait | null {
    return this.stage.router.pass(this.#origin, this.tenant, this.message, this.context, done)
  }

  /** True if the message was given a turn together with its rates. */
  protected get hadTurn(): boolean {
    return false
  }

  /** A message under a prefix such as `$delayed/` is not matched now, and its expiry has not begun. */
  get #isStoredByPrefix(): boolean {
    const prefix = this.stage.router.topics.activePrefix(this.tenant, this.message.topic)
    return prefix?.kind === 'storing' && ORIGINS[this.#origin].prefixes !== 'ignore'
  }

  #awaitLease(queue: PublisherQueue): Wait | Error | null {
    const { router } = this.stage
    if (this.#lease instanceof Error) return this.#timedOut(queue, 'match-lease', this.#lease)
    if (this.message.qos === 0 || this.#lease || router.hasMatchLease(this.tenant)) return null
    const wait = new Wait('match-lease', (resume) =>
      router.awaitMatchLease(this.tenant, this.message, (error) => {
        this.#lease = error ?? true
        resume()
      }),
    )
    return this.#recentTimeout(queue, wait) ?? wait
  }

  /** The rates of storage are charged when a message is routed, so one that has waited must meet them again. */
  #awaitRates(): Wait | Error | null {
    const use = this.stage.quotas.of(this.tenant)
    const { rates } = ORIGINS[this.#origin]
    if (!use.slowed || !this.hasWaited || rates === 'exempt' || rates === 'wait') return null
    const spent = use.spent(storageRates(this.message.retain, true), this.#overdrawable)
    if (spent === null) return null
    if (this.#overdrawable !== null || (rates === 'refuse' && this.stage.isStopping)) return use.refusal(spent)
    this.#lease = null
    return new Wait('storage-rate', (release) => {
      const publisher = { release }
      use.hold(publisher)
      return () => use.release(publisher)
    })
  }

  /** The messages that go on at the end of a broadcast need no turn, unless they add writes now. They would lose their order. */
  #awaitTurn(): Wait | null {
    if (this.#hasTurn || (this.hadTurn && !this.hasWaited)) return null
    if (this.stage.router.broadcasts.isReleased(this.tenant, this.message)) return null
    const wait = this.stage.router.turn(this.tenant, this.message.topic, this.hasWaited)
    this.#hasTurn = wait !== null
    return wait
  }

  #pass(queue: PublisherQueue, isStored: boolean): Wait | Error | null {
    const { context } = this
    this.#lease = null
    this.#hasTurn = false
    if (context.storedSizes instanceof Error) this.#timedOut(queue, 'retained-read', context.storedSizes)
    if (this.hasWaited && !this.#renew(isStored)) return this.#expire()
    context.broadcast = queue.broadcast
    const wait = this.pass()
    queue.broadcast = context.broadcast
    return wait && (this.#recentTimeout(queue, wait) ?? wait)
  }

  /**
   * Gives the message the current timestamp, and deducts its wait from its expiry. Returns false if it has expired. A
   * message that was accepted earlier keeps its timestamp, and so does a command whose deadline counts from it.
   */
  #renew(isStored: boolean): boolean {
    const { message } = this
    const { hlc, clock } = this.stage
    const isNew = ORIGINS[this.#origin].isRefusable && this.context.retried === undefined
    if (hlc === undefined || !(isNew || this.context.followsHold) || message.withdrawEarlyMs !== undefined) return true
    message.timestamp = hlc.next(clock.now())
    if (this.#expirySeconds <= 0 || isStored || !isNew) return true
    const waitedSeconds = (clock.monotonic() - this.#arrivedMs) / 1_000
    const isAlive = waitedSeconds < this.#expirySeconds
    message.expirySeconds = isAlive ? Math.max(1, Math.round(this.#expirySeconds - waitedSeconds)) : 0
    return isAlive
  }

  /** An expired message reaches no subscriber. With RETAIN, it still replaces the value before it. */
  #expire(): null {
    const { tenant, message } = this
    this.stage.events.drop('expired', tenant, message.publisher, message.topic, message.qos)
    const replaced = message.retain ? this.stage.router.retain(tenant, message) : null
    if (replaced === null) this.finish(null, 1)
    else replaced.then(() => this.finish(null, 1), this.discard.bind(this))
    return null
  }

  #timedOut(queue: PublisherQueue, kind: WaitKind, error: Error): Error {
    queue.timeout = { kind, error, untilMs: this.stage.clock.monotonic() + TIMEOUT_SHARED_MS }
    return error
  }

  #recentTimeout({ timeout }: PublisherQueue, { kind }: Wait): Error | null {
    return timeout?.kind === kind && this.stage.clock.monotonic() < timeout.untilMs ? timeout.error : null
  }
}
