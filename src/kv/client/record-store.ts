import type {
  RecordAppend,
  RecordReader,
  RecordWrite,
  RecordWriteOptions,
  RecordWriteResult,
} from '../records/index.ts'

/**
 * Users, roles, API tokens, bans and audit entries, replicated to every node. The store does not interpret values.
 *
 * `write` and `append` need a quorum and throw UNAVAILABLE while the feature gate `users` is closed. They throw
 * INVALID_ARGUMENT for a batch that exceeds `RECORD_LIMITS`. When they resolve, local reads see the change.
 */
export interface RecordStore extends RecordReader {
  /**
   * True if users, roles and other records can be stored, which requires the feature gate `users` to be open. Until
   * then there are no records.
   */
  readonly writable: boolean
  /** Waits until this node's replica has every change that was committed before the call. It needs a quorum. */
  sync(): Promise<void>
  /** Applies a batch of puts and deletes atomically. A batch must not contain a key twice. */
  write(writes: readonly RecordWrite[], options?: RecordWriteOptions): Promise<RecordWriteResult>
  /** Appends each entry to its log. If a log then has more than `keep` entries, its oldest ones are deleted. */
  append(entries: readonly RecordAppend[], keep: number): Promise<void>
}
