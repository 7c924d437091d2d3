import type { Bounds, Cursor, CursorBounds, Scan, Write } from '../engine/engine.ts'
import { LAZY_KEY_SPACE_NAMES } from '../key-spaces.ts'

/**
 * The key spaces. Each is divided into ranges, and has its own column family. `cluster` stores the cluster
 * metadata, in the range named `meta`. Do not reorder this list: the wire format depends on the positions.
 */
export const KEY_SPACE_NAMES = ['dist', 'inbox', 'retain', 'cluster', ...LAZY_KEY_SPACE_NAMES] as const
/** Descriptors, wire formats, the HTTP API, balancer rules and metric labels hold this name in a field named `service`. */
export type KeySpaceName = (typeof KEY_SPACE_NAMES)[number]

/**
 * A key space's deterministic state machine. It runs on every replica for every committed entry.
 *
 * It must read only through `reader` and change state only through the writes it returns. Commands are validated before
 * they are proposed, because an exception in {@link mutate} halts the range. One entry carries a batch of commands, and
 * the responses are returned in the same order.
 */
export interface Coprocessor<Command, Response, Query, QueryResult, Effect> {
  readonly service: KeySpaceName
  /** Version of this key space's state machine logic. Every Raft log entry records it. */
  readonly version: number
  /**
   * True if the key space's learners are read caches. They are then sent only committed entries, apply those on arrival,
   * and persist them a few times a second.
   */
  readonly lazyLearners?: boolean
  /**
   * True if a restarted replica need not have its latest writes before it reaches a leader. Writes that are not `urgent`
   * then wait longer for a batch to share.
   */
  readonly lazyResults?: boolean
  /** Encodes a batch of commands for the log. Data that several commands share, such as a payload, is written once. */
  encode(commands: readonly Command[]): Uint8Array
  /** Decodes a batch of commands. Throws a BrokerError if the bytes are corrupt. */
  decode(entry: Uint8Array): Command[]
  /**
   * Whether a command needs disk space, and so is rejected while the disk is almost full or overloaded. If this method
   * is omitted, every command is assumed to need space.
   */
  grows?(command: Command): boolean
  /**
   * Whether a command deletes data that must also leave the disk. The Raft log is then compacted past its entry. The
   * writes themselves are marked as `engine/erasure.ts` describes.
   */
  erases?(command: Command): boolean
  /** Whether no client waits for a command. Its latency then does not count as the node's queueing delay. */
  isBackground?(command: Command): boolean
  /**
   * Adjusts a proposed split key so that the split does not separate keys that must stay in one range. Returns null if
   * there is no such key near `key`, which may be arbitrary bytes. Must be idempotent. Without this method, a range can
   * be split at any key.
   */
  alignSplitKey?(key: Uint8Array): Uint8Array | null
  /**
   * Caps timestamps in the commands that are too far ahead of `nowMs`, because the sender's clock may be fast. `nowMs`
   * is the timestamp of the commands' Raft log entry. Only the leader calls this, before proposing, so that all
   * replicas apply the same values.
   */
  clampTimestamps?(commands: readonly Command[], nowMs: number): readonly Command[]
  mutate(commands: readonly Command[], reader: Reader, context: MutateContext): Mutation<Response, Effect>
  /**
   * Executes a read-only query. It must paginate: each result is bounded in bytes and carries a continuation cursor.
   */
  query(query: Query, reader: Reader, context: QueryContext): QueryResult
  /** Returns the keys that a query will scan, so that cold data can be prefetched from disk. Null means no prefetch. */
  scanOf?(query: Query): Scan | null
  /** Whether a query reads for a backup. The leader then compares what it has read with other replicas before it responds. */
  isExport?(query: Query): boolean
  /** The memory of a query's result, if callers cannot reserve it beforehand. Large results are then spread over turns. */
  resultBytes?(result: QueryResult): number
  /**
   * Returns up to `limit` timed commands, such as session expiries or delayed wills, whose time has come. The leader
   * proposes them like any other commands. The same command can be proposed twice: before it has been applied, or by
   * the next leader. {@link mutate} must therefore check that it is still due.
   */
  due(reader: Reader, nowMs: number, limit: number, boundary: Bounds): Command[]
  /**
   * Returns the writes that update the key space's own metadata when this range absorbs its right neighbour `right`.
   * `boundary` is the key span after the merge. Must be deterministic.
   */
  merge?(reader: Reader, boundary: Bounds, right: Bounds): Write[]
  /**
   * Returns the earliest time at which a timed command, such as a session expiry, may be due, in ms since 1970. Returns
   * null if no such command can become due before the range's next write.
   */
  nextDueMs(reader: Reader, boundary: Bounds): number | null
}

