/**
 * The feature gates of all earlier releases. No code checks them, because a node serves only while all are open.
 *
 * Never rename or remove one. The names are stored, and a cluster refuses a node that does not declare each of its open gates.
 */
export const BASELINE_GATES = [
  // 0.1.0
  'short-logs',
  // Early 0.2.0
  'fast-takeover',
  'load-balancing',
  'qos0-order',
  'backup',
  'transient-members',
  'users',
  'connectors',
  // Late 0.2.0
  'recent-publishers',
  'will-listener',
  'presence',
  'bridge-state',
  'postgres-connector',
  'split-points',
  'delayed',
  'streams',
  // 0.3.0
  'cpu-balancing',
  'indexed-sweep',
  'session-lookups',
  'node-registry',
  'civil-time',
  'stream-marks',
  'count-limits',
  'stream-prefix',
  'subscription-settings',
  'background-deletion',
  'store-heartbeats',
  'rules',
  'presence-client-ids',
  'will-sender',
  // 0.4.0
  'queue-admin',
  'queue-limits',
  'delivery-windows',
  'read-witness',
  'backup-times',
  'scrub',
  'checksum-majority',
  'changed-memory',
  'rule-functions',
  'filling-queues',
  'stop-reservations',
  'restore-barrier',
  'session-owners',
  'slow-nodes',
  'group-partitions',
  'group-selection',
  'user-networks',
  'member-profiles',
  // 0.5.0
  'changed-inputs',
  'capped-limits',
  'restore-lease',
  'password-verifiers',
  'queue-upkeep',
  'send-window',
  'declared-groups',
  'key-handover',
  'home-copyset',
  'withdrawn-commands',
  // 0.6.0
  'job-rules',
  'revocations',
  'stored-settings',
  'tenant-lifecycle',
  // 0.7.0
  'will-order',
  'tenant-history',
  'backup-origins',
  'repeat-filter',
  'publish-digests',
  'aside-jobs',
  'retained-order',
  // 0.8.0
  'publisher-queues',
] as const

export type BaselineGate = (typeof BASELINE_GATES)[number]
