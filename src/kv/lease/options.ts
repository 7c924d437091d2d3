import { assert } from '../../base/assert.ts'

/**
 * The timing of one kind of lease. All times are in ms on monotonic clocks, and clocks of different nodes are never
 * compared.
 */
export interface LeaseOptions {
  /** How long a new leader waits before it assumes that all leases of earlier leaders have expired. */
  leaseMs: number
  /** The interval in ms at which a lease holder renews its lease. */
  renewMs: number
  /**
   * A lease holder stops using its lease this many ms before it expires, to have time to close the connections that
   * depend on it.
   */
  closeMs: number
  /**
   * How much faster or slower than real time a node's clock may run without making leases unsafe, in percent. 1 % is
   * ten thousand times the drift of a good clock.
   */
  driftPercent: number
  /** Maximum number of lease holders per leader. Requests from further holders are refused. */
  holdersMax: number
}

/** The timing of the lease that lets a node route QoS 1 and 2 messages by its local copy of the subscriptions. */
export const MATCH_LEASE: LeaseOptions = { leaseMs: 1_500, renewMs: 300, closeMs: 0, driftPercent: 1, holdersMax: 256 }

/**
 * The timing of the lease that lets a node serve the persistent sessions stored in one range. A range leader that
 * crashes is replaced within 5 s, before the lease expires, so no connections close. `takeover.ts` has the shorter
 * deadlines for session takeover.
 */
export const NODE_LEASE: LeaseOptions = {
  leaseMs: 10_000,
  renewMs: 500,
  closeMs: 1_000,
  driftPercent: 1,
  holdersMax: 1_024,
}

/**
 * Returns the longest lease that may be granted, in ms. It is shorter than `leaseMs` to allow for clock drift.
 *
 * In the worst case, the clocks of the leader and the lease holder run slow, and a third node's clock runs fast. The
 * lease must still expire before the third node has counted `leaseMs`:
 *
 *     grantMax / (1 - drift) = leaseMs / (1 + drift)
 */
export function grantMaxMs({ leaseMs, driftPercent }: LeaseOptions): number {
  return (leaseMs * (100 - driftPercent)) / (100 + driftPercent)
}

/**
 * Converts a duration on the lease holder's clock to the longest that it can be on the leader's clock, given the
 * maximum clock drift.
 */
export function onLeadersClock(ms: number, { driftPercent }: LeaseOptions): number {
  return (ms * (100 + driftPercent)) / (100 - driftPercent)
}

export function checkOptions(options: LeaseOptions): LeaseOptions {
  const { leaseMs, renewMs, closeMs, driftPercent } = options
  assert(driftPercent >= 0 && driftPercent < 10, `A clock drift of ${driftPercent} % is implausible`)
  assert(renewMs > 0 && closeMs >= 0, 'renewMs must be positive, and closeMs must not be negative')
  assert(2 * renewMs + closeMs < grantMaxMs(options), `A lease of ${leaseMs} ms is too short to renew twice and close`)
  return options
}
