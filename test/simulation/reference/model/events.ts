/** Turns a history into the messages that the broker should have published, and says which surely precede which. */
import {
  type Batch,
  type Connection,
  connectionsOf,
  endingMs,
  type History,
  maintenanceMs,
  type Publish,
  patienceOf,
  successorOf,
} from './history.ts'
import { destinationOf, type Message } from './session.ts'

/** Something that takes effect at one moment between `sentMs` and `doneMs`, if at all. */
export interface Event {
  sentMs: number
  doneMs: number
  /** The connection or the HTTP batch that carried it. */
  line: Connection | Batch | null
  happens: 'surely' | 'perhaps' | 'never'
}

export interface Published extends Message, Event {
  origin: 'client' | 'http' | 'delayed' | 'will'
  /** The topic before any rule moved it. */
  sentTopic: string
  /** The broker process that it entered, if that is known. */
  process: string | null
  /** Null for a will. */
  request: Publish | null
  /** When its first transmission and this one were sent. A retransmission is an event of its own, with the same payload. */
  firstSentMs: number
  lastSentMs: number
  /** True if its publisher waited for the outcome, so that a limit refuses it instead of dropping it. */
  isRefusable: boolean
  /** True if it may have waited for space in a queue or for its PUBREL, so that later requests of its connection could pass it. */
  mayWait: boolean
  /** True if it would surely have happened, had its connection not ended under a rate. */
  mayBeDroppedForRate?: boolean
  /** Its place among its publisher's messages. A will is between those of two connections. */
  turnMs: number
  /** True for a will that keeps its place among all its client's messages. It does so only at `quorum-sync`. */
  keepsTurn: boolean
}

/** One request surely precedes another if it came earlier on the same line, or was done before the other was sent. */
export function precedes(a: Event & { mayWait?: boolean }, b: Event): boolean {
  return a.doneMs < b.sentMs || (a.line !== null && a.line === b.line && a.sentMs < b.sentMs && !a.mayWait)
}

/** Whether every subscriber, and the retained store, must get message `a` before `b`. */
export function comesFirst(a: Published, b: Published): boolean {
  if (a.doneMs < b.sentMs) return true
  if (a.turnMs >= b.turnMs) return false
  if (a.origin === 'delayed' || b.origin === 'delayed') {
    // Delayed messages are published in the order of their due times, but without waiting for each other.
    return (
      a.sentTopic === b.sentTopic &&
      a.qos === b.qos &&
      (a.request!.respondedMs < b.request!.sentMs || (a.publisher !== '' && a.publisher === b.publisher))
    )
  }
  if (a.origin === 'http' || b.origin === 'http') return a.line === b.line
  // A retransmission at QoS 2 has the turn of its first transmission, but may take effect after that connection's will.
  if (b.origin === 'will' && a.request?.repeats && a.qos === 2) return false
  if (a.publisher === b.publisher && (a.keepsTurn || (b.keepsTurn && !a.mayWait))) return true
  // A client's unacknowledged publishes may change places, unless they have one topic and QoS.
  return a.origin !== 'will' && isOneSeries(a, b)
}

/** A batch keeps its order within one delivered QoS. Across QoS, it has the freedom of a connection. */
export const mayReorderBatch = (a: Published, qosOfA: number, b: Published, qosOfB: number): boolean =>
  a.origin === 'http' && a.line === b.line && qosOfA !== qosOfB && !isOneSeries(a, b)

const isOneSeries = (a: Published, b: Published): boolean =>
  a.publisher === b.publisher && a.sentTopic === b.sentTopic && a.qos === b.qos

