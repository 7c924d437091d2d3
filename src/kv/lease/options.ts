import { assert } from '../../base/assert.ts'

/**
 * The timing of one kind of lease. All times are in ms on monotonic clocks, and clocks of different nodes are never
 * compared.
 */
export interface LeaseOptions {
  /**
   * The duration of a lease in ms. A newly elected range leader waits this long before it assumes that the leases
   * granted by earlier leaders have expired.
   */
  leaseMs: number
  /** The interval in ms at which a lease holder renews its lease. */
  renewMs: number
  /**
   * A node stops relying on its lease this many ms before the lease expires. If it is cut off, that leaves it time to
   * close the client connections that depend on the lease.
   */
  closeMs: number
  /**
   * The clock drift that leases tolerate: the percentage by which a node's clock may run faster or slower than real
   * time. A good clock drifts ten thousand times less than 1 %.
   */
  driftPercent: number
  /** Maximum number of nodes to which one range leader grants leases. Requests from further nodes are refused. */
  holdersMax: number
}

/** The timing of the lease that lets a node route QoS 1 and 2 messages by its local copy of the subscriptions. */
export const MATCH_LEASE: LeaseOptions = { leaseMs: 1_500, renewMs: 500, closeMs: 0, driftPercent: 1, holdersMax: 256 }

/**
 * The timing of the lease that lets a node serve the persistent sessions stored in one range. If the range's leader
 * crashes, a new one is elected within 5 s. The lease lasts longer than that, so that only a node that has failed is
 * fenced. Session takeover uses shorter deadlines, which are in `takeover.ts`.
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
 * The next leader waits `leaseMs` on its own clock, and then assumes that the lease has expired. That must hold even if
 * its clock runs fast while the clocks of the old leader and the lease holder run slow:
 *
 *     grantMax / (1 - drift) = leaseMs / (1 + drift)
 */
export function grantMaxMs({ leaseMs, driftPercent }: LeaseOptions): number {
  return (leaseMs * (100 - driftPercent)) / (100 + driftPercent)
}

/**
 * The clocks of a lease's holder and of the leader that granted it may run at different speeds. Given `ms` on the
 * holder's clock, returns the most time that can have passed on the leader's clock.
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
