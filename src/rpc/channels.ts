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
   * Carries requests and responses for leases, which are time-limited grants from a range leader to a node. One kind of
   * lease confirms that the node is alive. The other confirms that its copy of the subscriptions is current enough to
   * route publishes.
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
   * Carries requests that make another node finish storing the retained messages that it has accepted. A new
   * subscription waits for the responses, so that it misses no retained message.
   */
  retained: 12,
  /**
   * Carries requests for updates of a persistent session's queue, from the client's node to the queue's Raft leader.
   * Also carries QoS 0 messages for persistent sessions.
   */
  inboxWatch: 14,
  /** Unused channel number, reserved because earlier releases listen on it. */
  control: 13,
  /** Carries each tenant's quota usage on the sending node. */
  quotas: 15,
  /**
   * Carries notices that a batch of writes has reached the memory of a Raft quorum. Such a notice comes before the
   * normal response, and does not mean that the batch is on disk.
   */
  received: 16,
  /** Carries the clock readings with which nodes agree on one cluster-wide time. */
  clock: 17,
  /** Carries the long polls with which a node waits for new records in a stream's partition. */
  streamTail: 18,
  /** Carries requests for the number of a user's connections (since 0.4.0). */
  userConnections: 19,
  /** Carries API requests that publish a command and wait for its reply. */
  commandRequests: 20,
  /** Carries the fences of deleted tenants to a Raft candidate, ahead of a vote (since 0.6.0). */
  tenantFences: 21,
  /** Carries requests that wait for the live messages before a retained one (since 0.7.0). */
  liveBarrier: 22,
  /** Carries the client ids whose closed connections still have publishes to route (since 0.8.0). */
  handovers: 23,
} as const
