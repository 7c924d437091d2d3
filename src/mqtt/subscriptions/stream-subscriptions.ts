import { sameOptions } from '../../dist/index.ts'
import type { InboxSubscription } from '../../inbox/index.ts'
import { type StreamPosition, startWarning } from '../../stream/index.ts'
import { REASON } from '../codec/index.ts'
import type { Client } from '../connection/client-info.ts'
import type { Dependencies } from '../dependencies.ts'
import type { ClientSender } from '../outbound/client-sender.ts'
import type { Place } from '../outbound/place.ts'
import { type ReplayDependencies, ReplaySender } from '../outbound/replay-sender.ts'
import type { FilterOutcome, FilterRequest } from '../session/effects.ts'
import { failureReason, isTemporaryReason } from '../session/refusals.ts'
import { type PositionDependencies, PositionWriter } from './stream-positions.ts'
import {
  locateStream,
  namesStream,
  STREAM_SUBSCRIPTIONS_MAX,
  type StreamRefusal,
  type StreamRequestDependencies,
  streamOptions,
} from './stream-requests.ts'
import { StreamSubscription, type StreamSubscriptionDependencies } from './stream-subscription.ts'
import { claimPersistent, type Subscribed, type Subscriptions } from './subscriptions.ts'

export type StreamDependencies = PositionDependencies &
  ReplayDependencies &
  StreamRequestDependencies &
  StreamSubscriptionDependencies &
  Dependencies<'table'>

const NOT_AUTHORIZED = 'Not authorized to read this stream with this topic filter'
const OVER_QUOTA: StreamRefusal = {
  refusal: REASON.QUOTA_EXCEEDED,
  reason: 'The session or its tenant has reached its subscription quota',
}

/**
 * Adds stream subscriptions to a session's ordinary ones. It replaces them when the client first names a stream, so
 * other clients pay nothing for it. A stream subscription has no route: it pulls records from a reader.
 */
export class StreamSubscriptions implements Subscriptions {
  readonly ordinary: Subscriptions
  readonly #client: Client
  readonly #deps: StreamDependencies
  readonly #streams = new Map<string, StreamSubscription>()
  readonly #sender: ReplaySender
  /** Null for a clean session, and until there is a subscription. */
  #positions: PositionWriter | null = null
  /** The latest change. Changes run one at a time, so that an UNSUBSCRIBE cannot overtake its SUBSCRIBE. */
  #changing: Promise<unknown> = Promise.resolve()

