import { isPromise } from '../../base/scheduling/is-promise.ts'
import type { QoS } from '../../domain/message.ts'
import { exceeds, thresholds } from '../../domain/thresholds.ts'
import { isShared } from '../../domain/topic.ts'
import type { InboxSubscription } from '../../inbox/index.ts'
import type { Permissions, SubscribeDecision } from '../../plugin/index.ts'
import type { RateQuota } from '../../tenant/index.ts'
import { REASON, type Subscribe } from '../codec/index.ts'
import type { Client } from '../connection/client-info.ts'
import { pauseUntil, type ReadControl, type RequestLimit } from '../connection/read-control.ts'
import type { Dependencies } from '../dependencies.ts'
import { changeBytes } from '../memory/input-memory.ts'
import type { ClientEvents } from '../metrics/client-events.ts'
import type { ClientSender } from '../outbound/client-sender.ts'
import type { Place } from '../outbound/place.ts'
import type { RetainedStream } from '../outbound/retained-stream.ts'
import type { FilterOutcome, FilterRequest, Input } from '../session/effects.ts'
import { isTemporaryReason, RETRY_DELAY_MS } from '../session/refusals.ts'
import { type AdminSubscription, checkAdminSubscription } from '../session/subscriptions.ts'
import { checkInBatches, deniedOf, deniedShares, deniedUnsubscribes, reportDenied } from './acl-checks.ts'
import { checkDeclaredGroup } from './declared-groups.ts'
import { type PersistentDependencies, PersistentSubscriptions } from './persistent-subscriptions.ts'
import { mayReplay, namesStream } from './stream-requests.ts'
import { type StreamDependencies, StreamSubscriptions } from './stream-subscriptions.ts'
import { hasCapacityFor, type Subscribed, type Subscriptions } from './subscriptions.ts'
import { type TransientDependencies, TransientSubscriptions } from './transient-subscriptions.ts'

/**
 * Maximum time that a SUBSCRIBE waits for the tenant's rate limit before it is refused. The wait also slows down a
 * client that retries as soon as it is refused.
 */
const RATE_WAIT_MS = 1_000

const NONE: readonly Subscribed[] = []

export type SubscriptionDependencies = PersistentDependencies &
  StreamDependencies &
  TransientDependencies &
  Dependencies<'auth' | 'scheduler'> & { clientEvents: Pick<ClientEvents, 'subscribed' | 'unsubscribed'> }

/**
 * What the subscription handler needs from a client: a method `step` for passing the results of SUBSCRIBE and
 * UNSUBSCRIBE to the client's session state machine.
 */
interface SubscribingClient extends Client {
  step(input: Extract<Input, { type: 'subscribe' | 'subscribed' | 'unsubscribed' }>): void
}

/**
 * The connection's backpressure controls that SUBSCRIBE and UNSUBSCRIBE use: pausing reads, and counting the filters in
 * progress.
 */
interface SubscribeFlowControl extends ReadControl, RequestLimit {
  readonly paused: boolean
  readonly subscribeTicket: number
  subscribeEnded(ticket: number, filters: number, bytes: number): void
}

/**
 * Changes the subscriptions of one open session: for the client's SUBSCRIBE and UNSUBSCRIBE packets, for an operator,
 * and when the ACL changes. It applies the client's permissions and the tenant's rate limits.
 */
export class SubscriptionHandler {
  #subscriptions: Subscriptions
  /** Subscriptions that an ACL change removed. They are restored if the ACL allows them again. */
  #revoked = NONE
  /** True once current usage has confirmed that the tenant is at a quota. This client then causes no more queries. */
  #isQuotaConfirmed = false
  readonly #client: SubscribingClient
  readonly #reads: SubscribeFlowControl
  readonly #sender: ClientSender
  readonly #deps: SubscriptionDependencies

