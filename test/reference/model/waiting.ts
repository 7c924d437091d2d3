/** How long things may take in simulated time. On a real clock, all these times are Infinity. */
import type { Published } from './events.ts'
import { endingMs, type Interval, successorOf } from './history.ts'

import type { Run } from './run.ts'
import type { Subscriber } from './subscriber.ts'

/** A process gets only a share of a rate, until the nodes have redistributed it. */
const RATE_SHARES = 3

const work = new WeakMap<Run, { sentMs: number; ms: number; rateMs: number }[]>()

/** Returns how long each message occupies a broker that does one thing at a time. */
function workOf(run: Run) {
  const { timing, settings } = run.history
  const { inboundMessagesPerSecondMax = Infinity, persistentFanoutBytesPerSecondMax = Infinity } = settings
  const of = (message: Published) => {
    const bytes = (run.subscribers.length + run.groups.length) * message.payload.length
    const rateMs = RATE_SHARES * 1_000 * (1 / inboundMessagesPerSecondMax + bytes / persistentFanoutBytesPerSecondMax)
    return { sentMs: message.sentMs, rateMs, ms: timing!.messageMs + run.subscribers.length * timing!.copyMs + rateMs }
  }
  if (!work.has(run)) work.set(run, run.messages.filter(({ sentMs }) => sentMs < Infinity).map(of))
  return work.get(run)!
}

/**
 * Returns when something that began at `sentMs` must be finished. It may wait for the pauses, and for every message that
 * is published before it finishes.
 */
function finishesByMs(run: Run, sentMs: number, pauses: Interval[], cost: 'ms' | 'rateMs' | null): number {
  const { timing, maintenance } = run.history
  if (timing === null) return Infinity
  const tasks = cost === null ? [] : workOf(run)
  let resumedMs = 0
  for (;;) {
    let freeMs = resumedMs
    for (const task of tasks) {
      if (task.sentMs > Math.max(sentMs, freeMs) + timing.patienceMs) break
      freeMs = Math.max(freeMs, task.sentMs) + task[cost!]
    }
    const dueMs = Math.max(sentMs, freeMs) + timing.patienceMs
    const overlaps = ({ fromMs, untilMs }: Interval) => fromMs < dueMs && untilMs > resumedMs
    const pause = [...pauses, ...maintenance].find(overlaps)
    if (pause === undefined) return dueMs
    resumedMs = pause.untilMs
  }
}

/** The times at which a client takes no messages of this QoS. */
function absencesOf(run: Run, { connections }: Subscriber, qos: number): Interval[] {
  return connections.flatMap((connection) => [
    ...connection.stalls.filter(({ of }) => of === 'reads' || qos > 0),
    {
      fromMs: endingMs(run.history, connection),
      untilMs: successorOf(run.history, connection)?.answeredMs ?? Infinity,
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

export function arrivesByMs(run: Run, subscriber: Subscriber, sentMs: number, qos: number): number {
  return finishesByMs(run, sentMs, [...absencesOf(run, subscriber, qos), ...backpressure(run)], 'ms')
}

/** A CONNECT waits for no message, and a ping only while a rate quota pauses the reads. */
export function answeredByMs(run: Run, type: string, sentMs: number, stalls: Interval[]): number {
  if (type === 'connect') return finishesByMs(run, sentMs, [], null)
  return finishesByMs(run, sentMs, [...stalls, ...backpressure(run)], type === 'ping' ? 'rateMs' : 'ms')
}

/** Returns the latest time from which the broker may count a message's expiry. */
export function readByMs(run: Run, message: Published): number {
  const { timing, settings, maintenance } = run.history
  const { inboundMessagesPerSecondMax, persistentFanoutBytesPerSecondMax } = settings
  const latestMs = Math.min(
    message.doneMs,
    message.origin === 'delayed' ? Infinity : (message.request?.answeredMs ?? Infinity),
  )
  const isPaused = (inboundMessagesPerSecondMax ?? persistentFanoutBytesPerSecondMax) || maintenance.length > 0
  if (timing === null || isPaused || backpressure(run).length > 0) return latestMs
  const isSent = message.origin === 'client' || message.origin === 'http'
  return Math.min(
    latestMs,
    isSent ? message.lastSentMs + timing.patienceMs : finishesByMs(run, message.lastSentMs, [], 'ms'),
  )
}
