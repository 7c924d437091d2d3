import { BrokerError } from '../../base/errors.ts'
import type { SlotList } from '../../base/slot-list.ts'
import { isShared } from '../../base/topic.ts'
import type { Feed, FeedEntry, InboxKey } from '../../inbox/index.ts'
import type { Identity, Permissions, SubscribeDecision } from '../../plugin/index.ts'
import { REASON } from '../codec/index.ts'
import type { Connection } from '../connection/connection.ts'
import type { BrokerContext } from '../services.ts'
import { isTemporaryReason } from '../session/refusals.ts'
import type { Subscribed } from './subscriptions.ts'

/** Connections checked per event loop turn, which takes about 1 ms. */
const SLICE = 64

/**
 * Applies changed users and ACLs to open connections: disconnects revoked users and removes subscriptions that are no
 * longer allowed. Only locally evaluated rules are checked, so an unreachable authorization service never costs a
 * client its subscriptions.
 */
export class AclRevocation {
  readonly #connections: SlotList<Connection>
  readonly #front: BrokerContext
  #generation: number
  #rest: Iterator<Connection> | null = null

  constructor(connections: SlotList<Connection>, front: BrokerContext) {
    this.#connections = connections
    this.#front = front
    this.#generation = front.auth.generation
  }

  /** Called on every tick. Restarts the scan of all connections if the rules have changed. */
  check(): void {
    const { generation } = this.#front.auth
    if (generation === this.#generation) return
    this.#generation = generation
    const isScanning = this.#rest !== null
    this.#rest = this.#connections[Symbol.iterator]()
    if (!isScanning) this.#step()
  }

  #step(): void {
    for (let i = 0; i < SLICE; i++) {
      const next = this.#rest!.next()
      if (next.done) {
        this.#rest = null
        return
      }
      enforceAcl(next.value)
    }
    this.#front.defer(() => this.#step())
  }
}

/**
 * Checks one open connection against the current rules. Closes it if the user is revoked, and otherwise removes denied
 * subscriptions. Subscriptions that are allowed again are restored, because the client was never told of their removal.
 */
export function enforceAcl(connection: Connection): void {
  const { control, front, tenant, clientId, session } = connection
  if (session.state !== 'open') return
  const { permissions } = session.identity!
  if (permissions.revoked === true) return void control.leave(REASON.NOT_AUTHORIZED, "The user's access was revoked")
  if (permissions.atHand !== true) return
  restoreAllowed(connection, permissions)
  const subscriptions = control.subscriptions!.list()
  const denied = control.persistent ? deniedShares(permissions, subscriptions) : deniedOf(permissions, subscriptions)
  if (denied.length === 0) return
  connection.revokedSubscriptions = [...connection.revokedSubscriptions, ...denied]
  reportDenied(front, { tenant, clientId }, denied)
  control.subscriptions!.unsubscribe(denied.map(({ filter }) => filter)).catch((error: unknown) => {
    front.log.warn({ err: error, tenant, clientId }, 'Closing connection: could not remove a denied subscription')
    // The subscriptions are checked again when the client reconnects.
    void control.leave(REASON.SERVER_UNAVAILABLE, 'A subscription that is no longer authorized could not be removed')
  })
}

/**
 * Checks the connection again if the rules changed after `generation`, that is, while an authorized request was still
 * in progress.
 */
export function enforceAclSince(generation: number, connection: Connection): void {
  if (generation !== connection.front.auth.generation) enforceAcl(connection)
}

function restoreAllowed(connection: Connection, permissions: Permissions): void {
  const allowed = connection.revokedSubscriptions.filter(
    ({ filter, options }) => permissions.all || permissions.subscribe(filter, options.qos) === true,
  )
  if (allowed.length === 0) return
  connection.revokedSubscriptions = connection.revokedSubscriptions.filter((each) => !allowed.includes(each))
  // Retained messages are not sent for a restored subscription.
  const requests = allowed.map((each) => ({ ...each, retainHandling: 2, refusal: 0 }))
  void connection.control.subscriptions!.subscribe(requests).then((outcomes) => {
    const failed = outcomes.find(({ refusal }) => isTemporaryReason(refusal))
    if (failed !== undefined) void connection.control.leave(failed.refusal, 'A subscription could not be restored')
  })
}

