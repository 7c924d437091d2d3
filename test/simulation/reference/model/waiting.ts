/** How long things may take in simulated time. On a real clock, all these times are Infinity. */
import { awaitedMs, type Published } from './events.ts'
import { endingMs, type Interval, patienceOf, successorOf } from './history.ts'
import { mayWaitForQuota } from './limits.ts'
import type { Run } from './run.ts'
import type { Subscriber } from './subscriber.ts'

/** A process gets only a share of a rate, until the nodes have redistributed it. */
const RATE_SHARES = 3
/** A connection looks for pings, and for its close, once its reads have been paused for this long. */
const READ_AHEAD_MS = 1_000

/** A publisher under backpressure learns of free space in a queue within this time. */
const PROBE_MS = 100

const WILL_WAIT_MS = 5_000

/** A message that occupies a broker which does one thing at a time. */
interface Task {
  sentMs: number
  ms: number
}

/**
 * Returns how long the rate quotas make later requests wait for each message. An ended connection uses a rate only until
 * something waits for that connection. The last message before that may overdraw the rate.
 */
function listRateTasks({ history, messages, subscribers, groups }: Run): Task[] {
  const { inboundMessagesPerSecondMax = Infinity, persistentFanoutBytesPerSecondMax = Infinity } = history.settings
  const leftMsByLine = new Map<Published['line'], number>()
  return messages.map(({ sentMs, payload, line }) => {
    const bytes = (subscribers.length + groups.length) * payload.length
    const ms = RATE_SHARES * 1_000 * (1 / inboundMessagesPerSecondMax + bytes / persistentFanoutBytesPerSecondMax)
    if (ms === 0 || line === null || !('client' in line)) return { sentMs, ms }
    const leftMs = leftMsByLine.get(line) ?? awaitedMs(history, line) + READ_AHEAD_MS - sentMs + ms
    leftMsByLine.set(line, leftMs - ms)
    return { sentMs, ms: leftMs > 0 ? ms : 0 }
  })
}

const rateTasksByRun = new WeakMap<Run, Task[]>()
const rateTasks = (run: Run): Task[] => rateTasksByRun.getOrInsertComputed(run, listRateTasks)

/** Adds the time for delivering each message, unless it was done before `sinceMs`. */
function allTasks(run: Run, sinceMs = 0): Task[] {
  const { messageMs = 0, copyMs = 0 } = run.history.timing ?? {}
  const deliveryMs = messageMs + run.subscribers.length * copyMs + (backpressure(run).length > 0 ? PROBE_MS : 0)
  return rateTasks(run).map(({ sentMs, ms }, i) => {
    const { doneMs, origin } = run.messages[i]!
    // A delayed message must also be taken out of its store.
    return { sentMs, ms: ms + (doneMs < sinceMs ? 0 : deliveryMs + (origin === 'delayed' ? messageMs : 0)) }
  })
}

/**
 * Returns when something that began at `sentMs` must be finished. It may wait for the pauses, and for every message that
 * is published before it finishes.
 */
function finishesByMs(run: Run, sentMs: number, pauses: Interval[], tasks: Task[]): number {
  const { timing, maintenance } = run.history
  if (timing === null) return Infinity
  let resumedMs = 0
  for (;;) {
    let freeMs = resumedMs
    for (const task of tasks) {
      if (task.sentMs > Math.max(sentMs, freeMs) + timing.patienceMs) break
      freeMs = Math.max(freeMs, task.sentMs) + task.ms
    }
    const dueMs = Math.max(sentMs, freeMs) + timing.patienceMs
    const overlaps = ({ fromMs, untilMs }: Interval) => fromMs < dueMs && untilMs > resumedMs
    const pause = [...pauses, ...maintenance].find(overlaps)
    if (pause === undefined) return dueMs
    resumedMs = pause.untilMs
  }
}

/** The times at which a client takes no messages of this QoS. */
export function absencesOf(run: Run, { connections }: Subscriber, qos: number): Interval[] {
  return connections.flatMap((connection) => [
    ...connection.stalls.filter(({ of }) => of === 'reads' || qos > 0),
    {
      fromMs: endingMs(run.history, connection),
      untilMs: successorOf(run.history, connection)?.respondedMs ?? Infinity,
    },
  ])
}

/** With the policy `refuse`, a slow consumer holds up the publishers. */
function backpressure(run: Run): Interval[] {
  const { settings, connections } = run.history
  const mayBeFull =
    settings.queueDropPolicy === 'refuse' && run.messages.length > (settings.queueMessagesMax ?? Infinity)
  return mayBeFull ? connections.flatMap(({ stalls }) => stalls) : []
}

/** While a quota holds a will back, each further connection of its client waits for it for a time. */
function willWaits(run: Run): Interval[] {
  const wills = run.possible.filter((message) => message.origin === 'will' && mayWaitForQuota(run, message))
  return run.history.connections
    .filter(({ client, sentMs }) => wills.some(({ publisher, turnMs }) => publisher === client && turnMs <= sentMs))
    .map(({ sentMs, respondedMs }) => ({ fromMs: sentMs, untilMs: respondedMs + WILL_WAIT_MS }))
    .filter(({ untilMs }) => untilMs < Infinity)
}

export function arrivesByMs(run: Run, subscriber: Subscriber, sentMs: number, qos: number): number {
  const stalls = subscriber.connections.flatMap((connection) => connection.stalls)
  // A QoS 0 message does not wait for a backlog that its subscriber does not acknowledge.
  const passes =
    qos === 0 && stalls.some(({ fromMs, untilMs }) => fromMs < sentMs && untilMs > sentMs + patienceOf(run.history))
  return finishesByMs(
    run,
    sentMs,
    [...absencesOf(run, subscriber, qos), ...backpressure(run), ...willWaits(run)],
    allTasks(run, passes ? sentMs : 0),
  )
}

/** A CONNECT waits for no message, and a ping only while a rate quota pauses the reads. */
export function respondedByMs(run: Run, type: string, sentMs: number, stalls: Interval[]): number {
  if (type === 'connect') return finishesByMs(run, sentMs, [], [])
  const pauses = [...stalls, ...backpressure(run), ...willWaits(run)]
  return type === 'ping'
    ? finishesByMs(run, sentMs + READ_AHEAD_MS, pauses, rateTasks(run))
    : finishesByMs(run, sentMs, pauses, allTasks(run))
}

/** Returns when everything must have arrived, if no client has been stalled or absent since `sinceMs`. */
export const settlesByMs = (run: Run, sinceMs: number): number =>
  finishesByMs(run, sinceMs, [{ fromMs: 0, untilMs: sinceMs }, ...willWaits(run)], allTasks(run))

/** Returns the latest time from which the broker may count a message's expiry. */
export function readByMs(run: Run, message: Published): number {
  const { timing, settings, maintenance } = run.history
  const { inboundMessagesPerSecondMax, persistentFanoutBytesPerSecondMax } = settings
  const latestMs = Math.min(
    message.doneMs,
    message.origin === 'delayed' ? Infinity : (message.request?.respondedMs ?? Infinity),
  )
  const isPaused = (inboundMessagesPerSecondMax ?? persistentFanoutBytesPerSecondMax) || maintenance.length > 0
  if (timing === null || isPaused || backpressure(run).length > 0) return latestMs
  const isSent = message.origin === 'client' || message.origin === 'http'
  return Math.min(
    latestMs,
    isSent ? message.lastSentMs + timing.patienceMs : finishesByMs(run, message.lastSentMs, [], allTasks(run)),
  )
}
