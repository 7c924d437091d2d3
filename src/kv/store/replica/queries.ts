import { BrokerError } from '../../../base/errors.ts'
import type { Logger } from '../../../base/logging.ts'
import type { QueryCallback, QueryRequest } from '../../client/transport.ts'
import { isReadFailure } from '../../engine/disk/errors.ts'
import type { Reader } from '../../range/coprocessor.ts'
import type { ErasedRange } from '../erased-types.ts'
import type { LoadStats } from './load-stats.ts'
import type { Proposals } from './proposals.ts'
import type { RaftGroup } from './raft-group.ts'

/** Executes queries on one replica's applied state. */
export class Queries {
  readonly #range: ErasedRange
  readonly #group: RaftGroup
  readonly #proposals: Pick<Proposals, 'closedMs'>
  readonly #loadStats: LoadStats
  readonly #log: Logger
  #corruptionLogged = false

  constructor(
    range: ErasedRange,
    group: RaftGroup,
    proposals: Pick<Proposals, 'closedMs'>,
    loadStats: LoadStats,
    log: Logger,
  ) {
    this.#range = range
    this.#group = group
    this.#proposals = proposals
    this.#loadStats = loadStats
    this.#log = log
  }

  execute(request: QueryRequest<unknown>, nowMs: number, answer: QueryCallback<unknown>, reader?: Reader): void {
    const error = this.#range.checkQuery(request.epochVersion, request.key, request.linearizable)
    // A replica that has halted (stopped applying its log) still serves non-linearizable reads from its applied state.
    if (error !== null && (error.code !== 'RANGE_HALTED' || request.linearizable)) return answer(error, null)
    this.#loadStats.queries++
    let found: unknown
    try {
      found = this.#range.query(request.query, nowMs, this.#proposals.closedMs(nowMs), reader)
    } catch (cause) {
      return answer(this.#failed(cause), null)
    }
    answer(null, found)
  }

  /**
   * Converts a query's exception into an error for the client, and logs corruption once per replica. A corrupt replica
   * is halted so that it is rebuilt, unless it is the only voter, which keeps serving its readable data.
   */
  #failed(cause: unknown): BrokerError {
    if (!isReadFailure(cause)) {
      if (cause instanceof BrokerError) return cause
      return new BrokerError('INVALID_ARGUMENT', 'A read request to a range replica failed unexpectedly', { cause })
    }
    if (!this.#group.singleVoter) this.#range.haltUnreadable(cause)
    const error = this.#group.singleVoter ? cause : this.#range.check(-1, [])!
    if (this.#corruptionLogged) return error
    this.#corruptionLogged = true
    const { id } = this.#range.latest
    this.#log.error({ range: id, err: cause }, `Cannot read stored data of range "${id}": ${cause.message}`)
    return error
  }
}
