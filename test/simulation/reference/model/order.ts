/** Messages arrive in an order in which they can have taken effect. */
import { type Cause, type Delivery, isMember } from './causes.ts'
import { comesFirst, mayReorderBatch, type Published, precedes } from './events.ts'
import type { Arrival, Request } from './history.ts'
import { mayBeDropped, mayNotBeRetained, mayWaitForQuota, NOT_RETAINED } from './limits.ts'
import { isSame, nameOf, type Run } from './run.ts'
import { liveCopy } from './session.ts'
import type { Change, State, Subscriber } from './subscriber.ts'

/** The smallest window that the broker estimates for a client without a Receive Maximum. */
const ESTIMATE_MIN = 4

/** This is a fault unless the broker has reached a limit at which it stops reading the subscriber's connection. */
export const PASSES_UNREAD = 'QoS 0 message before one that waits for an unread acknowledgement'
export const READ_AGAIN = 'retained messages read again after a reconnect'
const AFTER_NEWER = 'retained message after a newer one'

const CONCURRENT = 'concurrent publishes in different orders'
export const QOS0_PASSES = 'QoS 0 passes a window that is full'
export const BATCH_REORDERED = 'batch reordered across QoS'
export const WAITS_FOR_QUOTA = 'waits for the quota of queued bytes'
export const POSTPONED = 'retained message postponed by a full queue'

/**
 * A QoS 0 message may pass a queued one that waits for the subscriber's acknowledgements.
 * @param unreadFromMs the acknowledgements that were sent after this time do not count
 */
export function mayPass(
  { history }: Run,
  { arrivals }: Subscriber,
  { qos, connection, atMs }: Arrival,
  queued: { qos: number; sentMs: number },
  unreadFromMs = Infinity,
): boolean {
  if (qos > 0 || queued.qos === 0) return false
  const { receiveMaximum } = connection
  // The broker counts a message as unacknowledged until it has handled the acknowledgement.
  const handlingMs = 2 * (history.timing?.messageMs ?? Infinity)
  const open = arrivals
    .filter((each) => each.connection === connection || (each.qos === 2 && each.completedMs < Infinity))
    .filter(
      (each) =>
        each.qos > 0 && each.atMs < atMs && each.completedMs > Math.min(queued.sentMs - handlingMs, unreadFromMs),
    )
  // A queue's limit caps its window, to a quarter.
  const window = Math.min(
    receiveMaximum === Infinity ? ESTIMATE_MIN : receiveMaximum,
    (history.settings.queueMessagesMax ?? Infinity) / 4,
  )
  return open.length >= Math.max(1, Math.floor(window))
}

export function checkOrder(run: Run, subscriber: Subscriber, deliveries: Delivery[]): void {
  for (const [i, first] of deliveries.entries()) {
    for (const second of deliveries.slice(i + 1)) {
      const sentMs = Math.min(...second.causes.map(({ message }) => message.firstSentMs))
      const faults = first.causes.flatMap((a) =>
        second.causes.map((b) => faultOf(run, subscriber, a, b, first, second)),
      )
      const queued = { qos: second.qos, sentMs }
      if (faults.includes(null)) continue
      // A retained message that a newer one has passed must be skipped, although MQTT does not demand that.
      const isPassable = run.history.isAnyBroker || faults.some((fault) => fault !== AFTER_NEWER)
      if (run.excuse(QOS0_PASSES, isPassable && mayPass(run, subscriber, first, queued))) continue
      const isUnread = isPassable && mayPass(run, subscriber, first, queued, backlogFromMs(run, first))
      run.report(
        isUnread ? PASSES_UNREAD : faults[0]!,
        subscriber.client,
        `got ${nameOf(first)} before ${nameOf(second)}`,
      )
    }
  }
}

