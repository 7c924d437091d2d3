import type { MatchedGroup } from '../../../dist/index.ts'
import type { TenantId } from '../../../domain/ids.ts'
import type { Message } from '../../../domain/message.ts'
import type { DeclineReason, Identity } from '../../../inbox/index.ts'
import type { ProtocolVersion } from '../../codec/index.ts'
import type { Publication } from '../publication.ts'

/**
 * The result of sending a message to another node. `accepted`: it is buffered for the link. `dropped`: it was dropped
 * and counted. `full`: a QoS 1 or 2 message did not fit, and the caller should use {@link NodeRoute.wait}.
 */
export type Sent = 'accepted' | 'dropped' | 'full'

/**
 * Forwards one topic's messages to one other node. This object is created when the topic's list of subscribers is
 * cached, and is reused for every message on the topic.
 */
export interface NodeRoute {
  /**
   * Sends one copy of the message to the other node, for all subscribers there. Hot path: allocates no promise or
   * closure.
   */
  send(publication: Publication): Sent
  /**
   * Forwards `count` PUBLISH packets as raw bytes to a node that has subscribers for their topic. All must have QoS 0
   * and no RETAIN flag.
   */
  sendPackets(
    publisher: string,
    timestamp: number,
    packets: { version: ProtocolVersion; buffer: Buffer; start: number; end: number; count: number },
  ): void
  /**
   * Queues a message for another node whose send buffer is full. Calls `done` when the message is accepted for sending,
   * or refused.
   */
  wait(message: Message, done: (error: Error | null) => void, identity?: Identity | null): void
}

/**
 * A QoS 1 or 2 message that must be delivered to one member of a shared subscription. It is used only for groups that
 * have no stored queue, and in an ordered one only after the key's node could not take the message.
 */
export interface GroupMessage {
  tenant: TenantId
  group: MatchedGroup
  message: Message
  identity?: Identity | null
  /** The processes that may have delivered this message before. It is offered only if none of them has. It can then have any QoS. */
  earlier?: readonly string[]
  /** The processes to offer the message to first: see {@link OtherNodes.siblings}. */
  siblings: ReadonlySet<string> | undefined
  /** True if the members of this process have stopped acknowledging, so that full members elsewhere come first. */
  isStalledHere?: boolean
  /** Set if no member of this process can take the message. It can then have any QoS. */
  declinedHere?: DeclineReason
  /** The ordering key, which decides the order in which the nodes are tried. They must then take it even if full. */
  key?: string | undefined
  /**
   * Delivers a shared subscription's message to a member of this process. Returns false if none takes it.
   * @param ignoreCapacity true to deliver even if the member's send buffer or in-flight window is full. This is the last
   * resort when no member in the cluster has capacity.
   */
  takeHere(message: Message, ignoreCapacity: boolean): boolean
}

/** The interface through which routing reaches subscribers on other nodes. */
export interface OtherNodes {
  /** The other live processes of this node (`node.workers`). Routing addresses each of them like a node. */
  readonly siblings: ReadonlySet<string>
  route(node: string, tenant: TenantId, topic: string, filters: readonly string[]): NodeRoute
  /**
   * Returns an object that forwards a topic's messages to `node`, for the members of a shared subscription that are
   * connected there. That node chooses which member gets each message.
   */
  groupRoute(node: string, tenant: TenantId, topic: string, group: MatchedGroup): NodeRoute
  /** True if the node is dead or has left the cluster, so it has no subscribers. */
  isGone(node: string): boolean
  /**
   * Estimates whether a shared subscription's members on another node can take a message. Returns 1 for yes, and 0 if
   * that node is unreachable or its members recently had no free capacity.
   */
  groupCredit(node: string, group: MatchedGroup): number
  /**
   * Delivers a shared subscription's message by offering it to one node after another, until a member on one of them
   * accepts it. Returns false, without trying, if too many such messages are already pending.
   */
  dispatchShared(message: GroupMessage): boolean
}

export interface DeliveryReceipts {
  /**
   * Calls `done` once `node` has delivered to its subscribers all messages that were forwarded to it so far. Stops
   * waiting if that node is unreachable or too slow to confirm.
   */
  wait(node: string, done: (error: null) => void): void
}
