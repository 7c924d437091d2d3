import type { RangeDescriptor } from '../range/coprocessor.ts'
import type { RangeTransport } from './transport.ts'

/**
 * A call to a range fails after this many ms without a response, if this node is cut off from the range. A node on the
 * minority side of a partition thus rejects requests within 5 s. Otherwise the call waits for its full deadline.
 */
export const CUT_OFF_MS = 4_000
/** How long a quorum must stay unreachable before this node counts as cut off. A link that broke is back sooner. */
export const NO_QUORUM_MS = 1_000
/** The same for a leader that is alive but has no link to this node. It is longer, because that leader may be busy. */
const NO_LEADER_MS = 6_000
/** An observation is reused for this many ms, because thousands of calls may wait for one range. */
const SAMPLE_MS = 50
/** One observation accounts for at most this many ms, so that a stall of this process does not count as an outage. */
const SAMPLE_MS_MAX = 250
/** Observations that are further apart than this may belong to different outages. */
const GAP_MS = 2_000

interface Observation {
  sampledMs: number
  leader: string | null
  isReachable: boolean
  unreachableMs: number
  isCutOff: boolean
}

export type MonitoredTransport = Pick<
  RangeTransport<never, unknown, never, unknown>,
  'leaderOf' | 'reachesMajority' | 'isLeaderUnlinked'
>

/**
 * Distinguishes a range that is slow from one that this node cannot reach. Waiting helps in the first case, and only
 * another node can help in the second. The monitor has no timer: callers poll it while they wait.
 */
export class RangeMonitor {
  readonly #transport: MonitoredTransport
  readonly #observations = new Map<string, Observation>()

  constructor(transport: MonitoredTransport) {
    this.#transport = transport
  }

  isCutOff(range: RangeDescriptor, nowMs: number): boolean {
    return this.#observe(range, nowMs).isCutOff
  }

  isReachable(range: RangeDescriptor, nowMs: number): boolean {
    return this.#observe(range, nowMs).isReachable
  }

  /** Returns the reachable store that leads the range according to Raft or gossip, or null if none is known. */
  leaderOf(range: RangeDescriptor, nowMs: number): string | null {
    return this.#observe(range, nowMs).leader
  }

  #observe(range: RangeDescriptor, nowMs: number): Observation {
    const last = this.#observations.get(range.id)
    const elapsedMs = nowMs - (last?.sampledMs ?? Number.NEGATIVE_INFINITY)
    if (last !== undefined && elapsedMs < SAMPLE_MS) return last
    if (last === undefined) this.#forgetOld(nowMs)
    const transport = this.#transport
    const lacksQuorum = transport.reachesMajority?.(range) === false
    const isUnreachable = lacksQuorum || transport.isLeaderUnlinked?.(range) === true
    const continues = isUnreachable && last !== undefined && elapsedMs < GAP_MS
    const unreachableMs = continues ? last.unreachableMs + Math.min(elapsedMs, SAMPLE_MS_MAX) : 0
    const isCutOff = unreachableMs >= (lacksQuorum ? NO_QUORUM_MS : NO_LEADER_MS)
    const leader = transport.leaderOf?.(range) ?? null
    const observation = { sampledMs: nowMs, leader, isReachable: !isUnreachable, unreachableMs, isCutOff }
    this.#observations.set(range.id, observation)
    return observation
  }

  #forgetOld(nowMs: number): void {
    for (const [id, { sampledMs }] of this.#observations) if (nowMs - sampledMs >= GAP_MS) this.#observations.delete(id)
  }
}