/** Cancels the automatic restoring of filters that the client has since subscribed to or unsubscribed from itself. */
export function forgetRevoked(connection: Connection, filters: readonly string[]): void {
  if (connection.revokedSubscriptions.length === 0) return
  connection.revokedSubscriptions = connection.revokedSubscriptions.filter(({ filter }) => !filters.includes(filter))
}

/**
 * Returns the denied shared subscriptions of a persistent session. Only these are removed, so that other members get
 * their messages. Denied messages in the session's own queue are filtered on delivery by {@link withoutDenied}.
 */
export function deniedShares<Known extends Subscribed>(
  permissions: Permissions,
  subscriptions: readonly Known[],
): Known[] {
  return deniedOf(
    permissions,
    subscriptions.filter(({ filter }) => isShared(filter)),
  )
}

/** Returns the subscriptions that the locally evaluated rules deny. */
function deniedOf<Known extends Subscribed>(permissions: Permissions, subscriptions: readonly Known[]): Known[] {
  if (permissions.all || permissions.atHand !== true) return []
  return subscriptions.filter(({ filter, options }) => {
    const decision = permissions.subscribe(filter, options.qos)
    return decision !== true && !isUndecided(decision)
  })
}

/** The authorizer failed, so the filter is neither allowed nor denied. */
function isUndecided(decision: SubscribeDecision | Promise<SubscribeDecision>): boolean {
  return typeof decision === 'number' && isTemporaryReason(decision)
}

/**
 * Drops the queue entries that the client is no longer allowed to receive. A QoS 2 exchange that may have started is
 * completed, or the client would take the next message with that packet id for a duplicate.
 */
export function withoutDenied(connection: Connection, feed: Feed, entries: readonly FeedEntry[]): readonly FeedEntry[] {
  const { front, session, tenant, clientId } = connection
  const { permissions } = session.identity!
  if (permissions.all || permissions.atHand !== true) return entries
  return entries.filter(({ message, dup, qos, sequence }) => {
    if (message === null || (dup && qos === 2) || permissions.receive(message.topic)) return true
    front.events.drop('not-authorized', tenant, clientId, message.topic, qos)
    if (qos > 0) feed.acknowledge(sequence)
    return false
  })
}

export function reportDenied(
  { events }: BrokerContext,
  { tenant, clientId }: Pick<Connection, 'tenant' | 'clientId'>,
  denied: readonly Subscribed[],
): void {
  for (const { filter, options } of denied)
    events.report('subscribe.denied', tenant, clientId, REASON.NOT_AUTHORIZED, { filter, qos: options.qos })
}

/**
 * True if the stored session belongs to another user and has subscriptions that this user is denied. Knowing a client
 * id must not give access to its queue. Rejects if the authorizer is unavailable, because the session must then be
 * neither resumed nor deleted.
 */
export async function isForeign(
  front: BrokerContext,
  key: InboxKey,
  { user, permissions }: Identity,
): Promise<boolean> {
  if (permissions.all) return false
  const head = await front.inbox.head(key)
  if (head === null || head.user === user) return false
  const subscriptions = await front.inbox.subscriptions(key)
  const answers = subscriptions.map(({ filter, options }) => permissions.subscribe(filter, options.qos))
  const decisions = await Promise.all(answers)
  if (decisions.some(isUndecided)) {
    throw new BrokerError(
      'UNAVAILABLE',
      'Cannot check the subscriptions of the session: authorization is not available',
    )
  }
  return decisions.some((decision) => decision !== true)
}
