import type { ClockSample } from '../../../cluster/time/cluster-clock.ts'

/**
 * Maximum difference in ms between the wall clocks of two nodes that do not use the cluster-wide clock. Such nodes
 * expire sessions and messages by their wall clocks. NTP keeps clocks within milliseconds, so a minute means that one
 * is set wrong.
 */
export const CLOCK_SKEW_MS_MAX = 60_000

/** The result of comparing a peer's wall clock with ours. */
export interface WallComparison {
  /** False if the clocks are too far apart for a link to open. */
  agree: boolean
  /** A lower bound on how far the peer's clock is ahead, in ms. Negative if it is behind. */
  aheadMs: number
}

/** One node's readings of its wall clock and of the cluster-wide clock, as exchanged in the RPC handshake. */
export interface ClockReading {
  wallMs: number
  /** The node's reading of the cluster-wide clock. Absent if its links were opened without one. */
  time?: ClockSample | undefined
}

/** The outcome of comparing clocks in a handshake. */
export interface ClockVerdict extends WallComparison {
  peer: ClockReading
}

/**
 * Compares a peer's wall clock with this node's. Both times are in ms since 1970. With 0 for either, the clocks are
 * assumed to agree.
 * @param peerMs the peer's time, which it read at an unknown point during the round trip that has just ended
 */
export function compareClocks(peerMs: number, wallMs: number, roundTripMs: number): WallComparison {
  let aheadMs = 0
  if (peerMs !== 0 && wallMs !== 0) {
    const earliestMs = wallMs - roundTripMs
    aheadMs = peerMs < earliestMs ? peerMs - earliestMs : Math.max(0, peerMs - wallMs)
  }
  return { agree: Math.abs(aheadMs) <= CLOCK_SKEW_MS_MAX, aheadMs }
}

/**
 * True if two nodes will use the same cluster-wide clock after their handshake. Both must support that clock, and at
 * least one must already be synchronized with it.
 */
export function sharesTime(own: ClockSample | undefined, peer: ClockSample | undefined): boolean {
  return own !== undefined && peer !== undefined && (own.rank > 0 || peer.rank > 0)
}

/**
 * Decides whether two nodes' clocks agree well enough for the nodes to connect. They do if both nodes use the
 * synchronized cluster-wide clock. Otherwise their wall clocks must be close to each other.
 */
export function checkClockSkew(own: ClockReading, { wallMs, time }: ClockReading, roundTripMs: number): ClockVerdict {
  const { agree, aheadMs } = compareClocks(wallMs, own.wallMs, roundTripMs)
  return { agree: agree || sharesTime(own.time, time), aheadMs, peer: { wallMs, time } }
}
