/** Every message that all of a subscriber's possible states match arrives, and in time. */
import { type Cause, type Delivery, isMember, isReplacedBefore } from './causes.ts'
import { comesFirst, type Event, mayReorderBatch, type Published, precedes } from './events.ts'
import { type Arrival, type Connection, endingMs, patienceOf } from './history.ts'
import { mayBeDropped, mayGroupDrop, mayNotBeRetained, mayWaitForQuota, NOT_RETAINED } from './limits.ts'
import { BATCH_REORDERED, disorderOf, mayPass, POSTPONED, QOS0_PASSES, READ_AGAIN, WAITS_FOR_QUOTA } from './order.ts'
import { isSame, nameOf, type Run } from './run.ts'
import { copyFor, isShared, liveCopy, matches, matching, wantsRetained } from './session.ts'
import type { Change, State, Subscriber } from './subscriber.ts'
import { arrivesByMs } from './waiting.ts'

/** This is a fault unless memory is short. */
export const MISSED_UNREAD = 'missing QoS 0 copy for a subscriber that did not read'

const EXPIRED = 'lost by its expiry'
const DROPPED = 'dropped at a queue limit or a quota'
const DISCARDED = 'discarded by an UNSUBSCRIBE or the end of a connection'

const certain = (run: Run): Published[] => run.messages.filter(({ happens }) => happens === 'surely')

/** A retransmitted message may have taken effect at its first transmission. */
const spanOf = (message: Published): Event =>
  message.firstSentMs === message.sentMs ? message : { ...message, sentMs: message.firstSentMs, line: null }

const hasExpired = ({ firstSentMs, expirySeconds }: Published, atMs: number): boolean =>
  expirySeconds < Infinity && atMs > firstSentMs + (expirySeconds - 1) * 1_000

/** These arrivals have been reported already, so a message that came in a wrong form is not also missing. */
const unexplained = ({ arrivals }: Subscriber, deliveries: Delivery[]): Arrival[] =>
  arrivals.filter(({ atMs, dup }) => !dup && !deliveries.some((each) => each.atMs === atMs))

const wasUnread = ({ connections }: Subscriber, message: Published, dueMs: number): boolean =>
  connections.some(({ stalls }) =>
    stalls.some(({ of, fromMs, untilMs }) => of === 'reads' && fromMs < dueMs && untilMs > message.sentMs),
  )

export function checkLive(run: Run, subscriber: Subscriber, deliveries: Delivery[]): void {
  const live = deliveries.filter(({ causes }) => causes.some(({ way }) => way === 'live'))
  for (const message of run.messages.filter((each) => each.happens === 'surely' || each.mayBeDroppedForRate)) {
    if (live.some((each) => isSame(each, message))) continue
    const copies = subscriber.statesMet(spanOf(message)).map((state) => liveCopy(state, message))
    if (copies.includes(null)) continue
    if (run.excuse('dropped under a rate after its connection ended', message.happens !== 'surely')) continue
    const qos = Math.max(...copies.map((copy) => copy!.qos))
    const dueMs = arrivesByMs(run, subscriber, message.lastSentMs, qos)
    if (unexplained(subscriber, deliveries).some((each) => isSame(each, message))) continue
    if (run.excuse(EXPIRED, hasExpired(message, dueMs))) continue
    if (run.excuse(DROPPED, mayBeDropped(run, subscriber, message, qos))) continue
    // An UNSUBSCRIBE, or the end of a connection, may discard what has not been sent yet.
    const isStored = copies.every((copy) => copy!.qos > 0)
    const isServed = (state: State) => liveCopy(state, message) !== null && (isStored || state.isOnline)
    const untilMs = subscriber.passesUntilMs(spanOf(message), isServed)
    const later = live.find(
      (each) =>
        each.atMs < untilMs &&
        each.causes.every((cause) => cause.way === 'live' && comesFirst(message, cause.message)) &&
        !run.excuse(QOS0_PASSES, mayPass(run, subscriber, each, { qos, sentMs: message.sentMs })) &&
        !run.excuse(
          BATCH_REORDERED,
          copies.some((copy) => mayReorderBatch(message, copy!.qos, each.causes[0]!.message, each.qos)),
        ),
    )
    const mayBeDiscarded = untilMs < dueMs
    if (run.excuse(DISCARDED, mayBeDiscarded && later === undefined)) continue
    const detail = `did not get ${nameOf(message)}${later ? `, but got ${nameOf(later)}` : ''}`
    // If the message was discarded later, the fault is that another topic has overtaken it.
    const isOvertaken = mayBeDiscarded && later!.topic !== message.topic
    const missing =
      wasUnread(subscriber, message, dueMs) && copies.some((copy) => copy!.qos === 0)
        ? MISSED_UNREAD
        : missingKindOf(run, message, labelOf(message, message.qos), subscriber.statesMet(spanOf(message)))
    const kind = isOvertaken ? disorderOf(message, later!.causes[0]!.message) : missing
    run.report(kind, subscriber.client, detail, later === undefined)
  }
}

