import type { Clock } from '../../base/time/clock.ts'
import type { WatchReplicas } from '../../kv/store/replica-observer.ts'
import type { InboxUsageTracker } from './tenant-usage.ts'

/** After this long, a replica that knows no leader is probably cut off from one, which counts the same data. */
const ELECTION_MS_MAX = 5_000

/**
 * Keeps a range's sessions counted against the tenants' quotas while its leadership moves. The former leader counts them
 * until it knows the next one, and that starts immediately.
 */
export function withUsageHandover(watch: WatchReplicas, usage: InboxUsageTracker, clock: Clock): WatchReplicas {
  return (replica) => {
    const watcher = watch(replica)
    let cancel: (() => void) | null = null
    const endElection = (): void => {
      cancel?.()
      cancel = null
      usage.setElecting(replica.id, false)
    }
    const leaderChanged = (): void => {
      watcher.leaderChanged()
      if (replica.group.leaderStore !== null) return endElection()
      cancel ??= clock.after(ELECTION_MS_MAX, endElection)
      usage.setElecting(replica.id, true)
    }
    const closed = (): void => {
      watcher.closed()
      endElection()
    }
    return { ...watcher, leaderChanged, closed }
  }
}
