import { SizedMap } from '../base/collections/bounded-map.ts'
import { heapCapacity } from '../base/collections/capacity.ts'
import { BrokerError } from '../base/errors.ts'
import { TaskTracker } from '../base/scheduling/task-tracker.ts'
import type { Clock } from '../base/time/clock.ts'
import type { HybridClock } from '../base/time/hlc.ts'
import { isConnectorInbox } from '../domain/connector-inbox.ts'
import type { Message } from '../domain/message.ts'
import { MessageRefused, QueueFull } from '../domain/refusals.ts'
import { type EventBus, eventFailureReason } from '../events/index.ts'
import { type Dedup, type InboxKey, ownerNameOf, type WillOwner, type WillPublisher } from '../inbox/index.ts'
import type { Router, SessionRoutes } from '../mqtt/index.ts'
import type { NodeRouteGc } from './route-gc.ts'

/**
 * A will that is published late gets a timestamp of at most this many ms after it was due. Otherwise a retained will
 * could overwrite a message that the client has published since.
 */
export const LATE_MS = 1_000
/** The memory for the user names of failed wills, and likewise for the timestamps of postponed ones: about 70,000 each. */
const REMEMBERED_BYTES_MAX = 16 * 1024 * 1024

/** Publishes wills and removes ended sessions' subscriptions from the routing table, on behalf of the session store. */
export class Wills implements WillPublisher {
  routeRemovals = 0
  readonly #router: Router
  readonly #routes: SessionRoutes
  readonly #events: EventBus
  readonly #hlc: HybridClock
  readonly #clock: Clock
  /** Tracks the in-flight removals of subscription routes that belonged to ended sessions. */
  readonly #removals = new TaskTracker()
  /** The user names of failed wills, for rules. A will from before 0.3.0 has none stored. */
  readonly #senders = new SizedMap<string>(heapCapacity(REMEMBERED_BYTES_MAX))
  /** The wills that wait for the publishes of their closed connections. */
  readonly #held = new Set<string>()
  /**
   * By client, the last will that got a later timestamp because it had waited. The client's next will may have been due
   * before that time, and must still replace what this one retains.
   */
  readonly #postponed = new SizedMap<{ number: number; timestamp: number }>(heapCapacity(REMEMBERED_BYTES_MAX))
  readonly nodeGone: WillPublisher['nodeGone']
  readonly renewed: WillPublisher['renewed']

  constructor(
    { router, routes, hlc, nodes }: { router: Router; routes: SessionRoutes; hlc: HybridClock; nodes: NodeRouteGc },
    { events }: { events: EventBus },
    clock: Clock,
  ) {
    this.nodeGone = (node, incarnation) => nodes.removeRoutesOf(node, incarnation)
    this.renewed = (incarnation) => nodes.renew(incarnation)

    this.#router = router
    this.#routes = routes
    this.#events = events
    this.#hlc = hlc
    this.#clock = clock
  }

  get heldWills(): number {
    return this.#held.size
  }

