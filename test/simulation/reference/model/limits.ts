/** When a queue policy or a quota may drop or refuse a message. */
import { type Event, type Published, precedes } from './events.ts'
import { type Connection, fullMs, type History, patienceOf } from './history.ts'
import { isSame, type Run } from './run.ts'
import { allowsGaps, liveCopy, matches } from './session.ts'
import type { Subscriber } from './subscriber.ts'

/** A queued message counts with its topic, its properties and a header. */
const OVERHEAD_BYTES = 100
/** "A quota holds to within 10 %, one second after the load has changed." */
export const ACCURACY = 1.1
export const adaptationOf = ({ timing }: History): number => (timing === null ? Infinity : 1_000)

/** Returns the messages that may have been in the session's queue at some time while the event took effect. */
function perhapsQueued(run: Run, subscriber: Subscriber, event: Event): Published[] {
  const goneMs = event.sentMs - patienceOf(run.history)
  const isGone = (message: Published) => {
    const arrivals = subscriber.arrivals.filter((each) => isSame(each, message))
    return arrivals.length > 0 && arrivals.every(({ completedMs }) => completedMs < goneMs)
  }
  return run.possible
    .filter((message) => message !== event && message.qos > 0 && message.sentMs < event.doneMs)
    .flatMap((message) => {
      const copies = subscriber.changes.filter(
        ({ subscription, sentMs }) =>
          message.retain && subscription && sentMs < event.doneMs && matches(subscription.filter, message.topic),
      )
      return [...(mayStore(subscriber, message) && !isGone(message) ? [message] : []), ...copies.map(() => message)]
    })
}

const mayStore = (subscriber: Subscriber, message: Published): boolean =>
  subscriber.statesMet(message).some((state) => isStored(state.connection) && liveCopy(state, message)?.qos)

/** A session that was resumed stays stored until its connection ends, even if it has no expiry interval any more. */
const isStored = (connection: Connection | null): boolean =>
  connection !== null && (connection.sessionSeconds > 0 || connection.sessionPresent)

/** A group has a queue of its own, with the same limits. */
function perhapsInGroups(run: Run, event: Event, groups = run.groups): Published[][] {
  return groups.map((group) =>
    run.possible.filter((each) => each !== event && each.sentMs < event.doneMs && matches(group, each.topic)),
  )
}

const bytesOf = (messages: Published[], overhead: number): number =>
  messages.reduce((sum, { payload }) => sum + payload.length + overhead, 0)

/** Whether the bytes in the tenant's queues can have reached its quota, with the event's own copies. */
function mayLackBytes(run: Run, event: Event & { payload?: string }): boolean {
  const { persistentSessionBytesMax } = run.history.settings
  if (persistentSessionBytesMax === undefined) return false
  const sessions = run.subscribers.filter(({ connections }) => connections.some(isStored))
  const queues = [...sessions.map((each) => perhapsQueued(run, each, event)), ...perhapsInGroups(run, event)]
  // A new copy counts as stored, and as a write in flight until its process has reported the end of that write.
  const inFlight = queues.flat().filter(({ doneMs }) => doneMs + adaptationOf(run.history) > event.sentMs)
  const ownBytes = queues.length * ((event.payload?.length ?? 0) + OVERHEAD_BYTES)
  const bytes = bytesOf(queues.flat(), OVERHEAD_BYTES) + bytesOf(inFlight, 0) + ownBytes
  return bytes * ACCURACY > persistentSessionBytesMax
}

/** A tenant whose queues are at their quota gets no new persistent session. */
export const mayRefuseSession = (run: Run, { sentMs, closedMs, sessionSeconds }: Connection): boolean =>
  sessionSeconds > 0 && mayLackBytes(run, { sentMs, doneMs: closedMs, line: null, happens: 'surely' })

/** Under `refuse`, a will or a delayed message waits for the queues while they are at their quota. Others have it meanwhile. */
export const mayWaitForQuota = (run: Run, message: Published): boolean =>
  run.history.settings.queueDropPolicy === 'refuse' &&
  !message.isRefusable &&
  message.qos > 0 &&
  mayLackBytes(run, message)