export function messagesOf(history: History): Published[] {
  const messages = [
    ...history.connections.flatMap((line) => {
      const ratedMs = ratedAfterMs(history, line)
      const publishes = line.requests.filter((request) => request.type === 'publish')
      return [...publishes.map((request) => published(history, line, request, ratedMs)), ...willOf(history, line)]
    }),
    ...history.batches.flatMap((line) => line.requests.map((request) => published(history, line, request))),
  ].sort((a, b) => a.sentMs - b.sentMs)
  for (const repeat of messages) {
    const first = repeat.request?.repeats && messages.find(({ request }) => request === repeat.request!.repeats)
    if (!first) continue
    repeat.firstSentMs = first.firstSentMs
    // At QoS 2, the message takes effect once, at either transmission.
    if (repeat.qos === 2) Object.assign(repeat, { sentMs: first.sentMs, turnMs: first.turnMs, line: null })
  }
  return messages
}

function published(history: History, line: Connection | Batch, request: Publish, ratedMs = Infinity): Published {
  const { message, completedMs } = request
  const awaitsRelease = history.isAnyBroker && message.qos === 2
  const result = awaitsRelease && completedMs === undefined ? null : request.result
  const { topic, delayMs } = destinationOf(message.topic, history.settings)
  const isHttp = !('client' in line)
  // With a lower durability, an acknowledgement promises the delivery, but not that it has happened.
  const durability = isHttp ? 'quorum-sync' : (history.settings.durability ?? 'quorum-sync')
  const isDone = result === 'accepted' && delayMs === 0 && durability === 'quorum-sync' && message.qos > 0
  const isRead = !isHttp && message.qos === 0 && wasRead(history, line, request.sentMs)
  const mayBeDroppedForRate = isRead && request.sentMs > ratedMs
  const isSure = result === 'accepted' || (isRead && !mayBeDroppedForRate)
  return {
    ...message,
    topic,
    sentTopic: message.topic,
    origin: delayMs > 0 ? 'delayed' : isHttp ? 'http' : 'client',
    process: isHttp || delayMs > 0 ? null : line.process,
    request,
    line: delayMs > 0 ? null : line,
    sentMs: request.sentMs + delayMs,
    firstSentMs: request.sentMs + delayMs,
    lastSentMs: request.sentMs + delayMs,
    doneMs: isDone
      ? awaitsRelease
        ? completedMs!
        : request.respondedMs
      : Math.max(history.settledMs, request.sentMs + delayMs),
    happens: result === 'refused' ? 'never' : isSure ? 'surely' : 'perhaps',
    isRefusable: delayMs === 0 && message.qos > 0 && durability !== 'none',
    mayWait: awaitsRelease || (!isHttp && message.qos > 0 && history.settings.queueDropPolicy === 'refuse'),
    mayBeDroppedForRate,
    turnMs: request.sentMs,
    keepsTurn: false,
  }
}

/** Whether the client left with a DISCONNECT that reached the broker while the connection was still served. */
function isOrderly(history: History, connection: Connection): boolean {
  const { client, node, sentMs, leftBy, leftMs, flushedMs, closedMs } = connection
  const next = history.connections.find((each) => each.client === client && each.sentMs > sentMs)
  // A real process may handle the next CONNECT before it reads what has already reached its machine.
  if (history.timing === null && next !== undefined && next.sentMs < closedMs) return false
  if (maintenanceMs(history, node, { fromMs: sentMs, untilMs: flushedMs }) < Infinity) return false
  return leftBy === 'disconnect' && endingMs(history, connection) === leftMs
}

/**
 * Returns when a will, or a publish or will of a later connection, surely waits for this connection's publishes. Those that
 * still wait for a rate are then dropped.
 */
export function awaitedMs(history: History, connection: Connection, happens: Event['happens'][] = ['surely']): number {
  const lines = connectionsOf(history, connection.client).filter(({ sentMs }) => sentMs >= connection.sentMs)
  const wills = lines.flatMap((line) => willOf(history, line)).filter((will) => happens.includes(will.happens))
  const publishes = lines
    .slice(1)
    .flatMap(({ requests }) => requests)
    .filter(({ type, result }) => type === 'publish' && happens.includes(result === null ? 'perhaps' : 'surely'))
  return Math.min(...wills.map(({ lastSentMs }) => lastSentMs), ...publishes.map(({ sentMs }) => sentMs))
}

