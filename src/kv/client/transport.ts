import type { BrokerError } from '../../base/errors.ts'
import type { LOST } from '../range/client-sessions.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'
import type { Run } from '../range/entry.ts'

/**
 * Carries a client's batches to the stores, by direct call within the process or by RPC to another node.
 *
 * A response may be lost, delayed or duplicated; the client handles that with sequence numbers and deadlines. Callbacks
 * are never invoked synchronously.
 */
export interface RangeTransport<Command, Response, Query, QueryResult> {
  propose(store: string, batch: CommandBatch<Command>, answer: BatchCallback<Response>): void
  query(store: string, request: QueryRequest<Query>, answer: QueryCallback<QueryResult>): void
  /** The id of this node's store. Absent if there are no other stores. */
  readonly here?: string
  /** Returns all ranges of the service that this node knows. The result may be stale. */
  knownRanges(): readonly RangeDescriptor[]
  /**
   * Returns false if no quorum of the range's voters appears to be reachable. If a transport lacks this method, the
   * quorum counts as reachable.
   */
  reachesMajority?(range: RangeDescriptor): boolean
  /**
   * Discards the commands for this range that have timed out but are still in transit. Otherwise they could be applied
   * after the caller's newer commands, which may by then be sent from another node. A transport that never delays
   * commands can omit this method.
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
  /** The version of the range's key boundaries that the sender used to route this batch of commands. */
  epochVersion: number
  run: Run
  /** The routing key of each command in the batch. */
  keys: readonly Uint8Array[]
  commands: readonly Command[]
  /** Approximate total size of the batch's commands, in bytes. */
  bytes: number
  /** Whether the client wants an early acknowledgement as soon as a quorum has the batch in memory. */
  early: boolean
}

export interface QueryRequest<Query> {
  range: string
  epochVersion: number
  key: Uint8Array
  query: Query
  linearizable: boolean
}

/**
 * The callback for a batch of commands sent to a range, with one response per command. If the batch asked for an
 * `early` acknowledgement, it may first be called once with null responses: a quorum has received the batch and will
 * apply it.
 */
export type BatchCallback<Response> = (
  error: BrokerError | null,
  responses: readonly (Response | typeof LOST)[] | null,
) => void

export type QueryCallback<QueryResult> = (error: BrokerError | null, answer: QueryResult | null) => void
