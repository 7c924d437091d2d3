/** Whether this node can serve clients, and the reasons if it cannot. */
export interface Health {
  /** If false, load balancers should send no new connections to this node. */
  ready: boolean
  /** The node is impaired, but no other node would serve clients better. Implies `ready`. */
  degraded: boolean
  /** Present while the node is drained or stopping. It moves its clients itself, so a balancer should not cut them. */
  draining?: true
  /** The problems found, by component. A ready node that has any is degraded. */
  reasons: HealthReason[]
}

export interface HealthReason {
  /** The affected component, such as `mqtt` or `range r7`. */
  part: string
  /** What is wrong, as a sentence for an operator. */
  message: string
}

export function healthFrom(ready: boolean, reasons: HealthReason[]): Health {
  return { ready, degraded: ready && reasons.length > 0, reasons }
}