  constructor(ordinary: Subscriptions, client: Client, sender: ClientSender, deps: StreamDependencies) {
    this.ordinary = ordinary
    this.#client = client
    this.#deps = deps
    this.#sender = new ReplaySender(client, sender, this.#streams, deps)
    sender.sendReplays(this.#sender)
  }

  get size(): number {
    return this.ordinary.size + this.#streams.size
  }

  has(filter: string): boolean {
    return this.#streams.has(filter) || this.ordinary.has(filter)
  }

  list(): Subscribed[] {
    return [...this.ordinary.list(), ...[...this.#streams.values()].map(({ filter, options }) => ({ filter, options }))]
  }

  /** Whether a filter is a stream subscription. One that the session has keeps its kind, whatever the setting is now. */
  handles(filter: string): boolean {
    if (this.#streams.has(filter)) return true
    return namesStream(filter) && this.#client.session.settings!.streamReplay && !this.ordinary.has(filter)
  }

  subscribe(requests: readonly FilterRequest[], place?: Place): Promise<FilterOutcome[]> {
    return split(
      requests,
      ({ filter }) => this.handles(filter),
      (request) => this.#inTurn(() => this.#subscribe(request)),
      (others) => this.ordinary.subscribe(others, place),
    )
  }

  unsubscribe(filters: readonly string[]): Promise<boolean[]> {
    return split(
      filters,
      (filter) => this.handles(filter),
      (filter) => this.#inTurn(() => this.#unsubscribe(filter)),
      (others) => this.ordinary.unsubscribe(others),
    )
  }

  /** Continues the stream subscriptions of a resumed session. */
  resume(subscriptions: readonly InboxSubscription[]): void {
    const resumed = subscriptions.map((subscription) => this.#open(subscription, subscription.position!))
    this.ordinary.whenResumed!(() => {
      for (const subscription of resumed) subscription.isStarted = true
      this.wake()
    })
  }

  /** Starts sending the records of new subscriptions. Call it after their SUBACK. */
  start(outcomes: readonly FilterOutcome[]): void {
    this.ordinary.start?.(outcomes)
    for (const { request, fresh } of outcomes) {
      const subscription = this.#streams.get(request.filter)
      if (fresh && subscription !== undefined) subscription.isStarted = true
    }
    this.wake()
  }

  wake(): void {
    this.#sender.wake()
  }

  advanced(): void {
    this.#positions?.advanced()
  }

  settingsChanged(): void {
    this.ordinary.settingsChanged?.()
  }

  aclChanged(generation: number | null): void {
    this.ordinary.aclChanged?.(generation)
  }

  close(): void {
    this.ordinary.close()
    this.#positions?.close()
    for (const subscription of this.#streams.values()) this.#remove(subscription)
  }

  async settled(): Promise<void> {
    await this.#changing
    await this.ordinary.settled()
  }

  #inTurn<Result>(change: () => Promise<Result>): Promise<Result> {
    const result = this.#changing.then(change)
    this.#changing = result.catch(() => {})
    return result
  }

  async #subscribe(given: FilterRequest): Promise<FilterOutcome> {
    const { tenant, clientId, persistent, traffic } = this.#client
    const { clock, log } = this.#deps
    const request = { ...given, options: streamOptions(given.options), retainHandling: 2 }
    const { filter, refusal } = request
    if (refusal === REASON.NOT_AUTHORIZED) return { request, refusal, fresh: false, reason: NOT_AUTHORIZED }
    if (refusal !== 0) return { request, refusal, fresh: false }
    const beganMs = clock.monotonic()
    const fresh = !this.#streams.has(filter)
    const refused = await this.#add(request)
    if (refused === null) {
      traffic.subscribed(persistent ? 'persistent' : 'transient', clock.monotonic() - beganMs)
      const warning = fresh ? startWarning(filter, request.streamOffset, clock) : null
      if (warning !== null) log.warn({ tenant, clientId, filter, warning }, 'Stream subscription looks mistyped')
      return { request, refusal: 0, fresh }
    }
    // MQTT 3.x cannot carry the reason to the client.
    if (this.#isOpen()) log.warn({ tenant, clientId, filter, reason: refused.reason }, 'Stream subscription refused')
    return { request, fresh: false, ...refused }
  }

  async #add(request: FilterRequest): Promise<StreamRefusal | null> {
    const { filter, options } = request
    const closed = { refusal: REASON.SERVER_UNAVAILABLE, reason: 'The connection has closed' }
    if (!this.#isOpen()) return closed
    const { tenant, persistent, owner } = this.#client
    const known = this.#streams.get(filter)
    const position = await locateStream(this.#deps, tenant, request, known?.stored ?? null, persistent)
    if ('refusal' in position) return position
    if (!this.#isOpen()) return closed
    const overQuota = known === undefined ? this.#claimQuota(filter) : null
    if (overQuota !== null) return overQuota
    if (persistent && (known === undefined || !sameOptions(known.options, options))) {
      try {
        const [outcome] = await this.#deps.inbox.subscribe(owner!, [{ filter, options, pending: false, position }])
        if (outcome === 'quota') return OVER_QUOTA
      } catch (error) {
        const refusal = failureReason(error)
        return { refusal, reason: `The session cannot be stored${isTemporaryReason(refusal) ? ' now' : ''}` }
      }
    }
    if (known !== undefined) known.setOptions(options)
    else if (this.#isOpen()) this.#open(request, position)
    return null
  }

  #claimQuota(filter: string): StreamRefusal | null {
    const { session, persistent, quota } = this.#client
    if (this.#streams.size >= STREAM_SUBSCRIPTIONS_MAX) {
      const reason = `A session may have at most ${STREAM_SUBSCRIPTIONS_MAX} stream subscriptions`
      return { refusal: REASON.QUOTA_EXCEEDED, reason }
    }
    const { filtersPerSessionMax, filterBytesPerSessionMax } = session.settings!
    const bytes = this.list().reduce((sum, each) => sum + Buffer.byteLength(each.filter), Buffer.byteLength(filter))
    if (this.size >= filtersPerSessionMax || bytes > filterBytesPerSessionMax) return OVER_QUOTA
    return (persistent ? claimPersistent(quota, filter) : quota.totals.transientSubscriptions.fits())
      ? null
      : OVER_QUOTA
  }

  async #unsubscribe(filter: string): Promise<boolean> {
    const { persistent, owner, traffic } = this.#client
    traffic.unsubscribes[persistent ? 1 : 0]!++
    const wasStored = persistent && (await this.#deps.inbox.unsubscribe(owner!, [filter]))[0]!
    const subscription = this.#streams.get(filter)
    if (subscription !== undefined) this.#remove(subscription)
    return wasStored || subscription !== undefined
  }

  #open(subscribed: Subscribed, position: StreamPosition): StreamSubscription {
    const { persistent, owner } = this.#client
    const subscription = new StreamSubscription(this.#client, this, this.#deps, subscribed, position)
    this.#streams.set(subscribed.filter, subscription)
    if (persistent) this.#positions ??= new PositionWriter(owner!, this.#streams, this.#deps)
    else this.#countTransient(1)
    return subscription
  }

  #remove(subscription: StreamSubscription): void {
    this.#streams.delete(subscription.filter)
    subscription.close()
    if (!this.#client.persistent) this.#countTransient(-1)
  }

  #countTransient(change: 1 | -1): void {
    this.#client.traffic.addSubscriptions(change)
    this.#deps.table.countStream(this.#client.tenant, change)
  }

  #isOpen(): boolean {
    return this.#client.session.state === 'open'
  }
}

/** Handles the items that name a stream one by one, and all others in one call. The results keep the items' order. */
async function split<Item, Result>(
  items: readonly Item[],
  isStream: (item: Item) => boolean,
  handleStream: (item: Item) => Promise<Result>,
  handleOthers: (items: Item[]) => Promise<Result[]>,
): Promise<Result[]> {
  const kinds = items.map(isStream)
  const others = items.filter((_, i) => !kinds[i])
  const [streamResults, otherResults] = await Promise.all([
    Promise.all(items.filter((_, i) => kinds[i]).map(handleStream)),
    others.length === 0 ? [] : handleOthers(others),
  ])
  let [nextStream, nextOther] = [0, 0]
  return kinds.map((kind) => (kind ? streamResults[nextStream++]! : otherResults[nextOther++]!))
}