/** Returns when the receiver sent its first publish that was acknowledged, or first delivered, only after this arrival. */
function backlogFromMs({ subscribers }: Run, { connection, atMs }: Arrival): number {
  const arrivals = subscribers.flatMap((each) => each.arrivals)
  const waiting = connection.requests.find((request) => {
    if (request.type !== 'publish') return false
    const times = arrivals.flatMap((each) => (each.payload === request.message.payload ? each.atMs : []))
    const effectMs = Math.min(request.respondedMs, ...times)
    return effectMs > atMs && effectMs < Infinity
  })
  return waiting?.sentMs ?? Infinity
}

/** Returns what is wrong if a subscriber gets `a` before `b`, or null. */
function faultOf(
  run: Run,
  subscriber: Subscriber,
  a: Cause,
  b: Cause,
  first: Delivery,
  second: Delivery,
): string | null {
  const isOneTopic = a.message.topic === b.message.topic
  const isOneMessage = isSame(a.message, b.message) && a.message.sentMs === b.message.sentMs
  if (a.way === 'live' && b.way === 'live') return liveFaultOf(run, a, b)
  if (a.way === 'retained' && b.way === 'live') {
    const isOutdatedWill =
      b.message.origin === 'will' && b.message.retain && isOneTopic && comesFirst(b.message, a.message)
    if (isOutdatedWill) return 'will after a later retained message'
    const isEarlier = b.message.doneMs < a.change!.sentMs || (isOneTopic && comesFirst(b.message, a.message))
    if (!(isOneMessage || isEarlier) || run.excuse(WAITS_FOR_QUOTA, mayWaitForQuota(run, b.message))) return null
    return isOneMessage ? 'retained message again as a live one' : 'retained message before an earlier live one'
  }
  if (a.way === 'live' && b.way === 'retained') {
    if (isOneMessage && b.isRepeat) return null
    const isOutdated = isOneTopic && a.message.retain && comesFirst(b.message, a.message)
    if (isOutdated && !run.excuse(NOT_RETAINED, mayNotBeRetained(run, a.message))) return AFTER_NEWER
    // The live message followed the SUBSCRIBE if no earlier state of the session matches it.
    const earlier = subscriber.changes.slice(0, subscriber.changes.indexOf(b.change!) + 1)
    const wasMatched = earlier.some((each) => subscriber.statesBefore(each).some((state) => liveCopy(state, a.message)))
    if (wasMatched && !precedes(b.change!, a.message)) return null
    if (isOneMessage) return 'live message again as a retained one'
    // The subscriber may get a newer value than that of the moment of its SUBSCRIBE.
    if (run.excuse('retained value newer than its SUBSCRIBE', !precedes(b.message, b.change!))) return null
    if (run.excuse(READ_AGAIN, b.isRepeat === true && first.connection !== second.connection)) return null
    // A full queue leaves a retained message to the next connection.
    if (run.excuse(POSTPONED, mayBeDropped(run, subscriber, b.change!, b.copy.qos))) return null
    if (run.excuse('retained message in flight after an UNSUBSCRIBE', hasLostPlace(subscriber, b.change!, second)))
      return null
    return 'retained message after a later live one'
  }
  if (a.way === b.way && a.way.startsWith('$oshare/') && a.message.publisher === b.message.publisher) {
    const membershipOf = (state: State) => isMember(a.way)(state) && state.connection
    // Many requests without a response make very many states, so this stops at the first one that differs.
    const isSteady = (each: Subscriber) =>
      each.statesSince(b.message, Infinity).every((state, _, all) => membershipOf(state) === membershipOf(all[0]!))
    if (a.message.sentTopic !== b.message.sentTopic || a.message.qos !== b.message.qos) return null
    if (!comesFirst(b.message, a.message)) return null
    if (!run.excuse('ordered group whose members change', !run.subscribers.every(isSteady)))
      return 'out of order in an ordered group'
  }
  return null
}

