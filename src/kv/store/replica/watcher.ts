import type { BrokerError } from '../../../base/errors.ts'
import type { RangeDescriptor } from '../../range/coprocessor.ts'

/**
 * A client response that is being held back, although its commands are committed and applied. The holder must call
 * either `release` or `reject`, exactly once.
 */
export interface HeldResponse {
  release(): void
  /**
   * Responds to the client with an error, even though its commands were already applied. The client then sends them
   * again, so they must be idempotent.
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
   * Called when the range `child` has been split off, before {@link applied}. The child's local replica already has its
   * own watcher.
   */
  split?(child: RangeDescriptor): void
  /**
   * Called when the adjacent range `right` has been merged into this range, before {@link applied}. The local replica
   * of `right` is already closed.
   */
  merged?(right: RangeDescriptor): void
  /** Called after all log entries up to `index` have been applied and reported to the service's observer. */
  applied(index: number): void
  /**
   * Lets this observer of the replica delay the client responses for the log entry at `index`. If the method is
   * omitted, responses are sent immediately.
   */
  answers?(index: number, held: HeldResponse): void
  /** Called when the replica has been closed. */
  closed(): void
}