  awaitRates(owner: WillOwner, will: Message, done: (error: Error | null) => void): void {
    // The will takes its place behind its connection's publishes now. Those wait for the rates.
    if (this.#router.calls.isHeld(owner.tenant, owner.inbox)) return done(null)
    const admitted = (error: Error | null) => {
      if (error !== null) this.#reportFailed(owner, will, error)
      done(error)
    }
    this.#router.admit('will', owner.tenant, will, admitted, owner.sender)
  }

  async publishWill(owner: WillOwner, will: Message, dedup: Dedup, routed?: () => void): Promise<void> {
    const { tenant, inbox: client, user, listener } = owner
    // Permissions and reserved topics may have changed since CONNECT.
    const sender = user === null ? null : { user, clientId: client, listener }
    if (this.#router.authorize('will', tenant, will, sender) !== true)
      return this.#router.reportDenied(tenant, client, user ?? '', will)
    // Give the will the current time as its timestamp, because its Message Expiry Interval counts from publication
    // [MQTT 5.0 3.1.3.2.4]. If the will is published late, use a time shortly after it was due instead. The retained
    // message with the newest timestamp wins, so a late will could otherwise overwrite one that the client has
    // published since.
    const timestamp = Math.min(this.#hlc.next(this.#clock.now()), will.timestamp + LATE_MS * 1_024)
    const key = `${tenant}\0${client}`
    const earlier = this.#postponed.get(key)
    const isNext = earlier === undefined || earlier.number < dedup.number
    const message = { ...will, timestamp: earlier && isNext ? Math.max(timestamp, earlier.timestamp + 1) : timestamp }
    const name = `${key}\0${dedup.number}`
    const senderName = owner.sender || (this.#senders.get(name) ?? '')
    this.#senders.delete(name)
    const followsHold = routed === undefined && !this.#held.has(name) && this.#router.calls.isHeld(tenant, client)
    if (followsHold) this.#held.add(name)
    try {
      await this.#router.publish('will', tenant, message, {
        dedup: { repeated: false, isTakenOver: user === null, ...dedup },
        user: senderName,
        routed,
        followsHold,
        isWill: true,
        // The client's new connection repeats a will that it waits for, so the will must not wait for that connection.
        queue: routed && `${client}\0repeated`,
      })
    } catch (error) {
      // The router has counted the drop, and a retry would be refused again.
      if (error instanceof MessageRefused) return
      this.#reportFailed(owner, will, error as Error)
      // A will that was rejected by a tenant quota is not retried, because a retry would exceed the quota again.
      if (isOverQuota(error)) return
      // The client has returned, and its messages are about to pass. A later retry would show subscribers an outdated state.
      if (error instanceof QueueFull && will.retain && routed !== undefined)
        return this.#events.drop('queue-full', tenant, error.owner, will.topic, will.qos)
      this.#senders.set(name, senderName)
      throw error
    } finally {
      if (followsHold) this.#held.delete(name)
    }
    if (isNext && message.timestamp > timestamp)
      this.#postponed.set(key, { number: dedup.number, timestamp: message.timestamp })
    this.#events.report('will.published', tenant, client, 0, { topic: will.topic, qos: will.qos })
  }

  #reportFailed({ tenant, inbox: client }: InboxKey, { topic, qos }: Message, error: Error): void {
    const detail = { reason: eventFailureReason(error), topic, qos, message: error.message }
    this.#events.report('will.failed', tenant, client, isOverQuota(error) ? error.reasonCode : 0, detail)
  }

  sessionEnded(...[key, incarnation, subscriptions, , reason]: Parameters<WillPublisher['sessionEnded']>): void {
    const detail = { reason, subscriptions: subscriptions.length }
    if (!isConnectorInbox(key.inbox)) this.#events.report('session.stopped', key.tenant, key.inbox, 0, detail)
    this.routeRemovals += subscriptions.length
    const removal = this.#routes.removeEnded(key, incarnation, subscriptions)
    this.#removals.add(removal.then(() => (this.routeRemovals -= subscriptions.length)))
  }

  async memberLost(...[key, incarnation, group]: Parameters<WillPublisher['memberLost']>): Promise<void> {
    await this.#routes.leave(group, key, incarnation)
  }

  /**
   * Resolves when the subscriptions of ended sessions are removed from the routing table, or after `msMax`. Shutdown
   * waits for this, because no other node would remove them.
   */
  settled(msMax: number): Promise<void> {
    return this.#removals.settled(this.#clock, msMax)
  }

  dropped(...[key, reason, count]: Parameters<WillPublisher['dropped']>): void {
    // A message that a full queue refused needs no drop event from here. The node that received the PUBLISH has already
    // emitted one, which includes the topic.
    if (reason === 'full-newest') return
    const dropReason = reason === 'full-oldest' ? 'queue-full' : reason
    this.#events.drop(dropReason, key.tenant, ownerNameOf(key.inbox), '', reason === 'offline' ? 0 : 1, count)
  }
}

function isOverQuota(error: unknown): error is BrokerError {
  return error instanceof BrokerError && error.code === 'QUOTA_EXCEEDED'
}