function labelOf({ origin }: Published, qos: number): string {
  if (origin === 'will' || origin === 'delayed') return origin === 'will' ? 'will' : 'delayed message'
  return qos === 0 ? 'message at QoS 0' : 'message'
}

/** The kind names the circumstance, so that a known way to lose a message does not hide another. */
function missingKindOf(run: Run, message: Published, what: string, states: State[] = []): string {
  const { connections, maintenance, settings } = run.history
  const { request, sentMs } = message
  const hasLeft =
    request?.result === null && connections.some(({ requests, leftBy }) => leftBy && requests.includes(request))
  const filters = states.map((state) => matching(state, message).map(({ filter }) => filter))
  if (hasLeft) return 'missing message of a publisher that has left'
  if (filters[0]?.every((filter) => !filters.every((each) => each.includes(filter))))
    return 'missing message while filters change'
  if (maintenance.some(({ node, untilMs }) => node !== null && untilMs > sentMs))
    return `missing ${what} after a drain or restart`
  return `missing ${what}${settings.queueMessagesMax === undefined ? '' : ' under a queue limit'}`
}

/** What arrives, arrives in time. A group's message may also have waited for its other members. */
export function checkDelays(run: Run, subscriber: Subscriber, deliveries: Delivery[]): void {
  const sentMsOf = ({ message, change }: Cause) => Math.max(message.lastSentMs, change?.sentMs ?? 0)
  for (const delivery of deliveries) {
    const { causes, atMs, qos } = delivery
    const waitedMs = atMs - Math.max(...causes.map(sentMsOf))
    if (waitedMs <= patienceOf(run.history)) continue
    const isInTime = causes.some((cause) => atMs <= arrivesByMs(run, subscriber, sentMsOf(cause), qos))
    if (run.excuse('delivery behind a backlog or a pause', isInTime)) continue
    if (
      run.excuse(
        'late in a group',
        causes.some(({ way }) => isShared(way)),
      )
    )
      continue
    if (
      run.excuse(
        WAITS_FOR_QUOTA,
        causes.some(({ message }) => mayWaitForQuota(run, message)),
      )
    )
      continue
    // A full queue leaves a retained message to the next connection.
    const isPostponed = causes.some(({ change }) => change !== undefined && mayBeDropped(run, subscriber, change, qos))
    if (run.excuse(POSTPONED, isPostponed)) continue
    const what = causes[0]!.way === 'retained' ? 'retained message' : labelOf(causes[0]!.message, qos)
    run.report(`late ${what}`, subscriber.client, `got ${nameOf(delivery)} after ${Math.round(waitedMs)} ms`)
  }
}

/** A new subscription gets the retained value of each topic, or a newer one. It may get that as a live message. */
export function checkRetained(run: Run, subscriber: Subscriber, deliveries: Delivery[]): void {
  for (const change of subscriber.changes) {
    const { subscription } = change
    if (subscription === undefined || change.happens !== 'surely') continue
    if (!subscriber.statesBefore(change).every((state) => wantsRetained(state, subscription))) continue
    const stored = certain(run).filter(
      (each) => each.retain && matches(subscription.filter, each.topic) && precedes(each, change),
    )
    for (const [topic, values] of Map.groupBy(stored, (each) => each.topic)) {
      if (!isValueMissing(run, subscriber, deliveries, change, topic)) continue
      if (
        run.excuse(
          NOT_RETAINED,
          values.every((each) => mayNotBeRetained(run, each)),
        )
      )
        continue
      run.report(
        'missing retained message',
        subscriber.client,
        `got no value of ${topic} for ${subscription.filter}`,
        true,
      )
    }
  }
}