function liveFaultOf(
  run: Run,
  { message: first, copy }: Cause,
  { message: second, copy: { qos } }: Cause,
): string | null {
  if (comesFirst(second, first))
    return run.excuse(BATCH_REORDERED, mayReorderBatch(second, qos, first, copy.qos)) ? null : disorderOf(second, first)
  const wasAcknowledged = second.origin === 'client' && second.request!.respondedMs < first.sentMs
  const isSentEarlier = second.line !== null && second.line === first.line && second.sentMs < first.sentMs
  if (!run.excuse('reordered at a lower durability', wasAcknowledged && run.history.settings.durability !== undefined))
    run.excuse("a connection's publishes reordered across topics or QoS", isSentEarlier)
  return null
}

/** Whether the client has sent an UNSUBSCRIBE of the filter, and its connection has ended with retained messages in flight. */
function hasLostPlace(
  { connections }: Subscriber,
  { subscription, sentMs }: Change,
  { connection }: Delivery,
): boolean {
  const isRemoval = (request: Request) =>
    request.type === 'unsubscribe' && request.sentMs > sentMs && request.filters.includes(subscription!.filter)
  return connections.some((each) => each.sentMs < connection.sentMs && each.requests.some(isRemoval))
}

export function disorderOf(earlier: Published, later: Published): string {
  if (earlier.origin === 'will') return 'will after a later message'
  if (later.origin === 'will') return 'will before an earlier message'
  if (earlier.origin === 'delayed' && later.origin === 'delayed') return 'delayed messages out of order'
  if (earlier.origin === 'http' && earlier.line === later.line) return 'batch out of order'
  return earlier.topic === later.topic ? 'out of order on one topic' : 'out of order across topics'
}

/** All subscribers, and the retained store, see publishes in one order if these have one topic, QoS and process. */
export function checkAgreement(run: Run, bySubscriber: Delivery[][]): void {
  const sole = ({ causes }: Delivery, way: string): Published | null =>
    causes.every((each) => each.way === way && each.message === causes[0]!.message) ? causes[0]!.message : null
  const isBound = (a: Published, b: Published) =>
    a.process !== null && a.process === b.process && a.sentTopic === b.sentTopic && a.qos === b.qos
  const repeated = new Set(run.messages.flatMap(({ request, payload }) => (request?.repeats ? payload : [])))
  const isRepeated = ({ payload }: Published) => repeated.has(payload)
  /** Maps two messages to a client that got them in this order. */
  const seen = new Map<number, string>()
  const numbers = new Map(run.messages.map((each, i) => [each, i]))
  const keyOf = (a: Published, b: Published) => numbers.get(a)! * numbers.size + numbers.get(b)!
  for (const deliveries of bySubscriber) {
    const live = deliveries.flatMap((each) => (sole(each, 'live') ? { ...each, message: sole(each, 'live')! } : []))
    for (const [i, a] of live.entries()) {
      for (const b of live.slice(i + 1)) {
        if (a.qos !== b.qos || isRepeated(a.message) || isRepeated(b.message)) continue
        const { client } = a.connection
        const other = seen.get(keyOf(b.message, a.message))
        if (other === undefined) seen.set(keyOf(a.message, b.message), client)
        else if (other === client || comesFirst(a.message, b.message) || comesFirst(b.message, a.message)) continue
        else if (!run.excuse(CONCURRENT, !isBound(a.message, b.message)))
          run.report(
            'subscribers disagree on the order',
            client,
            `got ${nameOf(a)} before ${nameOf(b)}, unlike ${other}`,
          )
      }
    }
  }
  for (const delivery of bySubscriber.flat()) {
    const kept = sole(delivery, 'retained')
    for (const later of kept === null ? [] : run.messages.filter(({ retain }) => retain)) {
      const client = later.topic === kept!.topic ? seen.get(keyOf(kept!, later)) : undefined
      if (client === undefined || !delivery.causes.every(({ change }) => precedes(later, change!))) continue
      if (!run.excuse(CONCURRENT, !isBound(kept!, later)) && !run.excuse(NOT_RETAINED, mayNotBeRetained(run, later)))
        run.report(
          'the retained store disagrees on the order',
          client,
          `got ${nameOf(later)} after ${nameOf(kept!)}, which stayed retained`,
          true,
        )
    }
  }
}
