/**
 * The numbers that identify RPC channels (the message types between nodes) on the wire. A number is never changed or
 * reused. The module that declares a channel defines its payload.
 */
export const CHANNEL = {
  /** Carries the Raft messages of all Raft groups that have replicas on both nodes. */
  raft: 1,
  /** Carries batches of write commands to a range (a Raft-replicated shard), which proposes them to its Raft group. */
  propose: 2,
  /** Carries read queries for a range (a Raft-replicated shard). */
  query: 3,
  /** Carries the chunks of a Raft snapshot. */
  snapshot: 4,
  /**
   * Carries the messages for two kinds of lease (time-limited right). One shows that a node is alive. The other lets a
   * node match topics against its local copy of the subscriptions.
   */
  lease: 5,
  /** Carries published messages for subscribers that are connected to the receiving node. */
  deliver: 6,
  /**
   * Carries updates of the client registry, which records the node that each client with a clean session is connected
   * to.
   */
  clients: 7,
  /** Carries a published message for one member of a shared subscription on the receiving node. */
  group: 8,
  /** Unused channel number, reserved for nodes that cannot match a topic locally and ask another node to do so. */
  match: 9,
  /** Unused channel number, reserved for sending subscription changes to nodes that hold no replica of them. */
  routeFeed: 10,
  /** Streams a persistent session's queued messages to the node that its client is connected to. */
  inboxFeed: 11,
  /**
   * Carries requests to finish storing pending retained messages. A new subscription waits for the other nodes'
   * responses, so that it misses no retained message.
   */
  retained: 12,
  /**
   * Carries requests to watch a persistent session's queue, which the client's node sends to the queue's Raft leader.
   * Also carries QoS 0 messages for persistent sessions.
   */
  inboxWatch: 14,
  /** Carries administrative requests to and from nodes that predate the gRPC services. */
  control: 13,
  /** Carries each tenant's quota usage on the sending node. */
  quotas: 15,
  /**
   * Carries early acknowledgements for write batches that a Raft quorum has received in memory but not necessarily
   * persisted.
   */
  received: 16,
  /** Carries the clock readings with which nodes agree on one cluster-wide time. */
  clock: 17,
} as const
