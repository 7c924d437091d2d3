import type { BrokerError } from '../../base/errors.ts'
import type { LOST } from '../range/client-sessions.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'
import type { Run } from '../range/entry.ts'

/**
 * How a client's batches reach the stores: a direct call in the same process, a stream to another one.
 *
 * Any answer may be missing, late, or come twice: numbers and deadlines are the client's. An answer never comes before
 * the call returns.
 */
export interface RangeTransport<Command, Response, Query, Answer> {
  propose(store: string, batch: CommandBatch<Command>, answer: BatchAnswer<Response>): void
  query(store: string, request: QueryRequest<Query>, answer: QueryAnswer<Answer>): void
  /** The store of this process; absent where there is no other one. */
  readonly here?: string
  /** Every range of the service as known here: a hint. */
  landscape(): readonly RangeDescriptor[]
  /** False: as far as is known here, no majority of the range's voters can be reached. A hint; default true. */
  reachesMajority?(range: RangeDescriptor): boolean
  /**
   * Commands for the range were given up: those that are held up on their way are not to arrive any more, behind what their callers
   * do next, perhaps on another node. Absent where nothing can be held up.
   */
  abandon?(range: RangeDescriptor): void
  /** Calls `flush` soon, when batches are best handed over: what one turn brings travels together. */
  schedule(flush: () => void): void
}

/** Hint of an OVERLOADED: the store takes what needs no space. */
export const GROWTH_REFUSED = { growth: 'refused' } as const

/** Said by {@link GROWTH_REFUSED}, which may have come over a link. */
export function refusesGrowth({ code, hint }: BrokerError): boolean {
  return code === 'OVERLOADED' && (hint as Partial<typeof GROWTH_REFUSED> | null)?.growth === GROWTH_REFUSED.growth
}

export interface CommandBatch<Command> {
  range: string
  /** The boundary's generation that the client routed by. */
  epochVersion: number
  run: Run
  /** One for each command. */
  keys: readonly Uint8Array[]
  commands: readonly Command[]
  /** Approximate size of the commands. */
  bytes: number
  /** Somebody waits only until a majority has received it: see {@link BatchAnswer}. */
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
 * `responses` has one for each command. Null: the answer is still to come, but a majority of the range's voters has
 * received the batch, where it will be applied. That may be said of an `early` one, once.
 */
export type BatchAnswer<Response> = (
  error: BrokerError | null,
  responses: readonly (Response | typeof LOST)[] | null,
) => void

export type QueryAnswer<Answer> = (error: BrokerError | null, answer: Answer | null) => void
