import { BrokerError } from '../../base/errors.ts'
import type { Roster } from '../../base/slot-list.ts'
import { isShared } from '../../base/topic.ts'
import type { Feed, FeedEntry, InboxKey } from '../../inbox/index.ts'
import type { Identity, Permissions, SubscribeDecision } from '../../plugin/index.ts'
import { REASON } from '../codec/index.ts'
import type { Connection } from '../connection/connection.ts'
import type { FrontEnd } from '../connection/context.ts'
import { isTemporaryReason } from '../session/refusals.ts'
import type { Subscribed } from './subscriptions.ts'

/** Connections that are looked at in one go: about 1 ms. */
const SLICE = 64

/**
 * Closes connections of who would be let in no more, and takes subscriptions away that their clients may not have any more,
 * once rules have changed. Only rules at hand are asked: nobody loses a subscription because somebody else does not answer.
 */
export class Withdrawals {
  readonly #connections: Roster<Connection>
  readonly #front: FrontEnd
  #generation: number
  #rest: Iterator<Connection> | null = null

  constructor(connections: Roster<Connection>, front: FrontEnd) {
    this.#connections = connections
    this.#front = front
    this.#generation = front.auth.generation
  }

  /** Called now and then: begins anew where the rules have changed since. */
  look(): void {
    const { generation } = this.#front.auth
    if (generation === this.#generation) return
    this.#generation = generation
    const isUnderWay = this.#rest !== null
    this.#rest = this.#connections[Symbol.iterator]()
    if (!isUnderWay) this.#step()
  }

  #step(): void {
    for (let i = 0; i < SLICE; i++) {
      const next = this.#rest!.next()
      if (next.done) {
        this.#rest = null
        return
      }
      withdraw(next.value)
    }
    this.#front.defer(() => this.#step())
  }
}

/**
 * Takes what the client of an open session may not have any more; it may be the connection itself. What it may have again comes
 * back: a mistake in the rules, once corrected, leaves nobody without a subscription who was not told.
 */
export function withdraw(connection: Connection): void {
  const { control, front, tenant, clientId, session } = connection
  if (session.state !== 'open') return
  const { permissions } = session.identity!
  if (permissions.revoked === true) return void control.leave(REASON.NOT_AUTHORIZED, 'The user is let in no more')
  if (permissions.atHand !== true) return
  giveBack(connection, permissions)
  const subscriptions = control.subscriptions!.list()
  const denied = control.persistent ? deniedShares(permissions, subscriptions) : deniedOf(permissions, subscriptions)
  if (denied.length === 0) return
  connection.withdrawn = [...connection.withdrawn, ...denied]
  reportDenied(front, { tenant, clientId }, denied)
  control.subscriptions!.unsubscribe(denied.map(({ filter }) => filter)).catch((error: unknown) => {
    front.log.warn({ err: error, tenant, clientId }, 'Could not take a subscription away: the connection is closed')
    // The session is judged again when its client comes back.
    void control.leave(REASON.SERVER_UNAVAILABLE, 'A subscription that is no longer allowed could not be taken away')
  })
}

/** For what was allowed a while ago, and has come to be only now: rules that have changed since were not asked about it. */
export function withdrawSince(generation: number, connection: Connection): void {
  if (generation !== connection.front.auth.generation) withdraw(connection)
}

function giveBack(connection: Connection, permissions: Permissions): void {
  const allowed = connection.withdrawn.filter(
    ({ filter, options }) => permissions.all || permissions.subscribe(filter, options.qos) === true,
  )
  if (allowed.length === 0) return
  connection.withdrawn = connection.withdrawn.filter((each) => !allowed.includes(each))
  // Retained messages that came meanwhile are not sent.
  const requests = allowed.map((each) => ({ ...each, retainHandling: 2, refusal: 0 }))
  void connection.control.subscriptions!.subscribe(requests).then((outcomes) => {
    const failed = outcomes.find(({ refusal }) => isTemporaryReason(refusal))
    if (failed !== undefined) void connection.control.leave(failed.refusal, 'A subscription could not be restored')
  })
}

/** The client itself has asked for these filters, or for them no more: it has been told how it stands. */
export function forgetWithdrawn(connection: Connection, filters: readonly string[]): void {
  if (connection.withdrawn.length === 0) return
  connection.withdrawn = connection.withdrawn.filter(({ filter }) => !filters.includes(filter))
}

/**
 * Of a session that is kept, only shared subscriptions end: others are to get what it would. Its own queue is sifted on the way
 * to the client: see {@link withoutDenied}.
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

/** Those that may not be any more, as far as the rules at hand say. */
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
 * What leaves the queue of a session, without what its client may not receive any more. An exchange of QoS 2 that may have
 * begun is completed: else the client takes the next message with its packet id for a repetition.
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
  { events }: FrontEnd,
  { tenant, clientId }: Pick<Connection, 'tenant' | 'clientId'>,
  denied: readonly Subscribed[],
): void {
  for (const { filter, options } of denied)
    events.report('subscribe.denied', tenant, clientId, REASON.NOT_AUTHORIZED, { filter, qos: options.qos })
}

/**
 * The session was another user's and has subscriptions that this one may not have: whoever names its client id must not read
 * what waits there. Rejects if the authorizer is unavailable, because the session must be neither resumed nor deleted then.
 */
export async function isForeign(front: FrontEnd, key: InboxKey, { user, permissions }: Identity): Promise<boolean> {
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
