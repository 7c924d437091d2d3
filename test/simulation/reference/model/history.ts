/**
 * What the clients of one program sent and received. All times come from one clock, and no two are equal. The time of
 * something that has not happened is Infinity.
 */
import type { ConnectOptions } from './broker.ts'
import { allowsGaps, type Copy, type Message, type Settings, type Subscription } from './session.ts'

export interface History {
  settings: Settings
  /** Null on a real clock, where no result may depend on how long something took. */
  timing: Timing | null
  /**
   * True if the broker may use the choices that MQTT leaves and FlockMQ does not use: it may route a QoS 2 message at its
   * PUBREL, send one copy for each overlapping subscription, count times in whole seconds, and lose a group's message
   * when its members change.
   */
  isAnyBroker: boolean
  /** In the order of their CONNECTs. */
  connections: Connection[]
  batches: Batch[]
  /** Drains, orderly restarts and changes of ranges. `node` is null for a change of ranges, which closes no connection. */
  maintenance: (Interval & { node: number | null })[]
  /** By this time, the program had ended and every request should have taken effect. */
  settledMs: number
  endMs: number
}

export interface Timing {
  /** The most that a packet travels between a client and the broker. */
  transitMs: number
  /** The most that a request should take if nothing else is pending. */
  patienceMs: number
  /** The most that each pending message adds to that, and each copy of it for a persistent session. */
  messageMs: number
  copyMs: number
}

export interface Interval {
  fromMs: number
  untilMs: number
}

export interface Exchange {
  sentMs: number
  respondedMs: number
  /** `refused` names a quota or a full queue. After any other negative response, the outcome is unknown. */
  result: 'accepted' | 'refused' | 'failed' | null
}

export interface Publish extends Exchange {
  type: 'publish'
  message: Message
  /** The earlier transmission, if this is a retransmission. */
  repeats: Publish | null
  /** When the PUBCOMP arrived. */
  completedMs?: number
}

export type Request =
  | Publish
  | (Exchange & { type: 'subscribe'; subscriptions: Subscription[] })
  | (Exchange & { type: 'unsubscribe'; filters: string[] })
  | (Exchange & { type: 'ping' })

export interface Batch {
  node: number
  requests: Publish[]
}

export interface Connection extends Exchange, ConnectOptions {
  client: string
  version: 4 | 5
  node: number
  /** The broker process that served it, if that is known. */
  process: string | null
  sessionPresent: boolean
  requests: Request[]
  arrivals: Arrival[]
  /** When the client did not acknowledge, or did not even read. */
  stalls: (Interval & { of: 'acks' | 'reads' })[]
  /** When the client left this connection, and how. In a takeover, it just opens another one. */
  leftMs: number
  leftBy: 'disconnect' | 'close' | 'reset' | 'takeover' | null
  /** When all that the client wrote before its DISCONNECT had reached the broker's machine. */
  flushedMs: number
  /** When the client saw the broker close it. */
  closedMs: number
}

export interface Arrival extends Copy {
  connection: Connection
  atMs: number
  topic: string
  payload: string
  dup: boolean
  packetId: number | undefined
  /** The Message Expiry Interval, or Infinity. */
  expirySeconds: number
  /** True at QoS 2 if the client still knew the packet id, and so did not process the message again. */
  isKnown: boolean
  /** When the client sent its PUBACK or PUBREC, and its PUBACK or PUBCOMP. */
  acknowledgedMs: number
  completedMs: number
}

/** Something that a broker which does one thing at a time could not have done. */
export interface Difference {
  /** Names the broken rule. It does not depend on the program. */
  kind: string
  client: string
  detail: string
  /** True if it may still disappear by waiting. */
  isPending?: boolean
}

export const patienceOf = ({ timing }: History): number => timing?.patienceMs ?? Infinity

export const connectionsOf = ({ connections }: History, client: string): Connection[] =>
  connections.filter((each) => each.client === client)

/** Returns the client's next connection that the broker accepted. */
export const successorOf = (history: History, connection: Connection): Connection | undefined =>
  connectionsOf(history, connection.client).find(
    (each) => each.sentMs > connection.sentMs && each.result === 'accepted',
  )

/** Returns when a drain or a restart of the node began, if that overlaps the interval. */
export function maintenanceMs({ maintenance }: History, node: number, { fromMs, untilMs }: Interval): number {
  const overlaps = (each: Interval) => each.fromMs < untilMs && each.untilMs > fromMs
  return maintenance.find((each) => each.node === node && overlaps(each))?.fromMs ?? Infinity
}

/** A message that waits in memory counts with its topic, its properties and its objects. */
const MEMORY_OVERHEAD_BYTES = 500

/** Returns the earliest time at which the queue of a clean session can have been full. */
export function fullMs({ settings, connections, batches }: History, connection: Connection): number {
  const { sessionSeconds, sessionPresent, sentMs, arrivals } = connection
  if (settings.queueBytesMax === undefined || sessionSeconds > 0 || sessionPresent) return Infinity
  const publishes = [...connections, ...batches]
    .flatMap(({ requests }): Request[] => requests)
    .filter((each): each is Publish => each.type === 'publish' && each.message.qos > 0 && each.respondedMs > sentMs)
  const bytesAt = (atMs: number) =>
    publishes
      .filter(
        ({ sentMs, message }) =>
          sentMs <= atMs && !arrivals.some((each) => each.atMs < atMs && each.payload === message.payload),
      )
      .reduce((sum, { message }) => sum + message.payload.length + MEMORY_OVERHEAD_BYTES, 0)
  return Math.min(...publishes.map((each) => each.sentMs).filter((atMs) => bytesAt(atMs) > settings.queueBytesMax!))
}

/** Returns the earliest time at which the broker can have closed the connection because its queue was full. */
export const overflowMs = (history: History, connection: Connection): number =>
  connection.closedMs === Infinity || allowsGaps(history.settings) ? Infinity : fullMs(history, connection)

/** Returns the earliest time at which the broker can have ended the connection. */
export function endingMs(history: History, connection: Connection): number {
  const { node, sentMs, leftMs, flushedMs, closedMs, requests, leftBy } = connection
  const untilMs = Math.min(leftBy === 'disconnect' ? flushedMs : leftMs, closedMs)
  // MQTT 3.1.1 refuses a publish by closing the connection.
  const pending = requests.find((each) => each.type === 'publish' && each.message.qos > 0 && each.result === null)
  const { queueDropPolicy, persistentSessionBytesMax, retainTopicsMax } = history.settings
  const mayRefuse = queueDropPolicy === 'refuse' || (persistentSessionBytesMax ?? retainTopicsMax) !== undefined
  const refusedMs =
    connection.version === 4 && mayRefuse && Math.min(leftMs, closedMs) < Infinity
      ? (pending?.sentMs ?? Infinity)
      : Infinity
  return Math.min(
    leftMs,
    closedMs,
    refusedMs,
    overflowMs(history, connection),
    maintenanceMs(history, node, { fromMs: sentMs, untilMs }),
  )
}
