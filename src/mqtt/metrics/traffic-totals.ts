import { ACK_LATENCY_BOUNDS, type TrafficCounters } from './traffic-counters.ts'

const NUMBERS = ['connections', 'connects', 'subscriptions', 'inFlight', 'bytesRead', 'bytesWritten'] as const
const BY_QOS = ['received', 'receivedBytes', 'sent', 'sentBytes'] as const

/** The part of {@link TrafficCounters} that timers read for the whole process. */
export class TrafficTotals {
  connections = 0
  connects = 0
  subscriptions = 0
  inFlight = 0
  bytesRead = 0
  bytesWritten = 0
  readonly received = [0, 0, 0]
  readonly receivedBytes = [0, 0, 0]
  readonly sent = [0, 0, 0]
  readonly sentBytes = [0, 0, 0]
  readonly publishLatency: { readonly counts: Float64Array } = {
    counts: new Float64Array(ACK_LATENCY_BOUNDS.length + 1),
  }
}

/** Adds the difference between `current` and `added` to `totals`, and updates `added`. */
export function addChange(totals: TrafficTotals, added: TrafficTotals, current: TrafficCounters): void {
  for (const name of NUMBERS) {
    totals[name] += current[name] - added[name]
    added[name] = current[name]
  }
  for (const name of BY_QOS) addChanges(totals[name], added[name], current[name])
  addChanges(totals.publishLatency.counts, added.publishLatency.counts, current.publishLatency.counts)
}

function addChanges(totals: Record<number, number>, added: Record<number, number>, current: ArrayLike<number>): void {
  for (let i = 0; i < current.length; i++) {
    totals[i]! += current[i]! - added[i]!
    added[i] = current[i]!
  }
}
