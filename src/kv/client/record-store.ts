import type {
  RecordAppend,
  RecordReader,
  RecordWrite,
  RecordWriteOptions,
  RecordWriteResult,
} from '../records/index.ts'

/**
 * Stores users, roles, API tokens, bans and audit entries as opaque values, and replicates them to every node.
 *
 * `write` and `append` need a quorum. Once they resolve, local reads see the change. They throw UNAVAILABLE while the store
 * is not `writable`, and INVALID_ARGUMENT for a batch that exceeds `RECORD_LIMITS`.
 */
export interface RecordStore extends RecordReader {
  /** False until the first node of the cluster has registered. Until then there are no records. */
  readonly writable: boolean
  /** Waits until this node's replica has every change that was committed before the call. It needs a quorum. */
  sync(): Promise<void>
  /** Applies a batch of puts and deletes atomically. A batch must not contain a key twice. */
  write(writes: readonly RecordWrite[], options?: RecordWriteOptions): Promise<RecordWriteResult>
  /**
   * Appends records to logs, such as the audit log. A log is one tenant's records in one table. If a log then has more
   * than `keep` records, its oldest ones are deleted.
   */
  append(entries: readonly RecordAppend[], keep: number): Promise<void>
}
