/** Queue limits and quotas hold, within the accuracy that the manual states. */
import type { Delivery } from './causes.ts'
import type { Published } from './events.ts'
import { ACCURACY, adaptationOf } from './limits.ts'
import { isSame, nameOf, type Run } from './run.ts'
import { liveCopy } from './session.ts'
import type { State } from './subscriber.ts'

/** A burst may use a quarter of a second's allowance at once, and a batch a further second's. */
const BURST_MS = 1_250

/** A message that was in a session's queue from its acknowledgement until the client's next connection. */
interface Stored {
  message: Published
  untilMs: number
}

export function checkQuotas(run: Run, bySubscriber: Delivery[][]): void {
  const { settings } = run.history
  const accepted = run.messages.filter(({ request, isRefusable }) => request?.result === 'accepted' && isRefusable)
  const queuedBytes = (message: Published) => {
    // A message that expires while it waits is acknowledged, and stored for no session.
    if (message.request!.respondedMs - message.sentMs >= 1_000 * message.expirySeconds) return 0
    const stores = (state: State) => state.connection?.sessionSeconds && liveCopy(state, message)?.qos
    return run.subscribers.filter((each) => each.statesMet(message).every(stores)).length * message.payload.length
  }
  const routed = [...accepted, ...unacknowledged(run, accepted, bySubscriber.flat())].sort(
    (a, b) => a.sentMs - b.sentMs,
  )
  checkRate(run, routed, settings.inboundMessagesPerSecondMax, () => 1)
  checkRate(run, accepted, settings.persistentFanoutBytesPerSecondMax, queuedBytes)
  const queues = bySubscriber.map((deliveries) => deliveries.flatMap((each) => storedAs(each, accepted)))
  for (const [i, queue] of queues.entries()) checkQueue(run, run.subscribers[i]!.client, queue)
  checkQueuedBytes(run, queues.flat())
  checkRetainedTopics(run, bySubscriber.flat())
}

/** Returns the publishes that were delivered without a response. Their first arrival takes its place. */
function unacknowledged(run: Run, accepted: Published[], deliveries: Delivery[]): Published[] {
  if (run.history.settings.inboundMessagesPerSecondMax === undefined) return []
  return run.messages.flatMap((message) => {
    const { request, isRefusable, payload } = message
    if (request?.result !== null || request.repeats !== null || !isRefusable || payload === '') return []
    if (accepted.some((each) => isSame(each, message))) return []
    const respondedMs = Math.min(...deliveries.filter((each) => isSame(each, message)).map(({ atMs }) => atMs))
    return respondedMs === Infinity ? [] : [{ ...message, request: { ...request, respondedMs } }]
  })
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
    for (const last of accepted.slice(i).sort((a, b) => a.request!.respondedMs - b.request!.respondedMs)) {
      used += costs.get(last)!
      const ms = last.request!.respondedMs - sentMs
      if (used <= (perSecond * ACCURACY * (ms + adaptationOf(run.history) + BURST_MS)) / 1_000 + overdraft) continue
      const kind = `rate quota exceeded${last.origin === 'http' ? ' by a batch' : ''}`
      return run.report(
        kind,
        last.publisher || 'http',
        `used ${used} in ${Math.round(ms)} ms, at ${perSecond} a second`,
      )
    }
  }
}

function storedAs({ causes, qos, dup, connection }: Delivery, accepted: Published[]): Stored[] {
  const { message } = causes[0]!
  const isSure = causes.every((cause) => cause.way === 'live' && cause.message === message)
  const wasStored = isSure && qos > 0 && !dup && accepted.includes(message) && message.doneMs < connection.sentMs
  return wasStored ? [{ message, untilMs: connection.sentMs }] : []
}

/** Returns the messages that the broker must have counted when it accepted this one. */
const storedBefore = (run: Run, queue: Stored[], { sentMs, doneMs }: Published): Published[] =>
  queue
    .filter((each) => each.message.doneMs + adaptationOf(run.history) < sentMs && each.untilMs > doneMs)
    .map(({ message }) => message)

function checkQueue(run: Run, client: string, queue: Stored[]): void {
  const { queueMessagesMax = Infinity, queueDropPolicy } = run.history.settings
  const isExcess = ({ message, untilMs }: Stored) =>
    queueDropPolicy === 'refuse'
      ? storedBefore(run, queue, message).length >= queueMessagesMax
      : queue.filter((each) => each.untilMs === untilMs && each.message.sentMs < message.sentMs).length >=
        queueMessagesMax
  const excess = queueMessagesMax < queue.length ? queue.filter(isExcess).map(({ message }) => message) : []
  for (const message of excess) {
    // A process learns that a queue refuses messages from the first one that it adds above the limit.
    const hasWarned = ({ process, doneMs }: Published) =>
      process && process === message.process && doneMs < message.sentMs
    if (queueDropPolicy !== 'refuse' || excess.some(hasWarned))
      run.report('queue limit exceeded', client, `got ${nameOf(message)} from a full queue`)
  }
}

function checkQueuedBytes(run: Run, queues: Stored[]): void {
  const { persistentSessionBytesMax } = run.history.settings
  if (persistentSessionBytesMax === undefined) return
  for (const message of new Set(queues.map((each) => each.message))) {
    const bytes = storedBefore(run, queues, message).reduce((sum, { payload }) => sum + payload.length, 0)
    // The quota counts payloads, so an empty message adds nothing.
    if (message.payload !== '' && bytes > persistentSessionBytesMax * ACCURACY)
      run.report('storage quota exceeded', message.publisher || 'http', `had ${nameOf(message)} accepted`)
  }
}

/** The store can exceed its quota by one message for each publisher. */
function checkRetainedTopics(run: Run, deliveries: Delivery[]): void {
  const publishers = new Set(run.possible.flatMap(({ retain, line, publisher }) => (retain ? (line ?? publisher) : [])))
  const last = deliveries.filter(({ causes }) =>
    causes.every(({ change }) => change && change.sentMs > run.history.settledMs),
  )
  const { size } = new Set(last.map(({ topic }) => topic))
  if (size > (run.history.settings.retainTopicsMax ?? Infinity) + publishers.size)
    run.report('storage quota exceeded', last[0]!.connection.client, `got ${size} retained topics`)
}
