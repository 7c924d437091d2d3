import type { RangeDescriptor } from '../range/coprocessor.ts'

/**
 * How long in ms a client's request waits for ranges that are slow or electing a leader. Failing it sooner would cost
 * more than it saves: an MQTT 3.x client is disconnected, its will is published, and it connects again.
 */
export const HOLD_MS = 30_000

/** Commands that may linger are sent this many ms after the previous batch for their range, or with an earlier batch. */
export const LINGER_MS = 5

/**
 * Sends a key space's commands and queries to the Raft group (range) that stores their key, on any node. It follows
 * redirects and splits. The caller gets a response, or a BrokerError after the deadline.
 *
 * The commands of one event loop iteration form one batch per range. Each client numbers its commands to a range
 * consecutively, and the range rejects gaps. A retry is therefore never applied twice or out of order.
 */
export interface RangeClient<Command, Response, Query, QueryResult> {
  /** Runs `command` on the range that contains `key`. Commands for the same key are applied in call order. */
  mutate(key: Uint8Array, command: Command, options?: MutateOptions): Promise<Response>
  /**
   * Runs a command on the range that contains its key, with a callback instead of the promise of {@link mutate}. `done`
   * is called once, in apply order, and is passed `tag` so that one callback can serve many commands.
   */
  mutateWith(key: Uint8Array, command: Command, done: Done<Response>, options?: MutateOptions, tag?: number): void
  /** Reads from the range that holds `key`. */
  query(key: Uint8Array, query: Query, options?: QueryOptions): Promise<QueryResult>
  /**
   * Returns the cached descriptor of the range that contains `key`, which may be stale. For key spaces that scan range by
   * range.
   */
  locate(key: Uint8Array): RangeDescriptor
  /** Returns the store believed to lead the range that contains `key`, or '' if the range is unknown. */
  leader(key: Uint8Array): string
  /**
   * Whether this node is cut off from the range that contains `key`, or knows no such range. Another node may then serve
   * clients better. An outage is detected only while a caller polls this method.
   */
  isCutOff(key: Uint8Array): boolean
  /** Whether this node has working links to a quorum of the range that contains `key`, and to its leader if it has one. */
  isReachable(key: Uint8Array): boolean
  /** Closes the range client: rejects new calls and fails pending ones with CLOSED. */
  close(): Promise<void>
}

/**
 * The completion callback of a command sent to a range. `error` is null on success. It is called once, and never from
 * within the loop that runs the replicas.
 */
export type Done<Response> = (error: Error | null, response: Response | null, tag: number) => void

/**
 * A callback for the early acknowledgement that a quorum has a command in memory. It is passed the `tag` that the
 * caller gave with the command.
 */
export type Received = (tag: number) => void

export interface CallOptions {
  /**
   * The call's timeout in ms (default {@link HOLD_MS}). It fails after 4 s if this node is cut off from the range. When a
   * command times out, the others that are pending for the same range fail too, so that none overtakes its retry.
   */
  deadlineMs?: number
}

export interface MutateOptions extends CallOptions {
  /**
   * A callback that requests an early acknowledgement. For a command that succeeds, it is called once: when a quorum
   * has received the command in memory, or at the latest just before the response.
   */
  received?: Received | undefined
  /**
   * True if later commands may overtake a retry of this one. Its timeout then fails no other command, and it fails as
   * soon as this node is cut off from the range.
   */
  independent?: boolean
  /** Fails an independent command with CANCELLED, and stops sending it. It may still be applied if it was sent. */
  signal?: AbortSignal | undefined
  /** True if the command may wait up to {@link LINGER_MS} for others, to share their log entry and sync. */
  mayLinger?: boolean | undefined
  /** The least that the command counts against the limits in bytes of a batch, and of what is in flight. */
  weight?: number
}

export interface QueryOptions extends CallOptions {
  /**
   * If true (the default), the read sees every write acknowledged before the call. If false, the replica that is
   * believed to be the leader responds without confirming its leadership, so the result may be stale.
   */
  linearizable?: boolean
  /**
   * If true, the query tries the local replica first, if there is one. That avoids the network but may return stale
   * data. Default false.
   */
  here?: boolean
}

/** A key space that is created on first use. Its range client must not be called before the key space exists. */
export interface KeySpace {
  /** Whether the key space exists according to this node's copy of the cluster metadata, which may lag. */
  readonly exists: boolean
  /** Like {@link exists}, but sees every creation that finished before the call. A negative result needs a quorum. */
  confirm(): Promise<boolean>
  /**
   * Creates the key space unless it exists. Concurrent calls resolve in call order. Rejects with a BrokerError if the
   * cluster has not formed, the meta range has no quorum, or no node can host the ranges.
   */
  ensure(): Promise<void>
}