function isValueMissing(
  run: Run,
  subscriber: Subscriber,
  deliveries: Delivery[],
  change: Change,
  topic: string,
): boolean {
  const subscription = change.subscription!
  const values = run.possible.filter(
    (each) => each.retain && each.topic === topic && !isReplacedBefore(run, each, change),
  )
  const levels = values.filter((each) => !precedes(change, each)).map((each) => copyFor([subscription], each).qos)
  const dueMs = arrivesByMs(run, subscriber, change.sentMs, Math.max(...levels))
  if (deliveries.some((each) => each.atMs > change.sentMs && values.some((value) => isSame(value, each)))) return false
  if (unexplained(subscriber, deliveries).some((each) => each.topic === topic)) return false
  // The subscriber gets no newer value if it is a deletion, or if No Local withholds it.
  const isWithheld = (each: Published) =>
    each.payload === '' || (subscription.noLocal && each.publisher === subscriber.client)
  if (
    run.excuse(
      'retained value deleted or withheld',
      values.some((each) => each.sentMs < dueMs && isWithheld(each)),
    )
  )
    return false
  if (
    run.excuse(
      EXPIRED,
      values.some((each) => hasExpired(each, dueMs)),
    )
  )
    return false
  if (run.excuse(DROPPED, Math.max(...levels) > 0 && mayBeDropped(run, subscriber, change, 1))) return false
  // A newer value at QoS 0 can be lost with the connection too.
  const endMs = endingMs(run.history, change.line as Connection)
  // A later connection that gets one retained message of the SUBSCRIBE gets them all, whatever their QoS.
  const isReadAgain = deliveries.some(
    ({ connection, causes }) =>
      connection !== change.line && isOpen(connection) && causes.every((cause) => cause.change === change),
  )
  const isStored =
    (isReadAgain && !run.history.isAnyBroker) ||
    (Math.min(...levels) > 0 && !values.some((each) => each.qos === 0 && each.sentMs < endMs))
  const isServed = (state: State) => isMember(subscription.filter)(state) && (state.isOnline || isStored)
  const subscribed = { ...change, sentMs: change.sentMs + 1e-7 }
  const untilMs = subscriber.passesUntilMs(subscribed, isServed)
  return !run.excuse(DISCARDED, untilMs < dueMs)
}

/** A resumed session is sent again what it had not acknowledged. */
export function checkRetransmissions(run: Run, subscriber: Subscriber, deliveries: Delivery[]): void {
  const last = subscriber.connections.at(-1)!
  for (const delivery of deliveries) {
    const { qos, acknowledgedMs, connection, causes } = delivery
    if (qos === 0 || acknowledgedMs < Infinity || causes.some(({ way }) => isShared(way))) continue
    if (connection === last || !isOpen(last) || !subscriber.continues(connection, last)) continue
    if (subscriber.arrivals.some((each) => each.atMs > delivery.atMs && isSame(each, delivery))) continue
    // A retained message is not retransmitted after a newer message on its topic.
    const isOvertaken = subscriber.arrivals.some((each) => each.connection === last && each.topic === delivery.topic)
    if (run.excuse(READ_AGAIN, isOvertaken && causes.some(({ way }) => way === 'retained'))) continue
    if (
      !run.excuse(
        EXPIRED,
        causes.some(({ message }) => message.expirySeconds < Infinity),
      )
    )
      run.report('missing retransmission', subscriber.client, `did not get ${nameOf(delivery)} again`, true)
  }
}

const isOpen = ({ result, leftMs, closedMs }: Connection): boolean =>
  result === 'accepted' && Math.min(leftMs, closedMs) === Infinity

/** A group with a member that stays gets every message, unless another member can have left with it. */
export function checkGroups(run: Run, deliveries: Delivery[]): void {
  for (const group of run.groups) {
    for (const message of certain(run).filter(({ topic }) => matches(group, topic))) {
      if (deliveries.some((each) => isSame(each, message) && each.causes.some(({ way }) => way === group))) continue
      const members = run.subscribers.map((each) => each.statesSince(spanOf(message), Infinity))
      const serves = (state: State) => state.isOnline && isMember(group)(state)
      const leaves = (states: State[]) => states.some((state, i) => i > 0 && serves(states[i - 1]!) && !serves(state))
      // The group requeues what a member has not acknowledged at QoS 1, but not at QoS 0 or 2.
      const returns = ({ subscriptions }: State) =>
        subscriptions.every((own) => own.filter !== group || copyFor([own], message).qos === 1)
      const isSafe = (states: State[]) =>
        run.history.isAnyBroker
          ? states.every(serves) || !states.some(isMember(group))
          : !leaves(states) || states.every(returns)
      if (!members.some((states) => states.every(serves))) continue
      if (run.excuse('lost with a member that left its group', !members.every(isSafe))) continue
      if (run.excuse(EXPIRED, hasExpired(message, run.history.endMs + patienceOf(run.history)))) continue
      if (run.excuse(DROPPED, mayGroupDrop(run, group, message))) continue
      const takesAtQos0 = ({ subscriptions }: State) =>
        subscriptions.some((own) => own.filter === group && copyFor([own], message).qos === 0)
      const mayMiss = (member: Subscriber, i: number) =>
        members[i]!.some(takesAtQos0) && wasUnread(member, message, arrivesByMs(run, member, message.lastSentMs, 0))
      const kind = run.subscribers.some(mayMiss) ? MISSED_UNREAD : missingKindOf(run, message, 'message in a group')
      run.report(kind, group, `no member got ${nameOf(message)}`, true)
    }
  }
}
