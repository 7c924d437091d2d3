/** The formulas of SWIM and Lifeguard. `hosts` is the number of alive or suspect nodes, including this one. */

import type { SwimOptions } from './options.ts'

/**
 * The shortest and longest suspicion timeout, and the number of confirmations that reduces it from longest to shortest.
 */
export interface SuspicionRange {
  minMs: number
  maxMs: number
  confirmations: number
}

/**
 * Computes the shortest and longest suspicion timeout, and how many confirmations reduce the longest to the shortest:
 *
 *     min = multiplier * max(1, log10(hosts)) * probe interval
 *     max = min * max multiplier
 *     confirmations = multiplier - 2, or 0 if there are too few other nodes to confirm
 *
 * Source: memberlist, suspicionTimeout() and suspectNode(); Lifeguard, IV-B.
 */
export function suspicionRange(hosts: number, options: SwimOptions): SuspicionRange {
  const minMs = options.suspicionMultiplier * Math.max(1, Math.log10(Math.max(1, hosts))) * options.probeIntervalMs
  const expected = Math.max(0, options.suspicionMultiplier - 2)
  const confirmations = hosts - 2 < expected ? 0 : expected
  return { minMs, maxMs: confirmations === 0 ? minMs : minMs * options.suspicionMaxMultiplier, confirmations }
}

/**
 * Time left before a suspect is declared dead, in milliseconds; negative once overdue. The timeout falls from max to
 * min with the logarithm of the confirmations: `max - (max - min) * log(c + 1) / log(k + 1)`.
 * Source: Dadgar et al., "Lifeguard", arXiv:1707.00788, IV-B.
 * @param confirmations independent nodes that agree with the first, >= 0
 */
export function remainingSuspicionMs(confirmations: number, elapsedMs: number, range: SuspicionRange): number {
  if (range.confirmations < 1) return range.minMs - elapsedMs
  const fraction = Math.log(confirmations + 1) / Math.log(range.confirmations + 1)
  const timeoutMs = range.maxMs - fraction * (range.maxMs - range.minMs)
  return Math.max(range.minMs, timeoutMs) - elapsedMs
}

/**
 * Returns how many times a node gossips one update: `multiplier * ceil(log10(hosts + 1))`.
 * Source: memberlist, retransmitLimit(); SWIM 4.1 (lambda log n suffices).
 */
export function retransmitLimit(hosts: number, multiplier: number): number {
  return multiplier * Math.ceil(Math.log10(hosts + 1))
}

/**
 * Returns the interval between push/pulls. Above 32 nodes it grows by one base interval for each doubling, to limit the
 * n * n records that the cluster exchanges per interval.
 * Source: memberlist, pushPullScale().
 */
export function pushPullIntervalMs(hosts: number, options: SwimOptions): number {
  if (hosts <= 32) return options.pushPullIntervalMs
  return options.pushPullIntervalMs * (Math.ceil(Math.log2(hosts) - 5) + 1)
}

/**
 * Returns how much an event loop delay adds to this node's Lifeguard health score: 1 per `lagPerHealthMs`. This extends
 * Lifeguard (IV-A), which infers that a node is slow only from missed nacks.
 */
export function lagPenalty(lagMs: number, options: SwimOptions): number {
  return Math.min(options.healthMultiplierMax - 1, Math.floor(Math.max(0, lagMs) / options.lagPerHealthMs))
}
