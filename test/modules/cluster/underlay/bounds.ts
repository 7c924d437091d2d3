/** The time bounds that the gossip simulations check. */
import type { SwimOptions } from '../../../../src/cluster/underlay/core/options.ts'
import { pushPullIntervalMs } from '../../../../src/cluster/underlay/core/timeouts.ts'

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
