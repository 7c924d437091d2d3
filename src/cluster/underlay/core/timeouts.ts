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

/**
 * Returns the time within which a gossiped update reaches all nodes, except with probability 10^-6. The spread has two
 * phases. At first, each gossip interval multiplies the number of informed nodes by `1 + gossipNodes * (1 - loss)`.
 * Once most are informed, each interval leaves at most the fraction `e^-gossipNodes` of the others uninformed.
 * Source: Demers et al., "Epidemic algorithms", 1987, 1.3 (push).
 */
export function spreadMs(hosts: number, lossPercent: number, options: SwimOptions): number {
  const reached = options.gossipNodes * (1 - lossPercent / 100)
  const growing = Math.log(hosts) / Math.log(1 + reached)
  const closing = (Math.log(hosts) + Math.log(1_000_000)) / reached
  return Math.ceil(growing + closing) * options.gossipIntervalMs
}

/**
 * Returns the time within which two running, connected nodes see each other as alive, even if each thought that the
 * other was dead. The simulation checks this bound, which is exceeded with probability 10^-6.
 *
 * The bound is the sum of three times, none of which is scaled by Lifeguard's local health score:
 * - The time until a ping succeeds. Each node pings the other once per `deadProbeIntervalMs`. A ping and its reply
 *   both arrive with probability `(1 - loss)^2`, so both nodes' pings fail with probability `(1 - (1 - loss)^2)^2`.
 * - The time to gossip the refutation of the death.
 * - One push/pull interval, for nodes that gossip missed.
 */
export function reunionBoundMs(hosts: number, lossPercent: number, options: SwimOptions): number {
  const answered = (1 - lossPercent / 100) ** 2
  const bothFail = (1 - answered) ** 2
  const rounds = bothFail === 0 ? 1 : Math.ceil(Math.log(1e-6) / Math.log(bothFail))
  const reprobeMs = options.deadProbeIntervalMs * rounds
  return reprobeMs + spreadMs(hosts, lossPercent, options) + pushPullIntervalMs(hosts, options)
}
