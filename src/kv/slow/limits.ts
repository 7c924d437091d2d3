/**
 * The limits beyond which a node is slow. Each cause has an absolute limit and a ratio to the peers, and a node must
 * exceed both. A false demotion disconnects clients, so all of them are far from what a healthy node shows.
 */
import { assert } from '../../base/assert.ts'

/** A round trip from this duration on is late. It is below TCP's shortest retransmission timeout, so a loss counts. */
export const LATE_MS = 150
/** A late round trip is blamed on the network only if the sender's event loop was idle for this much of it. */
export const IDLE_WAIT_MS = LATE_MS / 2
/** Other nodes count as waiting for a demoted node if their round trips to it take this long. A request can need two. */
export const AWAITED_MS = 30
export const ROUND_TRIP_RATIO = 4

export const SLOW_SYNC_MS = 100
export const SYNC_RATIO = 5
/** A busier event loop notices the end of a sync late, so its disk is not judged. */
export const SYNC_BUSY_MAX = 0.9

/** A node is short of CPU only while its event loop has work for this fraction of the time. */
export const BUSY_MIN = 0.5
/** The limit for a CPU quota, in cores. */
export const SMALL_QUOTA_CORES = 0.25
/** The limit for a process that competes with others. It is lower, because that share varies from second to second. */
export const STARVED_CORES = 0.125
export const CORES_RATIO = 3
/** With this little CPU time, a node cannot keep its links or its membership. */
export const HELPLESS_CORES = 0.05

/** Round trips and syncs count for this long. Like the next two, it lies between two steps, whose times jitter. */
export const WINDOW_MS = 4_500
/** A node is demoted when it has been slow for this much longer than it has not. */
export const DEMOTE_MS = 7_500
/** The same for evicting its clients, counted from the demotion. */
export const EVICT_MS = 4_500
/** The step to a first finding counts for at most this long, so that one long pause is not taken for lasting slowness. */
export const STEP_MS_MAX = 3_000
/** The wait after the eviction, for clients that were still connecting, and for publishes and wills in flight. */
export const SETTLE_MS = 1_500
/** The time that gossip may need to announce the end of a withdrawal. */
export const RETURN_MS = 3_000
/** A node returns when it has not been slow for this long. The period doubles with each relapse. */
export const QUIET_MS = 30_000
export const QUIET_MS_MAX = 16 * 60_000
/** A demotion is a relapse if the node has been healthy for less than this. */
export const RELAPSE_MS = 60 * 60_000

assert(DEMOTE_MS >= WINDOW_MS + STEP_MS_MAX, 'A single stall must leave the window before it can demote a node')
assert(QUIET_MS > DEMOTE_MS + EVICT_MS, 'A node that relapses must spend most of its time demoted')
