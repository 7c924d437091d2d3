import type { Clock } from '../../base/time/clock.ts'
import { reaches, THRESHOLD_DEFAULTS } from '../../domain/thresholds.ts'
import type { InboxCoprocessor } from '../store/coprocessor.ts'

export const WILLS_IN_FLIGHT_MAX = THRESHOLD_DEFAULTS.willsInFlightMax
/** No timed commands are proposed while this node is removing this many routes of ended sessions. */
export const ROUTE_REMOVALS_MAX = 4_096
/** One batch of timed commands is proposed at this interval in any case, so that they cannot starve. */
export const FORCED_MS = 1_000
/** A range that holds back its timed commands checks again after this many ms. */
export const RECHECK_MS = 20

/**
 * Makes a range leader hold back its timed commands while it is still publishing the wills of earlier ones, or removing
 * the routes of their sessions. Those commands expire sessions, detach those of a fenced node, fire delayed wills and
 * retry failed ones. The backlog then stays on disk, and does not fill the proposal queues that connected clients need.
 *
 * Only the leader calls `due` and `nextDueMs`, to decide what to propose, so the replicas remain deterministic.
 */
export function withPacedTimers(
  coprocessor: InboxCoprocessor,
  pending: { wills(): number; routeRemovals(): number },
  clock: Pick<Clock, 'monotonic' | 'now'>,
): InboxCoprocessor {
  let proposedAtMs = Number.NEGATIVE_INFINITY
  const isBehind = () => reaches('willsInFlightMax', pending.wills()) || pending.routeRemovals() >= ROUTE_REMOVALS_MAX
  const isHeld = () => isBehind() && clock.monotonic() - proposedAtMs < FORCED_MS
  const nextDueMs: InboxCoprocessor['nextDueMs'] = (reader, boundary) => {
    const dueMs = coprocessor.nextDueMs(reader, boundary)
    return dueMs !== null && isHeld() ? Math.max(dueMs, clock.now() + RECHECK_MS) : dueMs
  }
  const due: InboxCoprocessor['due'] = (reader, nowMs, limit, boundary) => {
    if (isHeld()) return []
    proposedAtMs = clock.monotonic()
    return coprocessor.due(reader, nowMs, limit, boundary)
  }
  return { ...coprocessor, due, nextDueMs }
}