/** Whether a limit can have kept a message, or the retained messages of a SUBSCRIBE, from this session. */
export function mayBeDropped(
  run: Run,
  subscriber: Subscriber,
  event: Event & Partial<Published>,
  qos: number,
): boolean {
  const { queueMessagesMax = Infinity, queueDropPolicy = 'oldest' } = run.history.settings
  const mayBeFull = (each: Connection) => fullMs(run.history, each) < event.doneMs
  if (qos > 0 && allowsGaps(run.history.settings) && subscriber.connections.some(mayBeFull)) return true
  if (!subscriber.connections.some(({ sessionSeconds }) => sessionSeconds > 0)) return false
  if (!event.isRefusable && event.qos !== 0 && mayLackBytes(run, event)) return true
  if (qos === 0 || queueDropPolicy === 'refuse' || queueMessagesMax === Infinity) return false
  if (queueDropPolicy === 'newest') {
    // The retained messages of a SUBSCRIBE are queued after its SUBACK.
    const write = 'subscription' in event ? { ...event, doneMs: event.doneMs + patienceOf(run.history) } : event
    return perhapsQueued(run, subscriber, write).length >= queueMessagesMax
  }
  // The oldest message is dropped only if the queue is full of later ones, and of earlier ones that were in flight.
  const others = perhapsQueued(run, subscriber, { ...event, doneMs: Infinity }).filter((each) => each !== event)
  // What counts is the time of the drop, which is when one of the later messages takes effect.
  const later = others.filter((each) => !precedes(each, event))
  const droppedByMs = Math.max(event.doneMs, ...later.map(({ doneMs }) => doneMs))
  const wasInFlight = (message: Published) =>
    subscriber.connections.some(
      (each) =>
        each.sentMs < droppedByMs && Math.min(each.leftMs, each.closedMs) > message.sentMs - patienceOf(run.history),
    )
  return others.filter((each) => !precedes(each, event) || wasInFlight(each)).length >= queueMessagesMax
}

export function mayGroupDrop(run: Run, group: string, message: Published): boolean {
  const { queueMessagesMax = Infinity, queueDropPolicy } = run.history.settings
  const isFull = run.possible.filter(({ topic }) => matches(group, topic)).length > queueMessagesMax
  const isRefused = message.isRefusable && queueDropPolicy === 'refuse'
  return (isFull && !isRefused) || (!message.isRefusable && mayLackBytes(run, message))
}

function mayLackTopics(run: Run, message: Published): boolean {
  const others = run.possible.filter(
    (each) => each.retain && each.payload !== '' && each.topic !== message.topic && each.sentMs < message.doneMs,
  )
  const isFull = new Set(others.map(({ topic }) => topic)).size >= (run.history.settings.retainTopicsMax ?? Infinity)
  return message.retain && message.payload !== '' && isFull
}

export const NOT_RETAINED = 'not retained at a quota'

/**
 * A message that cannot be refused is delivered, but not retained, while the store is full. Under the policy `refuse`, a
 * delayed one waits for as long as the queues are at their quota.
 */
export function mayNotBeRetained(run: Run, message: Published): boolean {
  const mayWait = message.origin === 'delayed' && run.history.settings.queueDropPolicy === 'refuse'
  return !message.isRefusable && (mayLackTopics(run, message) || (mayWait && mayLackBytes(run, message)))
}

/** Whether one of the message's queues has the policy `refuse` and may have been full, so that it waits or is refused. */
function mayMeetFullQueue(run: Run, message: Published): boolean {
  const { queueMessagesMax = Infinity, queueDropPolicy } = run.history.settings
  if (queueDropPolicy !== 'refuse') return false
  const sessions = run.subscribers.filter((each) => mayStore(each, message))
  const groups = perhapsInGroups(
    run,
    message,
    run.groups.filter((group) => matches(group, message.topic)),
  )
  const queues = [...sessions.map((each) => perhapsQueued(run, each, message)), ...groups]
  return queues.some(({ length }) => length >= queueMessagesMax)
}

/** Whether a limit excuses the refusal of a publish. */
export function excuseRefusal(run: Run, message: Published): boolean {
  const { inboundMessagesPerSecondMax, persistentFanoutBytesPerSecondMax } = run.history.settings
  // Above a rate, a client is slowed down, but a call is refused.
  const hasRate = (inboundMessagesPerSecondMax ?? persistentFanoutBytesPerSecondMax) !== undefined
  return (
    run.excuse('refused at a full queue', mayMeetFullQueue(run, message)) ||
    run.excuse('refused at the quota of queued bytes', mayLackBytes(run, message)) ||
    run.excuse('refused at the quota of retained topics', mayLackTopics(run, message)) ||
    run.excuse('call refused under a rate', message.publisher === '' && hasRate)
  )
}
