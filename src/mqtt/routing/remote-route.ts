import type { TenantId } from '../../base/ids.ts'
import type { Message } from '../../base/message.ts'
import type { MatchedGroup } from '../../dist/index.ts'
import type { ProtocolVersion } from '../codec/index.ts'
import type { Publication } from './publication.ts'

/**
 * The result of sending a message to another node. `accepted`: it is buffered for the link. `dropped`: it was dropped
 * and counted. `full`: a QoS 1 or 2 message did not fit, and the caller should use {@link NodeRoute.wait}.
 */
export type Sent = 'accepted' | 'dropped' | 'full'

/** Sends one topic's messages to one other node. Created once per cached match. */
export interface NodeRoute {
  /** Sends the message once, for all of the node's subscribers. Hot path: allocates no promise or closure. */
  send(publication: Publication): Sent
  /** Forwards `count` QoS 0 packets without RETAIN as raw bytes. */
  sendPackets(
    publisher: string,
    timestamp: number,
    packets: { version: ProtocolVersion; buffer: Buffer; start: number; end: number; count: number },
  ): void
  /** Queues a message for which `send` returned `full`. Calls `done` when it is accepted or refused. */
  wait(message: Message, done: (error: Error | null) => void): void
}

/** A QoS 1 or 2 message for one member of an unordered shared group that has no inbox. */
export interface GroupMessage {
  tenant: TenantId
  group: MatchedGroup
  message: Message
  /**
   * Fallback if no node has a member with capacity: tries a local member regardless of capacity, and returns true if
   * there is one.
   */
  takeHere(message: Message): boolean
}

/** The interface through which routing reaches subscribers on other nodes. */
export interface OtherNodes {
  route(node: string, tenant: TenantId, topic: string, filters: readonly string[]): NodeRoute
  /** Returns the route to a group's members on a node. That node chooses the member. */
  groupRoute(node: string, tenant: TenantId, topic: string, group: MatchedGroup): NodeRoute
  /** True if the node is dead or has left the cluster, so it has no subscribers. */
  isGone(node: string): boolean
  /**
   * Returns the estimated capacity of a shared group's members on another node: 0 if the node is unreachable or they
   * recently had none.
   */
  groupCredit(node: string, group: MatchedGroup): number
  /**
   * Offers the message to one node after another until a member accepts it. Returns false if too many offers are
   * pending.
   */
  dispatchShared(message: GroupMessage): boolean
}

export interface DeliveryReceipts {
  /**
   * Calls back when the node has handed everything sent to it so far to its subscribers. Calls back earlier if the node is
   * unreachable or lagging.
   */
  wait(node: string, done: (error: null) => void): void
}
