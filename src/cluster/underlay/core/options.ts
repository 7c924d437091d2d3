import { assert } from '../../../base/assert.ts'

/**
 * Protocol parameters. The defaults are based on memberlist's LAN profile. All times are in milliseconds.
 *
 * Source: Das, Gupta, Motivala, "SWIM", DSN 2002; Dadgar et al., "Lifeguard", arXiv:1707.00788.
 */
export interface SwimOptions {
  /**
   * Interval between SWIM probes, each of which targets one member. Lifeguard lengthens it while this node itself seems
   * slow (the local health multiplier).
   */
  probeIntervalMs: number
  /**
   * Time to wait for the ack of a direct SWIM probe, before probing indirectly and over TCP. Lifeguard lengthens it
   * while this node itself seems slow (the local health multiplier).
   */
  probeTimeoutMs: number
  /**
   * Additional time for a probe whose target has accepted the TCP connection. Its machine is then up and its process
   * exists, so it is most likely in a long turn of its event loop.
   */
  probeGraceMs: number
  /** Number of members that are asked to ping a node that missed a direct probe (SWIM's indirect probes). */
  indirectProbes: number
  /**
   * Multiplier for the shortest time that a member stays suspect before it is declared dead. suspicionRange() in
   * timeouts.ts has the formula.
   */
  suspicionMultiplier: number
  /**
   * The longest SWIM suspicion timeout, as a multiple of the shortest. It applies while no other member has confirmed
   * the suspicion.
   */
  suspicionMaxMultiplier: number
  /**
   * Upper limit of Lifeguard's local health multiplier, which lengthens this node's probe interval and timeout. The
   * multiplier is the health score plus 1, so the score ranges from 0 to this limit minus 1.
   */
  healthMultiplierMax: number
  gossipIntervalMs: number
  /** Number of members that receive gossip in each interval (the fan-out). */
  gossipNodes: number
  /**
   * Multiplier for the number of times that a membership update is gossiped. retransmitLimit() in timeouts.ts has the
   * formula.
   */
  retransmitMultiplier: number
  /** How long dead members keep receiving gossip, so that they can learn of their state and refute it. */
  gossipToDeadMs: number
  /**
   * Interval between exchanges of the full member list with another node. pushPullIntervalMs() in timeouts.ts lengthens
   * it in larger clusters.
   */
  pushPullIntervalMs: number
  /** Interval between pings to each dead member, and between checks for an absent seed. */
  deadProbeIntervalMs: number
  /** Interval between pings to absent seeds and storage nodes, and to remembered peers while no other member is alive. */
  aloneProbeIntervalMs: number
  /** How long members that are dead or have left stay in the member list. */
  deadKeepMs: number
  /** How long a stopping node keeps gossiping that it is leaving. */
  leaveMs: number
  /** Timeout for one exchange of membership messages over TCP. */
  exchangeTimeoutMs: number
  /**
   * If the SWIM state machine runs more than this many ms late, this node assumes that it was stalled itself. It
   * extends its probe and suspicion timeouts, so that it does not wrongly suspect other members.
   */
  stallToleranceMs: number
  /**
   * Event loop lag in ms that raises the Lifeguard local health score by 1. A higher score lengthens this node's probe
   * timeouts.
   */
  lagPerHealthMs: number
  /**
   * Maximum size of a SWIM datagram before encryption. A running node uses 1,400 bytes minus the encryption overhead.
   */
  packetBytesMax: number
  /** Maximum number of members, including dead ones. Further members are refused and counted. */
  membersMax: number
}

export const LAN: Readonly<SwimOptions> = {
  probeIntervalMs: 1_000,
  probeTimeoutMs: 500,
  probeGraceMs: 2_000,
  indirectProbes: 3,
  suspicionMultiplier: 3,
  suspicionMaxMultiplier: 6,
  healthMultiplierMax: 8,
  gossipIntervalMs: 200,
  gossipNodes: 3,
  retransmitMultiplier: 4,
  gossipToDeadMs: 30_000,
  pushPullIntervalMs: 30_000,
  deadProbeIntervalMs: 10_000,
  aloneProbeIntervalMs: 1_000,
  deadKeepMs: 24 * 3_600_000,
  leaveMs: 1_000,
  exchangeTimeoutMs: 10_000,
  stallToleranceMs: 100,
  lagPerHealthMs: 500,
  packetBytesMax: 1_400,
  membersMax: 1_024,
}

export function checkSwimOptions(options: SwimOptions): void {
  assert(options.probeTimeoutMs < options.probeIntervalMs, 'A probe must time out before the next one begins')
  assert(options.suspicionMultiplier >= 1, 'The suspicion multiplier must be at least 1')
  assert(options.suspicionMaxMultiplier >= 1, 'The longest suspicion must not be below the shortest')
  assert(options.healthMultiplierMax >= 1, 'The health multiplier must be at least 1')
  assert(options.packetBytesMax >= 1_200, 'A datagram must be at least 1,200 bytes to hold the largest record')
  assert(options.membersMax >= 1, 'membersMax must be at least 1')
}