/** Returns the time after which a connection's publishes may have been dropped for a rate, or Infinity. */
function ratedAfterMs(history: History, connection: Connection): number {
  const { inboundMessagesPerSecondMax, persistentFanoutBytesPerSecondMax } = history.settings
  if ((inboundMessagesPerSecondMax ?? persistentFanoutBytesPerSecondMax) === undefined) return Infinity
  if (endingMs(history, connection) === Infinity) return Infinity
  const stopMs = maintenanceMs(history, connection.node, { fromMs: connection.sentMs, untilMs: Infinity })
  if (stopMs === Infinity && awaitedMs(history, connection, ['surely', 'perhaps']) === Infinity) return Infinity
  // The drop leaves no gap, so it begins after the last publish that has had a response or has arrived.
  const arrived = new Set(history.connections.flatMap(({ arrivals }) => arrivals.map(({ payload }) => payload)))
  // Deletions look alike, and a message at QoS 1 or 2 may have arrived as its retransmission.
  const wasRouted = ({ result, message: { qos, payload } }: Publish) =>
    result !== null || (qos === 0 && payload !== '' && arrived.has(payload))
  return connection.requests.findLast((each) => each.type === 'publish' && wasRouted(each))?.sentMs ?? -Infinity
}

/** Whether a packet without a response cannot have been lost with its connection. */
function wasRead(history: History, connection: Connection, sentMs: number): boolean {
  if (endingMs(history, connection) === Infinity || isOrderly(history, connection)) return true
  return connection.requests.some((later) => later.sentMs > sentMs && later.result !== null)
}

function willOf(history: History, line: Connection): Published[] {
  const fromMs = endingMs(history, line)
  if (line.will === null) return []
  const { delaySeconds, ...message } = line.will
  const delayMs = Math.min(delaySeconds, line.sessionSeconds) * 1_000
  const next = successorOf(history, line)
  const after = history.connections.find(({ client, sentMs }) => client === line.client && sentMs > line.sentMs)
  // A delayed will is due when its session ends, and is cancelled when its session is resumed.
  const earlyMs = history.isAnyBroker ? Math.min(delayMs, 1_000) : 0
  const sentMs = Math.min(fromMs + delayMs - earlyMs, after?.cleanStart ? Math.max(fromMs, after.sentMs) : Infinity)
  const dueByMs = Math.min(line.leftMs, line.closedMs) + delayMs + patienceOf(history)
  const isCancelled = delayMs > 0 && next?.sessionPresent === true && next.respondedMs < sentMs
  const mayBeCancelled = delayMs > 0 && after !== undefined && !after.cleanStart && after.sentMs < dueByMs
  const isStopping = maintenanceMs(history, line.node, { fromMs: line.sentMs, untilMs: Infinity }) < Infinity
  const hasEnded = Math.min(line.leftMs, line.closedMs) < Infinity
  const isSure = hasEnded && line.result === 'accepted' && line.leftBy !== 'disconnect' && !mayBeCancelled
  const isNever = fromMs === Infinity || isCancelled || (isOrderly(history, line) && !isStopping)
  const will: Published = {
    ...message,
    topic: destinationOf(message.topic, history.settings).topic,
    sentTopic: message.topic,
    origin: 'will',
    process: null,
    request: null,
    line: null,
    sentMs,
    firstSentMs: sentMs,
    lastSentMs: Math.max(sentMs, Math.min(line.leftMs, line.closedMs) + delayMs),
    doneMs: Math.max(history.settledMs, sentMs),
    happens: isNever ? 'never' : isSure ? 'surely' : 'perhaps',
    isRefusable: false,
    mayWait: false,
    turnMs: after?.sentMs ?? history.endMs,
    keepsTurn: (history.settings.durability ?? 'quorum-sync') === 'quorum-sync',
  }
  return [will]
}
