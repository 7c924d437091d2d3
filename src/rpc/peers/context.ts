import type { Logger } from '../../base/logging.ts'
import type { Clock, Random } from '../../base/time/clock.ts'
import type { ClusterClock } from '../../cluster/time/cluster-clock.ts'
import type { NodeId } from '../../domain/ids.ts'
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
   * The clock that this node keeps synchronized with the rest of the cluster. Without it, two nodes can connect to each
   * other only if their wall clocks agree.
   */
  clusterClock?: ClusterClock | undefined
  random: Random
  log: Logger
  /**
   * Returns true if a peer has announced a clean stop or has left the cluster. Losing the connection to such a peer is
   * expected, and logs no warning.
   */
  hasStopped?: ((node: NodeId) => boolean) | undefined
  /** Runs the callback at the end of this event loop turn, as setImmediate does. */
  defer: (work: () => void) => void
  /** Returns the total time for which the event loop was not waiting for events. Without it, no frame is ever held. */
  busyMs?: (() => number) | undefined
  links: { readonly [Kind in LinkKind]: LinkOptions }
  /** Maximum calls in flight on one link. */
  pendingMax: number
  /** Maximum RPC response streams that a peer may have open on one connection to this node. */
  streamsMax: number
  /** Maximum unauthenticated connections. */
  unauthenticatedMax: number
  /**
   * Maximum number of RPC sessions that other nodes may open with this node. A session is the state of a connection
   * that survives reconnects.
   */
  sessionsMax: number
}

/** State and callbacks shared by all links of a node. */
export interface PeersContext extends PeersOptions {
  meters: { readonly [Kind in LinkKind]: LinkMetrics }
  handlers: Handlers
  deadlines: Deadlines
  /** Arranges for the messages queued on one node-to-node connection to be sent at the end of this event loop turn. */
  schedule: (sender: FrameSender) => void
  stateChanged: (peer: NodeId, kind: LinkKind, state: LinkState) => void
  clockCompared: (peer: NodeId, verdict: ClockVerdict) => void
  unreadable: () => void
  unknown: () => void
  unanswered: () => void
  draining: () => boolean
}