  /** @param resumed the stored subscriptions of a resumed session */
  constructor(
    client: SubscribingClient,
    reads: SubscribeFlowControl,
    sender: ClientSender,
    deps: SubscriptionDependencies,
    resumed: readonly InboxSubscription[],
  ) {
    this.#client = client
    this.#reads = reads
    this.#sender = sender
    this.#deps = deps
    // Check permissions at delivery even if the persistent session has no subscriptions left. Its queue may still hold
    // messages that the client is no longer allowed to receive.
    if (client.persistent) sender.filtersDeliveries = client.session.identity!.permissions.filtersDeliveries === true
    const hasStreams = resumed.some(hasPosition)
    const ordinary = hasStreams ? resumed.filter((subscription) => !hasPosition(subscription)) : resumed
    this.#subscriptions = client.persistent
      ? new PersistentSubscriptions(client, sender, deps, ordinary)
      : new TransientSubscriptions(client, reads, sender, deps)
    if (hasStreams) this.#withStreams().resume(resumed.filter(hasPosition))
  }

  get subscriptions(): Subscriptions {
    return this.#subscriptions
  }

  /**
   * Checks each topic filter of a SUBSCRIBE against the client's permissions. Then passes the packet to the session
   * state machine, together with which filters are allowed.
   */
  authorize(packet: Subscribe): void {
    const client = this.#client
    this.#reads.requestBegan(packet.subscriptions.length, changeBytes(packet.subscriptions))
    this.#startFilteringIfNeeded()
    const { permissions } = client.session.identity!
    const decided = (allowed: SubscribeDecision[]) => client.step({ type: 'subscribe', packet, allowed })
    if (permissions.all) return decided(packet.subscriptions.map(() => true))
    const { filtersPerSubscribeMax: max } = client.session.settings!
    // Topic filters beyond the maximum number per SUBSCRIBE are refused without an authorization check, because each
    // check may be a webhook call.
    const decisions = checkInBatches(
      client,
      packet.subscriptions,
      ({ filter, qos }, i) => i < max && this.#maySubscribe(filter, qos),
    )
    if (isPromise(decisions)) pauseUntil(this.#reads, client, decisions, decided)
    else decided(decisions)
  }

  /**
   * Subscribes the client to the filters of an authorized SUBSCRIBE, and passes the outcomes to the session state
   * machine, which sends the SUBACK.
   */
  subscribe(packetId: number, filters: readonly FilterRequest[]): void {
    const { auth, clock, clientEvents } = this.#deps
    const { generation } = auth
    // Reads pause during an authorization, so no later SUBSCRIBE has begun.
    const ticket = this.#reads.subscribeTicket
    const retryAtMs = clock.monotonic() + RETRY_DELAY_MS
    const place = this.#beginPlace()
    const finish = (outcomes: readonly FilterOutcome[]) => {
      this.#acknowledge(place, packetId, outcomes)
      clientEvents.subscribed(this.#client, outcomes)
      this.#reads.subscribeEnded(ticket, outcomes.length, changeBytes(filters))
      this.enforceAclSince(generation)
    }
    this.#subscribeWithinRate(filters, place)
      .then((outcomes) => {
        const delayMs = outcomes.some(({ refusal }) => isTemporaryReason(refusal)) ? retryAtMs - clock.monotonic() : 0
        if (delayMs > 0) clock.after(delayMs, () => finish(outcomes))
        else finish(outcomes)
      })
      .catch((error: unknown) => this.#client.closeOnError(error))
  }

  /** Removes the subscriptions of an UNSUBSCRIBE that the client's permissions allow it to remove. */
  unsubscribe(packetId: number, filters: readonly string[]): void {
    const client = this.#client
    const { permissions } = client.session.identity!
    this.#reads.requestBegan(0, changeBytes(filters))
    if (permissions.unsubscribe === undefined || permissions.all)
      return this.#unsubscribeExcept(packetId, filters, null)
    pauseUntil(this.#reads, client, deniedUnsubscribes(client, this.#deps.clock, filters), (denied) => {
      if (client.session.state !== 'open') return
      if (denied === null) {
        return void client.disconnect(
          REASON.SERVER_UNAVAILABLE,
          'Cannot unsubscribe now: authorization is not available',
        )
      }
      for (const filter of denied) {
        this.#deps.events.report('unsubscribe.denied', client.tenant, client.clientId, REASON.NOT_AUTHORIZED, {
          filter,
          user: client.session.identity!.user,
        })
      }
      this.#unsubscribeExcept(packetId, filters, denied)
    })
  }

