import type { ClockSample } from '../../../base/cluster-clock.ts'

/**
 * Maximum difference between the wall clocks of two nodes that do not share cluster time, in ms. Such nodes time sessions
 * and messages by their wall clocks. NTP keeps clocks within milliseconds, so a minute means that one is set wrong.
 */
export const CLOCK_SKEW_MS_MAX = 60_000

/** The result of comparing a peer's wall clock with ours. */
export interface WallComparison {
  /** False if the clocks are too far apart for a link to open. */
  agree: boolean
  /** A lower bound on how far the peer's clock is ahead, in ms. Negative if it is behind. */
  aheadMs: number
}

/** One node's wall clock and cluster time, as exchanged in the RPC handshake. */
export interface ClockReading {
  wallMs: number
  /** The node's cluster time. Absent if the node runs an earlier release that has no cluster time. */
  time?: ClockSample | undefined
}

/** The outcome of comparing clocks in a handshake. */
export interface ClockVerdict extends WallComparison {
  peer: ClockReading
}

/**
 * Compares two wall clocks in ms since 1970. A value of 0, which older releases send, counts as agreement.
 * @param peerMs read by the peer at some point during the round trip that has just ended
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
 * True if two nodes will share cluster time after their handshake, which requires that both support it and at least one
 * already has it.
 */
export function sharesTime(own: ClockSample | undefined, peer: ClockSample | undefined): boolean {
  return own !== undefined && peer !== undefined && (own.rank > 0 || peer.rank > 0)
}

/** Decides whether a link may open. The wall clocks matter only between nodes that do not share cluster time. */
export function checkClockSkew(own: ClockReading, { wallMs, time }: ClockReading, roundTripMs: number): ClockVerdict {
  const { agree, aheadMs } = compareClocks(wallMs, own.wallMs, roundTripMs)
  return { agree: agree || sharesTime(own.time, time), aheadMs, peer: { wallMs, time } }
}
