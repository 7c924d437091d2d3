import type { Member } from '../../groups/store/types.ts'
import type { FailureReason } from '../../queue/store/failure-record.ts'
import type { InboxRef, Keyed, Status } from '../../store/command.ts'
import type { CommandExtension } from '../../store/extensions.ts'

/** Returns entries that a member has failed to process, or makes them dead letters (since 0.5.0). */
export interface MemberFailCommand extends Member {
  type: 'member-fail'
  reason: FailureReason
  deliveries: readonly FailedDelivery[]
  /** With `keepsAssigned`, the response is `dropped` if the member no longer has the entry. */
  extension?: CommandExtension
}

export interface FailedDelivery {
  sequence: number
  /** The number of the entry's earlier failed deliveries. With it, a repeated command counts once. */
  earlier: number
  /** The time since the entry was sent. */
  ageMs: number
  /** True if the entry was a suspect, and no other one can have caused the failure. */
  wasIsolated: boolean
  /** These two update `stalls` and `isSingledOut` in the entry's failure record. */
  hasStalled: boolean
  isSingledOut: boolean
}

/** Appends a dead letter to a dead-letter queue (feature gate `dead-letter-queues`). `AddDeadLetter` describes the fields. */
export interface AddDeadLetterCommand extends Keyed {
  type: 'add-dead-letter'
  value: Uint8Array
  id?: string
}

/** Edits the dead letters with sequence numbers in [from, to] (since 0.5.0). */
export interface DeadLettersCommand extends InboxRef {
  type: 'dead-letters'
  /** `return` retries them at their places in the queue, and `append` at its end. A dead-letter queue knows only `delete`. */
  action: 'delete' | 'return' | 'append'
  from: number
  to: number
}

/**
 * Changes a group's pause between dead letters (since 0.6.0). `begin-pause` is a `conflict` unless the failed
 * delivery was sent after the previous pause. `end-pause` reports a success, and also releases the partition's jobs that have stepped aside.
 */
export interface DeadLetterPauseCommand {
  type: 'begin-pause' | 'end-pause'
  key: Uint8Array
  extension?: CommandExtension
}

/** `isComplete` is false if a listed entry stays assigned. `hasOthers` is true if another member is connected. */
export type FailResponse = Status | 'dropped' | { type: 'failed'; isComplete: boolean; hasOthers: boolean }

/** `next` is the `from` of the next step, or null after the last one. `isFull`: a retry ended at the queue's limits. */
export type DeadLettersResponse = { type: 'dead-letters'; messages: number; next: number | null; isFull?: true }
