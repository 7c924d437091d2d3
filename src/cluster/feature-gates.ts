import { BrokerError } from '../base/errors.ts'
import { BASELINE_GATES, type BaselineGate } from './baseline-gates.ts'

/**
 * The feature gates of this release, with its version. A node declares them when it registers, and a gate opens once every
 * member has declared it. A new gate needs a row here, and one in docs/reference/feature-gates.md. The next release moves these names to
 * {@link BASELINE_GATES}, and deletes their checks.
 */
export const FEATURE_GATES = {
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
  /** Adds `mayPack` to the commands `insert` and `restore`, and rows that hold several entries of a queue. */
  'packed-queues': '0.9.0',
} as const satisfies Record<string, string>

export type Gate = keyof typeof FEATURE_GATES

/** The gates that a node declares. */
export const ALL_GATES: readonly (BaselineGate | Gate)[] = [
  ...BASELINE_GATES,
  ...(Object.keys(FEATURE_GATES) as Gate[]),
]

/** What a request needs: a cluster that has formed, and `gate` if there is one. */
export interface GateRequirement {
  gate?: Gate
  /** How the refusal begins, such as "Cannot store rules yet". */
  problem: string
}

/** Explains to an operator why `MetaState.isFormed` is false. */
export const NOT_FORMED =
  'this node has not reached its cluster, or the cluster has not finished forming or an upgrade (see `flockmq status`)'

/** Returns the error for a request whose gate is closed. */
export function gateClosed(gate: Gate, problem: string, code: 'UNAVAILABLE' | 'CONFLICT' = 'UNAVAILABLE'): BrokerError {
  const why = `the feature gate "${gate}" opens once the cluster has formed and every node supports it, unless the gates are held (see \`flockmq gates\`)`
  return new BrokerError(code, `${problem}: ${why}`)
}
