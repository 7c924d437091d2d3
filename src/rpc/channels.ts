/**
 * The wire numbers of the channels. A number is never changed or reused. Each channel's payload is defined by the
 * module that declares the channel.
 */
export const CHANNEL = {
  /** kv: Raft messages for all groups that two stores share. */
  raft: 1,
  /** kv: batches of commands for a range. */
  propose: 2,
  /** kv: read queries for a range. */
  query: 3,
  /** kv: chunks of a range's snapshot. */
  snapshot: 4,
  /** kv: match leases and node leases. */
  lease: 5,
  /** mqtt: messages for subscribers that are connected to another node. */
  deliver: 6,
  /** mqtt: the registry of transient clients. */
  clients: 7,
  /** mqtt: a message for one member of a shared subscription on another node. */
  group: 8,
  /** Reserved for dist and unused: match requests from a node without match leases. */
  match: 9,
  /** Reserved for dist and unused: route changes for nodes without a replica. */
  routeFeed: 10,
  /** inbox: messages pushed to the node that a session is connected to. */
  inboxFeed: 11,
  /** retain: waits until another node's pending retained writes are stored. */
  retained: 12,
  /** inbox: watch requests from a session's node to the range leader, and QoS 0 messages for that session. */
  inboxWatch: 14,
  /** api: an administrative request to one node. */
  control: 13,
  /** tenants: each tenant's quota usage on a node. */
  quotas: 15,
  /** kv: early acknowledgements for command batches that a quorum has received in memory. */
  received: 16,
  /** rpc: synchronization of cluster time. */
  clock: 17,
} as const
