/** Whether this node can serve clients, and the reasons if it cannot. */
export interface Health {
  /** If false, load balancers should send no new connections to this node. */
  ready: boolean
  /**
   * True if the node has a problem but stays in service, because no other node would serve clients better. Implies
   * `ready`.
   */
  degraded: boolean
  /**
   * Set while the node is being drained or is stopping. The node moves its clients to other nodes itself, so a load
   * balancer should not close their connections.
   */
  draining?: true
  /** The health problems found, by component. A node that is ready but has problems is reported as degraded. */
  reasons: HealthReason[]
}

export interface HealthReason {
  /** The affected component, such as `mqtt` or `range r7`. */
  part: string
  /** What is wrong, as a sentence for an operator. */
  message: string
}

/**
 * The `part` of a problem with `rpc.tls`. A node that has one could not rejoin its cluster after a restart. A
 * certificate that is close to its end has this word followed by its configuration key, and prevents no restart.
 */
export const CERTIFICATE_PART = 'certificate'

/** The `part` of a fault on the path to a seed or a member. It is a warning, and does not decide readiness. */
export const NETWORK_PART = 'network'

/** The `part` of the reason why a node runs without its store. Such a node is never ready. */
export const STANDBY_PART = 'standby'

export function healthFrom(ready: boolean, reasons: HealthReason[]): Health {
  return { ready, degraded: ready && reasons.length > 0, reasons }
}
