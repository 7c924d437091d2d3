import { BrokerError } from '../base/errors.ts'

/** The releases, oldest first. Two of them call themselves 0.2.0. The last one is not released yet. */
export const GATE_RELEASES = [
  '0.1.0',
  '0.2.0-early',
  '0.2.0-late',
  '0.3.0',
  '0.4.0',
  '0.5.0',
  '0.6.0',
  '0.7.0',
  '0.8.0',
  '0.9.0',
] as const
export type GateRelease = (typeof GATE_RELEASES)[number]

/**
 * Every feature gate, with the release that introduced it. A node declares all of them when it registers, and a gate
 * opens once every member has declared it. The names are stored, so none is ever renamed or removed.
 * A new gate needs a row here with the last release, and one in docs/upgrading.md.
 */
export const FEATURE_GATES = {
  /** Followers truncate the log entries that every replica has. All releases support that, so no code reads this gate. */
  'short-logs': '0.1.0',

  /** A node stops serving sessions soon after it loses their leader, which can thus declare it failed before its lease ends. */
  'fast-takeover': '0.2.0-early',
  'load-balancing': '0.2.0-early',
  'qos0-order': '0.2.0-early',
  backup: '0.2.0-early',
  'transient-members': '0.2.0-early',
  /** Adds the commands of the record store, on which an older replica would halt. */
  users: '0.2.0-early',
  connectors: '0.2.0-early',

  'recent-publishers': '0.2.0-late',
  'will-listener': '0.2.0-late',
  /** Adds a record, a timer and a command to `inbox`, and extends `attach` and `detach`. */
  presence: '0.2.0-late',
  /** Adds to a connector's record, for example `resendRetained` and `formerRules`. */
  'bridge-state': '0.2.0-late',
  'postgres-connector': '0.2.0-late',
  /** An older node would merge the ranges that a newer one has just split. */
  'split-points': '0.2.0-late',
  delayed: '0.2.0-late',
  streams: '0.2.0-late',

  /** Adds the CPU pressure to a store's report. */
  'cpu-balancing': '0.3.0',
  /** A failed node's wills do not wait for a scan of all stored sessions. */
  'indexed-sweep': '0.3.0',
  /** A node looks up the stored sessions of its connecting clients in batches. */
  'session-lookups': '0.3.0',
  /** Only main processes keep client ids unique, so that other nodes need not send claims to each worker. */
  'node-registry': '0.3.0',
  /** Adds the timeline's record to the cluster metadata, and civil times to delayed messages and backups. */
  'civil-time': '0.3.0',
  /** Adds the command `countMarks` and version 2 of a head. */
  'stream-marks': '0.3.0',
  /** A command carries its limit on stored records, for the state machine to enforce. Until then, a node checks its own copy. */
  'count-limits': '0.3.0',
  /** An older node would resume a subscription without its `;prefix`. */
  'stream-prefix': '0.3.0',
  'subscription-settings': '0.3.0',
  /** An older release would show the keys of LMDB's pending deletions again after a restart. */
  'background-deletion': '0.3.0',
  /** Adds a packet. An older node drops the whole frame around an unknown one. */
  'store-heartbeats': '0.3.0',
  rules: '0.3.0',
  'presence-client-ids': '0.3.0',
  'will-sender': '0.3.0',

  'queue-admin': '0.4.0',
  /** Extends users, roles, a queue's state and `insert`, and adds the commands `set-limits` and `confirm-refusal`. */
  'queue-limits': '0.4.0',
  /** Also lets a session pass its dropped messages in one step. */
  'delivery-windows': '0.4.0',
  /** With three voters, a follower's read takes one round trip instead of two. */
  'read-witness': '0.4.0',
  'backup-times': '0.4.0',
  /** Adds the scrub's packets. Until then, each replica only reads its own data. */
  scrub: '0.4.0',
  /** Every voter sends its checksum. An older replica takes any checksum for the leader's, and halts if its own differs. */
  'checksum-majority': '0.4.0',
  'changed-memory': '0.4.0',
  /** An older node would take a rule with a newer function for broken, and refuse its messages. */
  'rule-functions': '0.4.0',
  'filling-queues': '0.4.0',
  'stop-reservations': '0.4.0',
  'restore-barrier': '0.4.0',
  'session-owners': '0.4.0',
  /** An older node would move the leaders back to a demoted node. */
  'slow-nodes': '0.4.0',
  'group-partitions': '0.4.0',
  'group-selection': '0.4.0',
  /** An older node would ignore the limit `networks`. */
  'user-networks': '0.4.0',
  'member-profiles': '0.4.0',

  'changed-inputs': '0.5.0',
  'capped-limits': '0.5.0',
  'restore-lease': '0.5.0',
  'password-verifiers': '0.5.0',
  'queue-upkeep': '0.5.0',
  'send-window': '0.5.0',
  'declared-groups': '0.5.0',
  'key-handover': '0.5.0',
  'home-copyset': '0.5.0',
  'withdrawn-commands': '0.5.0',

  'job-rules': '0.6.0',
  revocations: '0.6.0',
  'stored-settings': '0.6.0',
  'tenant-lifecycle': '0.6.0',
  /** Adds the query `pending-wills`. */
  'will-order': '0.7.0',
  'tenant-history': '0.7.0',
  'backup-origins': '0.7.0',
  /** Adds a message's identity to the forwarding batch and to a forwarded QoS 0 message of a session. */
  'repeat-filter': '0.7.0',
  /** Adds the command `receive-digest` and version 2 of a session's numbers. */
  'publish-digests': '0.7.0',
  /** Adds fields to `member-fail`, `declare`, a group's record and its definition. */
  'aside-jobs': '0.7.0',
  'retained-order': '0.7.0',

  /**
   * Adds a field to `receive-digest`, the commands `mark-routed` and `note-progress`, version 3 of a session's numbers, the
   * extension of a pending subscription, and the channel `handovers`.
   */
  'publisher-queues': '0.8.0',

  /** Adds `areLimitsChosen` to the records of streams and groups. Those without it lose their former default limits. */
  'lifted-limits': '0.9.0',
  /** Adds an inbox of a new kind with its commands, the extension of a failure record, and options of connectors. */
  'dead-letter-queues': '0.9.0',
  /** Adds 0 as a queue limit and the policy `auto` to settings, users and roles, and the command `lift-expiry`. */
  'unlimited-queues': '0.9.0',
  /** Adds `ceilingBytes` to the command `insert` and to the query `backlog`. */
  'space-ceiling': '0.9.0',
  /** Adds the provider of a session's user to the command `restore`. */
  'session-providers': '0.9.0',
  /** Adds the records of a group's evicted members, and extensions to the commands `join` and `member-decline`. */
  'offline-members': '0.9.0',
  /** Adds the records of the console's sessions to the table `markers`. */
  'console-sessions': '0.9.0',
  /** A role `default` that is not stored allows nothing. An older node would grant full access. */
  'default-role': '0.9.0',
  /** Adds `purgeUpTo` to the command `discard`. */
  'bounded-purge': '0.9.0',
  /** Adds the option `cleanSession` to a bridge's record. */
  'clean-bridges': '0.9.0',
} as const satisfies Record<string, GateRelease>

export type Gate = keyof typeof FEATURE_GATES

export const ALL_GATES = Object.keys(FEATURE_GATES) as readonly Gate[]

/** Returns the gates that a release supports. */
export function gatesOfRelease(release: GateRelease): Gate[] {
  return ALL_GATES.filter((gate) => GATE_RELEASES.indexOf(FEATURE_GATES[gate]) <= GATE_RELEASES.indexOf(release))
}

/** A gate that must be open for a request. */
export interface GateRequirement {
  gate: Gate
  /** How the refusal begins, such as "Cannot store rules yet". */
  problem: string
}

/** Tells an operator what a closed gate waits for. */
export function whyClosed(gate: Gate): string {
  return `the feature gate "${gate}" opens once the cluster has formed and every node supports it, unless the gates are held (see \`flockmq gates\`)`
}

/** Returns the error for a request whose gate is closed. CONFLICT is only for the requests that were released with it. */
export function gateClosed(gate: Gate, problem: string, code: 'UNAVAILABLE' | 'CONFLICT' = 'UNAVAILABLE'): BrokerError {
  return new BrokerError(code, `${problem}: ${whyClosed(gate)}`)
}
