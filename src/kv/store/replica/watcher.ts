import type { BrokerError } from '../../../base/errors.ts'
import type { RangeDescriptor } from '../../range/coprocessor.ts'

/**
 * A delayed response to commands that are already committed and applied. For example, a subscription change is
 * acknowledged only once other nodes have applied it too. Call either `release` or `reject`, exactly once.
 */
export interface HeldResponse {
  release(): void
  /**
   * Sends the client an error instead of the held response. The client will retry commands that were in fact applied,
   * so those commands must be idempotent.
   */
  reject(error: BrokerError): void
}

/**
 * An observer of one replica's Raft events. Events are reported in order, each before the replica processes its next
 * message.
 */
export interface ReplicaWatcher {
  /**
   * Called when the range's leader may have changed, or this leader has committed its first entry. Read the current
   * state from the Raft group.
   */
  leaderChanged(): void
  /**
   * Called when this range has split, before {@link applied} is called for that log entry. `child` is the new range,
   * whose local replica already has its own listener.
   */
  split?(child: RangeDescriptor): void
  /**
   * Called when this range has absorbed its neighbour `right`. The call comes before {@link applied} is called for the
   * merge's log entry. The local replica of `right` is already closed.
   */
  merged?(right: RangeDescriptor): void
  /**
   * Called after all Raft log entries up to `index` have been applied, and the key space that owns the range has been
   * notified of their effects.
   */
  applied(index: number): void
  /**
   * Lets the implementation delay the client responses for the log entry at `index`. If this method is absent,
   * responses are sent immediately.
   */
  answers?(index: number, held: HeldResponse): void
  /** Called when a quiesced group wakes, before the input that woke it has changed the range. */
  woke?(): void
  /**
   * While this is true, the leader collects commands and proposes them only if they fill an entry. The implementation
   * must wake the replica when it becomes false.
   */
  readonly holdsProposals?: boolean
  /** Called when the replica has been closed. */
  closed(): void
}
