import type { Clock } from '../../base/time/clock.ts'
import type { WatchedReplica, WatchReplicas } from '../../kv/store/replica-observer.ts'
import { willRetries } from '../timers/store/timers.ts'
import { FIRING_MS } from './store/will.ts'

/** After a transfer of leadership, the predecessor usually confirms its wills within this time, which saves their repeats. */
export const WILL_HANDOVER_MS = 250
/** Maximum number of timers that one search reads. A will beyond them waits for its timer, or for its client's return. */
const TIMERS_MAX = 20_000
/** Maximum number of wills that one search retries. These retries are not paced. */
const WILLS_MAX = 4_096

/**
 * Makes a range's new leader publish the wills that its predecessors left unconfirmed, by proposing their retry timers
 * early. If a predecessor still finishes one, the receivers drop the repeat.
 * @param awaiting holds the replicas that have yet to do that, with the start of their leadership
 */
export function withOrphanedWills(
  watch: WatchReplicas,
  clock: Clock,
  awaiting = new Map<WatchedReplica, number>(),
): WatchReplicas {
  return (replica) => {
    const watcher = watch(replica)
    let cancel = () => {}
    const leaderChanged = (): void => {
      watcher.leaderChanged()
      cancel()
      if (!replica.group.established) return
      const sinceMs = clock.now()
      awaiting.set(replica, sinceMs)
      const cancelTimer = clock.after(WILL_HANDOVER_MS, () => {
        awaiting.delete(replica)
        retry(replica, sinceMs)
      })
      cancel = () => {
        awaiting.delete(replica)
        cancelTimer()
      }
    }
    const closed = (): void => {
      watcher.closed()
      cancel()
    }
    return { ...watcher, leaderChanged, closed }
  }
}

/** Proposes the retries of the wills whose publication began before this leadership. */
function retry(replica: WatchedReplica, sinceMs: number): void {
  const { reader, latest, halted } = replica.range
  if (halted !== null) return
  const retries = willRetries(reader, latest, sinceMs + FIRING_MS, TIMERS_MAX)
  for (const command of retries.slice(0, WILLS_MAX)) replica.propose(command, () => {})
}
