/** Finds the ways in which the model could have sent each message that a client received. */
import { comesFirst, type Published, precedes } from './events.ts'
import { type Arrival, type Connection, endingMs, patienceOf } from './history.ts'
import { mayBeDropped, mayNotBeRetained, NOT_RETAINED } from './limits.ts'
import { isSame, type Run } from './run.ts'
import { type Copy, copyFor, isShared, liveCopy, matches, matching, retainedCopy, wantsRetained } from './session.ts'
import type { Change, State, Subscriber } from './subscriber.ts'
import { arrivesByMs } from './waiting.ts'

export interface Cause {
  message: Published
  /** `live` for the client's own subscriptions, `retained`, or the filter of a shared subscription. */
  way: string
  /** The SUBSCRIBE that asked for a retained message. */
  change?: Change
  /** True if the message may have been sent before, on a connection that has ended. */
  isRepeat?: boolean
  /** True for a copy at QoS 0 that was made for an earlier connection. */
  wasInTransit?: boolean
  copy: Copy
  /** The model sends at most one message for each slot. */
  slot: string
}

/** An arrival that is no retransmission, with everything that can have caused it. */
export interface Delivery extends Arrival {
  causes: Cause[]
}

export function causesOf(run: Run, subscriber: Subscriber, arrival: Arrival): Cause[] {
  return run.possible
    .filter((message) => isSame(message, arrival) && message.sentMs < arrival.atMs)
    .flatMap((message) => [
      ...liveCauses(run, subscriber, arrival, message),
      ...retainedCauses(run, subscriber, arrival, message),
      ...groupCauses(run, subscriber, arrival, message),
    ])
}

export const isCopy = ({ qos, retain, ids }: Copy, arrival: Arrival): boolean =>
  qos === arrival.qos &&
  retain === arrival.retain &&
  (arrival.connection.version === 4 || `${ids}` === `${arrival.ids}`)

/** Whether a copy that was made in this state can arrive on that connection. */
function reaches(subscriber: Subscriber, state: State, { connection, qos }: Arrival): boolean {
  return qos === 0 ? state.connection === connection : subscriber.continues(state.connection, connection)
}

function liveCauses(run: Run, subscriber: Subscriber, arrival: Arrival, message: Published): Cause[] {
  // A QoS 0 message that was in transit when a connection ended may arrive on the session's next one.
  const wasOnItsWay = ({ connection }: State) =>
    subscriber.continues(connection, arrival.connection) && message.sentMs < endingMs(run.history, connection!)
  const states = subscriber
    .statesMet(message, arrival.atMs)
    .filter((state) => reaches(subscriber, state, arrival) || wasOnItsWay(state))
  const slot = `live ${message.sentMs}`
  return states.flatMap((state) => {
    const copy = liveCopy(state, message)
    if (copy === null) return []
    const separate = run.history.isAnyBroker ? matching(state, message) : []
    return [
      {
        message,
        way: 'live',
        copy,
        slot: `${slot} ${separate[0]?.filter}`,
        wasInTransit: !reaches(subscriber, state, arrival),
      },
      ...separate.map((own) => ({
        message,
        way: 'live',
        copy: copyFor([own], message),
        slot: `${slot} ${own.filter}`,
      })),
    ]
  })
}

function retainedCauses(run: Run, subscriber: Subscriber, arrival: Arrival, message: Published): Cause[] {
  if (!message.retain || message.payload === '') return []
  return subscriber.changes.flatMap((change, i) => {
    const { subscription, line, sentMs } = change
    if (subscription === undefined || sentMs > arrival.atMs || !matches(subscription.filter, message.topic)) return []
    if (!subscriber.continues(line as State['connection'], arrival.connection)) return []
    if (!subscriber.statesBefore(change).some((state) => wantsRetained(state, subscription))) return []
    if (isReplacedBefore(run, message, change)) return []
    const copy = retainedCopy(subscription, message)
    // They are also sent again if a full queue has dropped one of them.
    const isRepeat =
      line !== arrival.connection &&
      (mayBePending(run, subscriber, change, arrival.connection) || mayBeDropped(run, subscriber, change, copy.qos))
    const slot = `retained ${i} ${isRepeat ? [arrival.connection.sentMs, arrival.dup] : ''}`
    return { message, way: 'retained', change, copy, slot, isRepeat }
  })
}

/** A SUBSCRIBE above QoS 0 starts over on each connection, until one has lasted long enough to acknowledge its messages. */
function mayBePending(run: Run, subscriber: Subscriber, { subscription, sentMs }: Change, next: Connection): boolean {
  const finishedMs = arrivesByMs(run, subscriber, sentMs, 1) + patienceOf(run.history)
  const hasFinished = (each: Connection) => each.sentMs < next.sentMs && endingMs(run.history, each) > finishedMs
  return subscription!.qos > 0 && !subscriber.connections.some(hasFinished)
}

/** Whether another message had surely replaced a retained one when the SUBSCRIBE took effect. */
export function isReplacedBefore(run: Run, message: Published, change: Change): boolean {
  return run.messages.some(
    (later) =>
      later.retain &&
      later.topic === message.topic &&
      later.happens === 'surely' &&
      later.payload !== message.payload &&
      comesFirst(message, later) &&
      precedes(later, change) &&
      !run.excuse(NOT_RETAINED, mayNotBeRetained(run, later)),
  )
}

/** A group can keep a message for a member that joins later, but only if it had a member at the time. */
function groupCauses(run: Run, subscriber: Subscriber, arrival: Arrival, message: Published): Cause[] {
  const own = subscriber
    .statesSince(message, arrival.atMs)
    .filter((state) => reaches(subscriber, state, arrival))
    .flatMap(({ subscriptions }) => subscriptions)
    .filter(({ filter }) => isShared(filter) && matches(filter, message.topic))
  // A retransmission keeps its QoS, but has the other options of the member's current subscription.
  const keptQos = (group: string) =>
    arrival.dup && own.some((each) => each.filter === group && copyFor([each], message).qos === arrival.qos)
      ? { qos: arrival.qos }
      : {}
  return own
    .filter(({ filter }) => run.subscribers.some((each) => each.statesMet(message).some(isMember(filter))))
    .map((subscription) => ({
      message,
      way: subscription.filter,
      copy: { ...copyFor([subscription], message), ...keptQos(subscription.filter) },
      slot: `${subscription.filter} ${message.sentMs} ${arrival.connection.sentMs}`,
    }))
}

export const isMember =
  (group: string) =>
  ({ subscriptions }: State): boolean =>
    subscriptions.some(({ filter }) => filter === group)
