import type { BrokerError } from '../../../base/errors.ts'
import type { Entry } from '../../raft/index.ts'
import type { RangeDescriptor } from '../../range/coprocessor.ts'

/**
 * A held-back response to commands that are committed and applied. Exactly one of the two methods must be called, once.
 */
export interface HeldResponse {
  release(): void
  /** Fails the request. The client will retry it, so its commands must be idempotent. */
  giveUp(error: BrokerError): void
}

/** Receives one replica's Raft events, in order and before any later message is processed. */
export interface ReplicaWatcher {
  /** The leader may have changed, or this leader has committed its first entry. The group has the current state. */
  ledBy(): void
  /** An entry was committed. No message with the new commit index has been sent yet. */
  committed?(entry: Entry): void
  /** `child` was split off, and its local replica is already being watched. Called before {@link applied}. */
  split?(child: RangeDescriptor): void
  /** `right` was merged into this range, and its local replica was closed. Called before {@link applied}. */
  merged?(right: RangeDescriptor): void
  /** The service's observer has been notified of all entries up to `index`. */
  applied(index: number): void
  /** Takes control of when the responses for entry `index` are sent. If omitted, they are sent immediately. */
  answers?(index: number, held: HeldResponse): void
  /** The replica was closed. */
  closed(): void
}
