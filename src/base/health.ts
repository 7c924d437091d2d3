/** Whether this node serves, and what keeps it from serving. */
export interface Health {
  /** False: no new connection should be sent here. */
  ready: boolean
  /** The node is impaired, but no other node would serve clients better. Implies `ready`. */
  degraded: boolean
  /** Present while the node is drained or stopping. It moves its clients itself, so a balancer should not cut them. */
  draining?: true
  /** Each entry names one part and what is wrong with it. A ready node may have some: it serves, impaired. */
  reasons: HealthReason[]
}

export interface HealthReason {
  /** Such as `mqtt`, or `range r7`. */
  part: string
  /** What is wrong, as a sentence for an operator. */
  message: string
}

export function healthFrom(ready: boolean, reasons: HealthReason[]): Health {
  return { ready, degraded: ready && reasons.length > 0, reasons }
}
