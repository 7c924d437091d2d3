/** The history of a dead letter, or of a declared group's message that a member has failed to process (since 0.5.0). */

import { BOOLEAN, struct, TEXT, VARINT, type ValueOf } from '../../../base/bytes/fields.ts'
import type { FailureExtension } from '../../../rpc/generated/inbox-store.ts'
import { storedOneOf } from '../../store/wire.ts'

/** `rejected` is a PUBACK with an error code. In a dead-letter queue, it is the verdict on a connector's outbound message. */
export const GROUP_FAILURE_REASONS = [
  'connection-lost',
  'ack-timeout',
  'rejected',
  'too-large',
  'not-authorized',
] as const
/** An index in this list is the stored code. `unpublishable` is a connector's inbound message. */
export const FAILURE_REASONS = [...GROUP_FAILURE_REASONS, 'unpublishable', 'rule-failed', 'overdue'] as const
export type FailureReason = (typeof FAILURE_REASONS)[number]

/** A longer client id is truncated, because it is stored with every message of a window. */
export const FAILURE_CLIENT_LENGTH_MAX = 256

/** A good message can fail this many deliveries by chance, as when a deployment kills its workers. */
export const CHANCE_FAILURES_MAX = 3

export const FAILURE_REASON = storedOneOf('the reason of a failed delivery', FAILURE_REASONS)

/** Only a dead-letter queue stores the `extension` (feature gate `dead-letter-queues`). */
export type Failure = ValueOf<typeof FAILURE> & { extension?: Partial<FailureExtension> }
export const FAILURE = struct({
  /** The deliveries that have failed, whatever the cause. */
  deliveries: VARINT,
  /** Those of them that count against the group's `attemptsMax`. */
  attempts: VARINT,
  /** Those of them in which the client had reached the message, and left it unacknowledged for too long. */
  stalls: VARINT,
  /** Only nodes of release 0.5.0 set and read this. */
  isSingledOut: BOOLEAN,
  /** True once only a new connection can show whether the message is bad: see `suspect-pins.ts`. */
  needsNewConnection: BOOLEAN,
  /** This field and the following ones describe the latest failure. */
  reason: FAILURE_REASON,
  client: TEXT,
  sentAtMs: VARINT,
  failedAtMs: VARINT,
})

/** Returns the record of a dead letter whose deliveries are not known. */
export function finalFailure(
  known: Pick<Failure, 'attempts' | 'reason' | 'client' | 'failedAtMs' | 'extension'>,
): Failure {
  const history = { deliveries: known.attempts, stalls: 0, isSingledOut: false, needsNewConnection: false }
  return { ...history, ...known, sentAtMs: known.failedAtMs }
}
