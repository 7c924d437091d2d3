/** Queue policies and quotas: when they may drop or refuse a message, and when they must. */
import type { Delivery } from './causes.ts'
import { type Event, type Published, precedes } from './events.ts'
import { type Connection, endingMs } from './history.ts'
import { isSame, nameOf, type Run } from './run.ts'
import { liveCopy, matches } from './session.ts'
import type { Subscriber } from './subscriber.ts'

/** A queued message counts with its topic, its properties and a header. */
const OVERHEAD_BYTES = 100
/** "A quota holds to within 10 %, one second after the load has changed." */
const ACCURACY = 1.1
const ADAPTATION_MS = 1_000
/** A burst may use a quarter of a second's allowance at once, and a batch a further second's. */
const BURST_MS = 1_250

/** Returns the messages that may have been in the session's queue at some time while the event took effect. */
function perhapsQueued(run: Run, subscriber: Subscriber, event: Event): Published[] {
  const goneMs = event.sentMs - (run.history.timing?.patienceMs ?? Infinity)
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

export const mayStore = (subscriber: Subscriber, message: Published): boolean =>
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

export function mayLackBytes(run: Run, event: Event & { payload?: string }): boolean {
  const { persistentSessionBytesMax } = run.history.settings
  if (persistentSessionBytesMax === undefined) return false
  const queues = [...run.subscribers.map((each) => perhapsQueued(run, each, event)), ...perhapsInGroups(run, event)]
  const ownBytes = queues.length * ((event.payload?.length ?? 0) + OVERHEAD_BYTES)
  return (bytesOf(queues.flat(), OVERHEAD_BYTES) + ownBytes) * ACCURACY > persistentSessionBytesMax
}

/** Whether a limit can have kept a message, or the retained messages of a SUBSCRIBE, from this session. */
export function mayBeDropped(run: Run, subscriber: Subscriber, event: Published | Event): boolean {
  const { queueMessagesMax = Infinity, queueDropPolicy = 'oldest' } = run.history.settings
  if (!subscriber.connections.some(({ sessionSeconds }) => sessionSeconds > 0)) return false
  if (!('isRefusable' in event && event.isRefusable) && mayLackBytes(run, event)) return true
  if (queueDropPolicy === 'refuse' || queueMessagesMax === Infinity) return false
  if (queueDropPolicy === 'newest') return perhapsQueued(run, subscriber, event).length >= queueMessagesMax
  // The oldest message is dropped only if the queue is full of later ones, and of earlier ones that were in flight.
  const wasInFlight = (message: Published) =>
    subscriber.connections.some(
      (each) => each.sentMs < event.doneMs && endingMs(run.history, each) > message.sentMs - 1_000,
    )
  const others = perhapsQueued(run, subscriber, { ...event, doneMs: Infinity }).filter((each) => each !== event)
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

/** A message that cannot be refused is delivered, but not retained, while the store is full. */
export const mayNotBeRetained = (run: Run, message: Published): boolean =>
  !message.isRefusable && mayLackTopics(run, message)

/** Whether one of the message's queues has the policy `refuse` and may have been full, so that it waits or is refused. */
export function mayMeetFullQueue(run: Run, message: Published): boolean {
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

export function mayBeRefused(run: Run, message: Published): boolean {
  const { inboundMessagesPerSecondMax, persistentFanoutBytesPerSecondMax } = run.history.settings
  // Above a rate, a client is slowed down, but a call is refused.
  if (message.publisher === '' && (inboundMessagesPerSecondMax ?? persistentFanoutBytesPerSecondMax)) return true
  return mayMeetFullQueue(run, message) || mayLackBytes(run, message) || mayLackTopics(run, message)
}

/** The limits hold, within their stated accuracy. */
export function checkLimits(run: Run, bySubscriber: Delivery[][]): void {
  const { settings } = run.history
  const accepted = run.messages.filter(
    ({ request, origin, isRefusable }) => request?.result === 'accepted' && origin !== 'delayed' && isRefusable,
  )
  const copiesOf = (message: Published) =>
    run.subscribers.filter((each) =>
      each.statesMet(message).every((state) => state.connection?.sessionSeconds && liveCopy(state, message)?.qos),
    )
  checkRate(run, accepted, settings.inboundMessagesPerSecondMax, () => 1)
  checkRate(
    run,
    accepted,
    settings.persistentFanoutBytesPerSecondMax,
    (each) => copiesOf(each).length * each.payload.length,
  )
  if (settings.queueMessagesMax ?? settings.persistentSessionBytesMax) checkQueues(run, accepted, bySubscriber)
  checkRetainedTopics(run, bySubscriber.flat())
}

/** A message was in a session's queue from its acknowledgement until the start of the connection that received it. */
function checkQueues(run: Run, accepted: Published[], bySubscriber: Delivery[][]): void {
  const { queueMessagesMax = Infinity, persistentSessionBytesMax = Infinity, queueDropPolicy } = run.history.settings
  const backlogs = bySubscriber.map((deliveries) =>
    deliveries.flatMap(({ causes, qos, dup, connection }) => {
      const { message } = causes[0]!
      const isSure = causes.every((cause) => cause.way === 'live' && cause.message === message)
      return isSure && qos > 0 && !dup && accepted.includes(message) ? { message, untilMs: connection.sentMs } : []
    }),
  )
  const queuedAt = (backlog: (typeof backlogs)[number], { sentMs, doneMs }: Published): Published[] =>
    backlog.flatMap(({ message, untilMs }) =>
      message.doneMs + ADAPTATION_MS < sentMs && untilMs > doneMs ? message : [],
    )
  for (const [i, backlog] of backlogs.entries()) {
    const stored = backlog.flatMap(({ message, untilMs }) => (message.doneMs < untilMs ? message : []))
    const excess = stored.filter((message) => queuedAt(backlog, message).length >= queueMessagesMax)
    for (const message of stored) {
      // A process learns that a queue refuses messages from the first one that it adds above the limit.
      const isWarned = (earlier: Published) =>
        earlier.process && earlier.process === message.process && earlier.doneMs < message.sentMs
      if (excess.includes(message) && (queueDropPolicy !== 'refuse' || excess.some(isWarned)))
        run.report('queue limit exceeded', run.subscribers[i]!.client, `got ${nameOf(message)} from a full queue`)
    }
  }
  for (const message of new Set(
    backlogs.flat().flatMap((each) => (each.message.doneMs < each.untilMs ? each.message : [])),
  )) {
    if (
      bytesOf(
        backlogs.flatMap((each) => queuedAt(each, message)),
        0,
      ) >
      persistentSessionBytesMax * ACCURACY
    )
      run.report('storage quota exceeded', message.publisher, `had ${nameOf(message)} accepted`)
  }
}

/** Each publisher may overdraw a rate by one message. */
function checkRate(
  run: Run,
  accepted: Published[],
  perSecond: number | undefined,
  costOf: (message: Published) => number,
): void {
  if (perSecond === undefined) return
  const costs = new Map(accepted.map((message) => [message, costOf(message)]))
  const overdraft = new Set(accepted.map(({ line }) => line)).size * Math.max(...costs.values())
  for (const [i, { sentMs }] of accepted.entries()) {
    let used = 0
    for (const last of accepted.slice(i).sort((a, b) => a.request!.answeredMs - b.request!.answeredMs)) {
      used += costs.get(last)!
      const ms = last.request!.answeredMs - sentMs
      if (used <= (perSecond * ACCURACY * (ms + ADAPTATION_MS + BURST_MS)) / 1_000 + overdraft) continue
      const kind = `rate quota exceeded${last.origin === 'http' ? ' by a batch' : ''}`
      return run.report(kind, last.publisher, `used ${used} in ${Math.round(ms)} ms, at ${perSecond} a second`)
    }
  }
}

/** The store can exceed its quota by one message for each publisher. */
function checkRetainedTopics(run: Run, deliveries: Delivery[]): void {
  const publishers = new Set(
    run.possible.filter(({ retain }) => retain).map(({ line, publisher }) => line ?? publisher),
  )
  const isLast = ({ causes }: Delivery) => causes.every(({ change }) => change && change.sentMs > run.history.restMs)
  const { size } = new Set(deliveries.filter(isLast).map(({ topic }) => topic))
  if (size > (run.history.settings.retainTopicsMax ?? Infinity) + publishers.size)
    run.report('storage quota exceeded', '', `${size} topics are retained`)
}
