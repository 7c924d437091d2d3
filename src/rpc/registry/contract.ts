import type { NodeId } from '../../domain/ids.ts'

/**
 * One instance of a service, as advertised through gossip. The information may be stale: the instance may have stopped
 * since.
 */
export interface ServiceInstance {
  /** The name of the service, such as `dist` (routing), `inbox` (persistent sessions), `retain` or `mqtt`. */
  service: string
  /** The instance's id, which is unique within the service and never reused. */
  id: string
  node: NodeId
  /** `host:port` of the node's RPC listener. */
  address: string
  /** The FlockMQ version that the node runs. */
  version: string
  /** The service instance's tags. Traffic rules assign tenants to the instances that have a given tag. */
  tags: readonly string[]
  /** The MQTT Server Reference for redirecting clients to this instance, or null if it has none. */
  reference: string | null
  /** The service instance's weight in load balancing. With 0, it is never chosen automatically. */
  weight: number
  /**
   * True if this instance of the service is being taken out of use. It finishes its current work, but accepts no new
   * work.
   */
  draining: boolean
  /** Self-reported load, from 0 (idle) to 1 (full). */
  load: number
}

/** Looks up the instances of a service across the cluster. */
export interface ServiceRegistry {
  /**
   * Returns the service's instances sorted by id, including those that accept no new work. It returns the same array
   * object until an instance changes.
   */
  instances(service: string): readonly ServiceInstance[]
}