/**
 * Gives a state machine read access to the keys of its range. Reads see the writes of all earlier log entries, even
 * those not yet on disk.
 */
export interface Reader {
  get(key: Uint8Array): Uint8Array | undefined
  /**
   * Reads several keys at once, which is cheaper than one `get` per key. This method is optional, so call it through
   * the helper `getMany` in `boundary.ts`.
   */
  getMany?(keys: readonly Uint8Array[]): (Uint8Array | undefined)[]
  cursor(bounds?: CursorBounds): Cursor
}

export interface MutateContext {
  /**
   * Timestamp of the entry in ms since 1970: the later of the leader's clock and the previous entry's timestamp. The
   * same on every replica.
   */
  nowMs: number
  /** Log index of the entry. */
  index: number
  boundary: Bounds
  /**
   * The version of the state machine's behaviour that must be used to apply this log entry. It defaults to the newest
   * version that this node supports, and is never higher.
   */
  logic?: number
}

export interface QueryContext {
  nowMs: number
  /**
   * The closed timestamp: a log entry that a linearizable query does not see has this time or a later one, unless the
   * clock of a later leader is behind. Absent where no replica executes the query.
   */
  closedMs?: number | undefined
  boundary: Bounds
}

export interface Mutation<Response, Effect> {
  writes: Write[]
  /** The state machine's response to each command of the log entry, in order. */
  responses: Response[]
  /**
   * The changes to report to the key space's in-memory state ({@link RangeObserver}) once the Raft log entry is applied.
   */
  effects: Effect[]
  /**
   * True if the writes must go into the next write batch, before anything that the entry's effects or responses cause.
   * Otherwise they may stay in memory for a second, and a crash then repeats the entry's effects. Default false.
   */
  urgent?: boolean
}

/**
 * Notifies a key space of changes to its replicas on this node, so that it can update in-memory state such as the
 * subscription trie. It is called for each Raft log entry in order, after the writes are readable and before the client
 * gets its response. Unlike the state machine, it may have side effects.
 */
export interface RangeObserver<Effect> {
  /**
   * Called when a replica is opened: at startup, after a split or after a snapshot. The observer should build its
   * in-memory state from `reader` here, in small steps if there is much data.
   */
  opened(range: RangeDescriptor, reader: Reader): void
  applied(range: RangeDescriptor, applied: Applied<Effect>): void
  /**
   * Called after the range `parent` was split at the key `child.start`, so that in-memory state need not be rebuilt.
   * Both descriptors show the state after the split. Without this method, `opened(child)` is called.
   */
  split?(parent: RangeDescriptor, child: RangeDescriptor, reader: Reader): void
  /**
   * Called after the range `right` was merged into the range `left`, so that in-memory state need not be rebuilt.
   * `reader` reads the merged range. Without this method, `closed(right)` and then `opened(left)` are called.
   */
  merged?(left: RangeDescriptor, right: RangeDescriptor, reader: Reader): void
  /** Called when the local replica of the range was closed or moved to another node. */
  closed(range: RangeDescriptor): void
}

export interface Applied<Effect> {
  index: number
  nowMs: number
  writes: readonly Write[]
  effects: readonly Effect[]
  /** Whether this replica was the leader when the entry was applied. Only the leader performs external side effects. */
  leader: boolean
  reader: Reader
}

/** The versions of a range's boundary (`version`) and of its replica set (`confVersion`). */
export interface Epoch {
  version: number
  confVersion: number
}

export interface ReplicaDescriptor {
  store: string
  /** The replica id. It is never reused within a range. */
  replica: number
  role: 'voter' | 'learner'
}

export interface RangeDescriptor {
  id: string
  service: KeySpaceName
  epoch: Epoch
  /** The first key of the range (inclusive). Undefined means no lower bound. */
  start?: Uint8Array | undefined
  /** The end key of the range (exclusive). Undefined means no upper bound. */
  end?: Uint8Array | undefined
  replicas: readonly ReplicaDescriptor[]
}
