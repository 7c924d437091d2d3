import type { Clock, Random } from '../../base/clock.ts'
import type { ClusterClock } from '../../base/cluster-clock.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Logger } from '../../base/logging.ts'
import type { LinkKind, LinkState } from '../contract.ts'
import type { Authenticator, ClockVerdict, LinkMetrics, LinkOptions } from '../link/core/index.ts'
import type { LinkTransport } from '../link/transport.ts'
import type { Deadlines } from './deadlines.ts'
import type { FrameSender } from './frame-sender.ts'
import type { Handlers } from './handlers.ts'

export interface PeersOptions {
  cluster: string
  node: NodeId
  /** This node's incarnation, which is higher after each restart. */
  incarnation: number
  authenticator: Authenticator
  transport: LinkTransport
  clock: Clock
  /**
   * The cluster-wide clock, which this node synchronizes with its peers. If absent, links open only between nodes whose
   * wall clocks agree.
   */
  clusterClock?: ClusterClock | undefined
  random: Random
  log: Logger
  /** True if a peer has announced a clean stop or has left, in which case its broken links cause no warning. */
  hasStopped?: ((node: NodeId) => boolean) | undefined
  /** Runs the callback at the end of this event loop turn, as setImmediate does. */
  defer: (work: () => void) => void
  links: { readonly [Kind in LinkKind]: LinkOptions }
  /** Maximum calls in flight on one link. */
  pendingMax: number
  /** Maximum streams that one peer may have open on a link to this node. */
  streamsMax: number
  /** Maximum unauthenticated connections. */
  unauthenticatedMax: number
  /** Maximum RPC link sessions (resumable connections) that this node accepts from other nodes. */
  sessionsMax: number
}

/** State and callbacks shared by all links of a node. */
export interface PeersContext extends PeersOptions {
  meters: { readonly [Kind in LinkKind]: LinkMetrics }
  handlers: Handlers
  deadlines: Deadlines
  /** Schedules a link's queued messages to be sent at the end of this event loop turn. */
  schedule: (sender: FrameSender) => void
  stateChanged: (peer: NodeId, kind: LinkKind, state: LinkState) => void
  clockCompared: (peer: NodeId, verdict: ClockVerdict) => void
  unreadable: () => void
  unknown: () => void
  unanswered: () => void
  draining: () => boolean
  /** Tests whether a node may connect. Returns false for nodes that were removed from the cluster. */
  admits: (node: NodeId) => boolean
}