  /**
   * Subscribes for an operator, as if the client had sent a SUBSCRIBE: its permissions apply and retained messages are
   * sent. Resolves with the SUBACK reason code, or null if the connection closed meanwhile.
   */
  async subscribeOnBehalf(subscription: AdminSubscription): Promise<number | null> {
    const { session } = this.#client
    const { permissions } = session.identity!
    const { generation } = this.#deps.auth
    this.#startFilteringIfNeeded()
    const allowed = permissions.all || (await this.#maySubscribe(subscription.filter, subscription.qos))
    if (session.state !== 'open') return null
    const request = checkAdminSubscription(subscription, allowed, session.settings!)
    const place = this.#beginPlace()
    const outcomes = await this.#add([request], place)
    this.#acknowledge(place, 0, outcomes)
    this.enforceAclSince(generation)
    return outcomes[0]!.refusal || outcomes[0]!.request.options.qos
  }

  /**
   * Checks the client against the current ACL. Closes its connection if the user is revoked, and otherwise removes denied
   * subscriptions. Subscriptions that are allowed again are restored, because the client was never told of their removal.
   */
  enforceAcl(): void {
    const client = this.#client
    const { tenant, clientId, session } = client
    if (session.state !== 'open') return
    const { permissions } = session.identity!
    if (permissions.revoked === true)
      return void client.disconnect(REASON.NOT_AUTHORIZED, "The user's access was revoked")
    if (this.#subscriptions.size + this.#revoked.length > 0) this.#startFilteringIfNeeded()
    if (this.#sender.filtersDeliveries) this.#subscriptions.aclChanged?.(this.#deps.auth.generation)
    this.#streams?.wake() // A stream subscription checks the ACL itself before it sends.
    if (permissions.atHand !== true) return
    this.#restoreAllowed(permissions)
    const subscriptions = this.#ordinary.list()
    const denied = client.persistent ? deniedShares(permissions, subscriptions) : deniedOf(permissions, subscriptions)
    if (denied.length === 0) return
    this.#revoked = [...this.#revoked, ...denied]
    const { events, log } = this.#deps
    reportDenied(events, client, denied)
    this.#subscriptions.unsubscribe(denied.map(({ filter }) => filter)).catch((error: unknown) => {
      log.warn(
        { err: error, tenant, clientId },
        'Closing connection: could not remove a subscription that is no longer authorized',
      )
      // If a subscription that the ACL now denies cannot be removed, disconnect the client: its subscriptions are
      // checked against the ACL again when it reconnects.
      void client.disconnect(
        REASON.SERVER_UNAVAILABLE,
        'A subscription that is no longer authorized could not be removed',
      )
    })
  }

  /**
   * The ACL can change while a request is in progress, after the request was authorized. If it has changed, this checks
   * the client's subscriptions against the new ACL.
   * @param generation the ACL's version when the request was authorized
   */
  enforceAclSince(generation: number): void {
    if (generation !== this.#deps.auth.generation) this.enforceAcl()
  }

  /** Applies the permissions that the client got by re-authenticating, or from a changed tenant setting. */
  permissionsReplaced(): void {
    if (this.#sender.filtersDeliveries) this.#subscriptions.aclChanged?.(null)
    this.enforceAcl()
  }

  get #streams(): StreamSubscriptions | null {
    return this.#subscriptions instanceof StreamSubscriptions ? this.#subscriptions : null
  }

  get #ordinary(): Subscriptions {
    return this.#streams?.ordinary ?? this.#subscriptions
  }

  #withStreams(): StreamSubscriptions {
    const streams =
      this.#streams ?? new StreamSubscriptions(this.#subscriptions, this.#client, this.#sender, this.#deps)
    this.#subscriptions = streams
    return streams
  }

