/**
 * The tables in which administrative data is stored and replicated. `markers` records which one-time actions have been
 * done. The order must not change, because a table's position is part of its keys on disk.
 */
export const RECORD_TABLES = ['users', 'roles', 'tokens', 'bans', 'audit', 'markers', 'verifiers', 'usage'] as const
export type RecordTable = (typeof RECORD_TABLES)[number]

/**
 * The tables whose records operators create, each with the noun for one record. They decide who has access, and count as
 * user data.
 */
export const ACCESS_TABLES = [
  ['users', 'user'],
  ['roles', 'role'],
  ['tokens', 'API token'],
  ['bans', 'ban'],
] as const satisfies readonly (readonly [RecordTable, string])[]

/** The position of a record in its table. Records are ordered by tenant, then by name, both as UTF-8 bytes. */
export interface RecordPosition {
  /** The tenant that owns the record, or '' for a cluster-wide record. It must not contain U+0000. */
  tenant: string
  name: string
}

export interface RecordKey extends RecordPosition {
  table: RecordTable
}

export interface StoredRecord extends RecordKey {
  value: Uint8Array
  /**
   * The value of the store-wide revision counter when this record was last written. It is positive and never reused for
   * this key.
   */
  version: number
}

export interface RecordWrite extends RecordKey {
  /** The new value, or null to delete the record. */
  value: Uint8Array | null
  /**
   * The version that the record must have for the write to succeed (compare-and-set). 0 requires that the record does
   * not exist. If omitted, the write is unconditional.
   */
  expected?: number | undefined
}

export interface RecordWriteOptions {
  /**
   * What to do if a record does not have the version that its write expects. `abort` (the default) writes nothing at
   * all. `skip` leaves out only the conflicting writes.
   */
  onConflict?: 'abort' | 'skip'
  /**
   * The most records that a tenant may have in a table. A batch that would raise their number above it writes nothing,
   * and its result has `isOverLimit`.
   */
  countMax?: number
}

export interface RecordWriteResult {
  /** The version of the records that were written. */
  version: number
  /**
   * The indexes of the writes that conflicted, because the record did not have the expected version. A conflict does
   * not throw.
   */
  conflicts: number[]
  isOverLimit?: true
}

/**
 * A record to append to a log. A log consists of one tenant's records in one table. The new record's name is the log's
 * next sequence number, padded to 16 digits.
 */
export interface RecordAppend {
  table: RecordTable
  tenant: string
  value: Uint8Array
}

export interface RecordScan {
  table: RecordTable
  /** Restricts the scan to one tenant. If omitted, it covers all tenants and the cluster-wide records. */
  tenant?: string | undefined
  /** Restricts the scan to names with this prefix. It is ignored without `tenant`. */
  prefix?: string | undefined
  /** Continues after this position, in the direction of the scan: pass the previous page's `next`. */
  after?: RecordPosition | null | undefined
  /** Scans in descending order. */
  reverse?: boolean | undefined
  /**
   * Maximum records in the page. `RECORD_LIMITS` may cut the page shorter, so a short page need not be the last: check
   * the result's `next`.
   */
  limit: number
}

export interface RecordPage {
  records: StoredRecord[]
  /** The position to continue after, or null on the last page. */
  next: RecordPosition | null
}

/**
 * Called with the keys of the administrative records, such as users, that were just written or deleted on this node.
 * Null means that any record, and `loaded`, may have changed: the local replica was opened, replaced or removed. The
 * listener must not throw.
 */
export type RecordListener = (changed: readonly RecordKey[] | null) => void

/** Reads this node's replica of the records. Reads are synchronous and need no quorum, but may lag behind the leader. */
export interface RecordReader {
  /**
   * False while this node has no usable replica of the record store. `get`, `scan` and `count` then throw UNAVAILABLE.
   */
  readonly loaded: boolean
  get(key: RecordKey): StoredRecord | null
  /** Reads several records at once, which is cheaper than one `get` for each. */
  getMany(keys: readonly RecordKey[]): (StoredRecord | null)[]
  scan(scan: RecordScan): RecordPage
  /** Returns the number of records in a table, for one tenant or for all. It does not scan. */
  count(table: RecordTable, tenant?: string): number
  /** Calls `listener` whenever a record changes from now on. Returns a function that unsubscribes. */
  watch(listener: RecordListener): () => void
}

export type RecordCommand =
  | { type: 'write-records'; writes: readonly RecordWrite[]; skipConflicts: boolean; countMax?: number | undefined }
  | { type: 'append-records'; entries: readonly RecordAppend[]; keep: number }
