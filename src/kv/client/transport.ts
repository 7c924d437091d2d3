import type { BrokerError } from '../../base/errors.ts'
import type { Witness } from '../raft/index.ts'
import type { LOST } from '../range/client-sessions.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'
import type { Run } from '../range/entry.ts'

/**
 * Carries commands and queries to the store that holds a range, by direct call within the process or by RPC to another
 * node.
 *
 * A response may be lost, delayed or duplicated. The caller handles that with sequence numbers and deadlines. Callbacks
 * are never invoked synchronously.
 */
export interface RangeTransport<Command, Response, Query, QueryResult> {
  propose(store: string, batch: CommandBatch<Command>, answer: BatchCallback<Response>): void
  query(store: string, request: QueryRequest<Query>, answer: QueryCallback<QueryResult>): void
  /**
   * The id of this node's store, which is the set of all replicas on this node. Absent if the cluster has only one
   * store.
   */
  readonly here?: string
  /** Returns all ranges of the key space that this node knows. The result may be stale. */
  knownRanges(): readonly RangeDescriptor[]
  /**
   * Returns false if a majority of the range's voters appears to be unreachable. If an implementation omits this
   * method, the majority is assumed to be reachable.
   */
  reachesMajority?(range: RangeDescriptor): boolean
  /** Returns true if the range's leader is alive according to gossip, but this node has no working link to it. */
  isLeaderUnlinked?(range: RangeDescriptor): boolean
  /** Returns the store that leads the range according to Raft or gossip, or null if none is known and reachable. */
  leaderOf?(range: RangeDescriptor): string | null
  /** Returns this node's replica of the range, if it follows a leader on `store` at this moment. */
  witness?(range: RangeDescriptor, store: string): Witness | undefined
  /**
   * Discards this range's commands that have timed out and are still undelivered. Otherwise they could be applied after
   * newer commands that the caller has since sent from another node. A transport that never delays commands can omit
   * this method.
   */
  abandon?(range: RangeDescriptor): void
  /**
   * Schedules `flush`, which sends the queued commands, so that those submitted in one event loop iteration are sent
   * together.
   */
  schedule(flush: () => void): void
}

/**
 * The detail attached to an OVERLOADED error when a storage node is short of disk space and rejects only commands that
 * add data.
 */
export const GROWTH_REFUSED = { growth: 'refused' } as const

/**
 * Whether an error means that the storage node is short of disk space and rejects only commands that add data. The
 * error's detail is compared by value, because it may have crossed the network.
 */
export function refusesGrowth({ code, hint }: BrokerError): boolean {
  return code === 'OVERLOADED' && (hint as Partial<typeof GROWTH_REFUSED> | null)?.growth === GROWTH_REFUSED.growth
}

export interface CommandBatch<Command> {
  range: string
  /** The version of the range's key boundaries as the sender knew them. It increases with each split or merge. */
  epochVersion: number
  run: Run
  /** The routing key of each command in the batch. */
  keys: readonly Uint8Array[]
  commands: readonly Command[]
  /** Approximate total size of the batch's commands, in bytes. */
  bytes: number
  /**
   * Whether the sender wants an additional, earlier acknowledgement, as soon as a quorum of replicas has received the
   * commands in memory.
   */
  early: boolean
}

export interface QueryRequest<Query> {
  range: string
  epochVersion: number
  key: Uint8Array
  query: Query
  linearizable: boolean
  witness?: Witness | undefined
}

/**
 * Receives the result of a batch of Raft commands: an error, or one response per command. If the batch set `early`, an
 * earlier call with null `responses` may report that a quorum has received the batch.
 */
export type BatchCallback<Response> = (
  error: BrokerError | null,
  responses: readonly (Response | typeof LOST)[] | null,
) => void

export type QueryCallback<QueryResult> = (error: BrokerError | null, answer: QueryResult | null) => void

/** The hint of an error that refuses some commands of a batch for good. None was applied, and the others are sent again. */
export interface PartialRefusal {
  /** Their positions in the batch. */
  refused: number[]
}