  #maySubscribe(filter: string, qos: QoS): SubscribeDecision | Promise<SubscribeDecision> {
    const { permissions } = this.#client.session.identity!
    const isStream = namesStream(filter) && this.#withStreams().handles(filter)
    return isStream ? mayReplay(permissions, filter, qos) : permissions.subscribe(filter, qos)
  }

  /** The stream exists from {@link #beginPlace} until that place is finished. */
  get #retained(): RetainedStream {
    return this.#sender.retained!
  }

  #beginPlace(): Place {
    this.#sender.catchUp()
    const { order } = this.#sender.expectRetained(this.#ordinary)
    const place = order.begin(false)
    if (!this.#client.persistent) order.locate(place, 0)
    return place
  }

  #acknowledge(place: Place, packetId: number, outcomes: readonly FilterOutcome[]): void {
    this.#retained.acknowledge(place, () => this.#client.step({ type: 'subscribed', packetId, outcomes }))
    this.#subscriptions.start?.(outcomes)
    for (const { request, refusal } of outcomes)
      if (isTemporaryReason(refusal)) this.#retained.pending.abandon(request.filter)
    this.#retained.finish(place)
  }

  #add(filters: readonly FilterRequest[], place: Place): Promise<FilterOutcome[]> {
    let failure: FilterOutcome | undefined
    return this.#inSlices(filters, async (slice) => {
      // A temporary failure closes the connection, so the remaining filters need not wait for their own.
      if (failure !== undefined) return slice.map((request) => ({ ...failure!, request, fresh: false }))
      if (slice.some(({ filter }) => namesStream(filter))) this.#withStreams()
      const requests = slice.map((each) => checkDeclaredGroup(each, this.#client, this.#deps))
      for (const { filter, refusal } of requests)
        if (refusal === 0 && !isShared(filter)) this.#retained.addFilter(place, filter)
      const outcomes = await this.#subscriptions.subscribe(requests, place)
      failure = outcomes.find(({ refusal }) => isTemporaryReason(refusal))
      return outcomes
    })
  }

  /**
   * Applies the filters of one packet. Many filters take turns with other work, one slice after another. Reads pause
   * meanwhile, so that no later packet overtakes them. The result is incomplete if the connection closes.
   */
  #inSlices<Filter, Result>(
    filters: readonly Filter[],
    apply: (slice: readonly Filter[]) => Promise<Result[]>,
  ): Promise<Result[]> {
    if (!exceeds('filtersPerTurn', filters.length)) return apply(filters)
    const { session, tenant } = this.#client
    const applyAll = async () => {
      const results: Result[] = []
      while (results.length < filters.length) {
        await this.#deps.scheduler.turn('live', tenant)
        if (session.state === 'closed') break
        results.push(...(await apply(filters.slice(results.length, results.length + thresholds.filtersPerTurn))))
      }
      return results
    }
    this.#reads.pause()
    return applyAll().finally(() => this.#reads.resume())
  }

  /**
   * The client's permissions may allow a subscription while denying some of the topics that it matches. If so, this
   * turns on a permission check for each delivered message.
   */
  #startFilteringIfNeeded(): void {
    if (this.#sender.filtersDeliveries || this.#client.session.identity!.permissions.filtersDeliveries !== true) return
    this.#sender.filtersDeliveries = true
    this.#subscriptions.aclChanged?.(null)
  }

  #restoreAllowed(permissions: Permissions): void {
    const allowed = this.#revoked.filter(
      ({ filter, options }) => permissions.all || permissions.subscribe(filter, options.qos) === true,
    )
    if (allowed.length === 0) return
    this.#revoked = this.#revoked.filter((each) => !allowed.includes(each))
    // Restore the subscriptions that an earlier ACL denied and the current ACL allows. Use Retain Handling 2, so that
    // their retained messages are not sent again.
    const requests = allowed.map(({ filter, options }) => ({ filter, options, retainHandling: 2, refusal: 0 }))
    void this.#ordinary.subscribe(requests).then((outcomes) => {
      this.#ordinary.start?.(outcomes)
      const failed = outcomes.find(({ refusal }) => isTemporaryReason(refusal))
      if (failed !== undefined)
        void this.#client.disconnect(failed.refusal, 'Could not restore a subscription that the ACL allows again')
    })
  }

  /**
   * Forgets that the ACL revoked these filters, because the client has since subscribed to them or unsubscribed from
   * them. Otherwise a later ACL change could restore the outdated subscriptions.
   */
  #forgetRevoked(filters: readonly string[]): void {
    if (this.#revoked.length === 0) return
    const named = new Set(filters)
    this.#revoked = this.#revoked.filter(({ filter }) => !named.has(filter))
  }

  #subscribeWithinRate(filters: readonly FilterRequest[], place: Place): Promise<FilterOutcome[]> {
    this.#forgetRevoked(filters.map(({ filter }) => filter))
    const { persistentSubscribesPerSecond, transientSubscribesPerSecond } = this.#client.quota.rates
    const rate = this.#client.persistent ? persistentSubscribesPerSecond : transientSubscribesPerSecond
    return new Promise((resolve, reject) =>
      this.#whenAllowed(rate, filters.length, this.#deps.clock.monotonic() + RATE_WAIT_MS, (granted) => {
        if (granted) this.#withCurrentUsage(filters, () => this.#add(filters, place).then(resolve, reject))
        else resolve(filters.map(refusedByRate))
      }),
    )
  }

  /**
   * Calls `then`, after fetching the other nodes' usage if the filters seem to exceed a quota. The last reports may still
   * count the subscriptions of this client's previous connection.
   */
  #withCurrentUsage(filters: readonly FilterRequest[], then: () => void): void {
    const { tenant, quota, persistent } = this.#client
    if (this.#isQuotaConfirmed || hasCapacityFor(quota, persistent, filters)) return then()
    let isDone = false
    let isPaused = false
    this.#deps.table.quotas.refresh(tenant, null, () => {
      isDone = true
      this.#isQuotaConfirmed = !hasCapacityFor(quota, persistent, filters)
      if (this.#client.session.state !== 'closed') then()
      if (isPaused) this.#reads.resume()
    })
    isPaused = !isDone
    if (isPaused) this.#reads.pause()
  }

  #unsubscribeExcept(packetId: number, filters: readonly string[], denied: ReadonlySet<string> | null): void {
    const allowed = denied === null ? filters : filters.filter((filter) => !denied.has(filter))
    const ticket = this.#reads.subscribeTicket
    const removal = allowed.length === 0 ? Promise.resolve([]) : this.#unsubscribeWithinRate(allowed)
    removal
      .then(async (known) => {
        const held = this.#sender.retained?.unsubscribed(allowed)
        // Only the UNSUBACK waits for held messages, and not the client's later publishes.
        if (held) {
          this.#reads.subscribeEnded(ticket, 0, changeBytes(filters))
          await held
        }
        let next = 0
        const existed = filters.map((filter) => (denied?.has(filter) ? 'denied' : known[next++]!))
        this.#client.step({ type: 'unsubscribed', packetId, existed })
        const removed = allowed.filter((_, i) => known[i])
        this.#deps.clientEvents.unsubscribed(this.#client, removed)
        if (!held) this.#reads.subscribeEnded(ticket, 0, changeBytes(filters))
      })
      .catch((error: unknown) => this.#client.closeOnError(error))
  }

  /**
   * Unsubscribes under the tenant's rate limit. It waits without a timeout, because MQTT has no UNSUBSCRIBE refusal that
   * a client could act on.
   */
  #unsubscribeWithinRate(filters: readonly string[]): Promise<boolean[]> {
    this.#forgetRevoked(filters)
    const { persistentUnsubscribesPerSecond, transientUnsubscribesPerSecond } = this.#client.quota.rates
    const rate = this.#client.persistent ? persistentUnsubscribesPerSecond : transientUnsubscribesPerSecond
    this.#reads.requestBegan(filters.length, 0)
    return new Promise((resolve, reject) =>
      this.#whenAllowed(rate, filters.length, Number.POSITIVE_INFINITY, () => {
        const done = this.#inSlices(filters, (slice) => this.#subscriptions.unsubscribe(slice)).then(resolve, reject)
        void done.then(() => this.#reads.requestEnded(filters.length, 0))
      }),
    )
  }

  /**
   * Acquires `amount` from the tenant's rate limit, and passes the outcome to the callback `then`, synchronously if
   * there is no wait. While it waits, reads from the client are paused, so that no later packet overtakes this one.
   */
  #whenAllowed(rate: RateQuota, amount: number, untilMs: number, then: (granted: boolean) => void): void {
    let decided = false
    let paused = false
    rate.acquire(amount, untilMs, (granted) => {
      if (this.#client.session.state !== 'closed') then(granted)
      if (paused) this.#reads.resume()
      decided = true
    })
    if (decided) return
    paused = true
    this.#reads.pause()
  }
}

function hasPosition({ position }: InboxSubscription): boolean {
  return position !== undefined
}

function refusedByRate(request: FilterRequest): FilterOutcome {
  return { request, refusal: request.refusal || REASON.MESSAGE_RATE_TOO_HIGH, fresh: false }
}
