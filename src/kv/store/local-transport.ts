import { BrokerError } from '../../base/errors.ts'
import type { BatchCallback, CommandBatch, QueryCallback, QueryRequest, RangeTransport } from '../client/transport.ts'
import { FIRST_KEY, within } from '../engine/bytes.ts'
import { cutFor } from '../range/boundary.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'
import { rejectIfNeedsSpace } from './health/admission.ts'
import { QueryTurns } from './query-turns.ts'
import type { ReplicaSet } from './replica-set.ts'
import { executeVerified } from './scrub/verified-query.ts'
import type { StoreContext } from './store-context.ts'

/** Passes requests to the range replicas on this node, by direct calls without serialization. */
export class LocalTransport implements RangeTransport<unknown, unknown, unknown, unknown> {
  readonly #replicas: ReplicaSet
  readonly #context: StoreContext
  readonly #turns = new QueryTurns((callback) => this.schedule(callback))

  constructor(replicas: ReplicaSet, context: StoreContext) {
    this.#replicas = replicas
    this.#context = context
  }

  propose(_store: string, batch: CommandBatch<unknown>, answer: BatchCallback<unknown>): void {
    const { state, freeSpace, runQueue } = this.#context
    const replica = this.#replicas.initializedReplica(batch.range)
    const error =
      state.refusal() ??
      rejectIfNeedsSpace(freeSpace.refusal, this.#replicas.coprocessor, batch.commands) ??
      (replica === undefined ? this.#notFound(`"${batch.range}"`, batch.keys[0]) : replica.enqueue(batch, answer))
    if (error === null) runQueue.wake(replica!)
    else runQueue.call(() => answer(error, []))
  }

  query(_store: string, request: QueryRequest<unknown>, answer: QueryCallback<unknown>): void {
    const read = () => this.schedule(() => this.#query(request, answer))
    const prefetched = this.#prefetch(request.query)
    if (prefetched) void prefetched.then(read)
    else read()
  }

  /**
   * Splits a range in two. A key space allows splits only at certain keys, so the allowed key nearest to `near` is used.
   * `child` is the id of the new right-hand range.
   */
  split(near: Uint8Array, child: string, answer: (error: Error | null) => void): void {
    const key = cutFor(this.#replicas.coprocessor, near) ?? FIRST_KEY
    const replica = [...this.#replicas.initializedReplicas].find((each) => within(key, each.descriptor))
    if (replica === undefined) return answer(this.#notFound('that contains the key'))
    replica.enqueueSplit(key, child, answer)
    this.#context.runQueue.wake(replica)
  }

  knownRanges(): readonly RangeDescriptor[] {
    return [...this.#replicas.initializedReplicas].map((replica) => replica.descriptor)
  }

  schedule(flush: () => void): void {
    this.#context.runQueue.call(flush)
  }

  /** Starts loading the keys that a query scans into the engine's cache. Returns null if no prefetch is needed. */
  #prefetch(query: unknown): Promise<void> | null {
    const { service, scanOf } = this.#replicas.coprocessor
    try {
      const scan = scanOf?.(query)
      return (scan && this.#context.engine.prefetch?.(service, scan)) ?? null
    } catch {
      // Skip the prefetch for an invalid query. The error is reported later, when the query is executed.
      return null
    }
  }

  #isExport(query: unknown): boolean {
    try {
      return this.#replicas.coprocessor.isExport?.(query) ?? false
    } catch {
      // An invalid query fails when it is executed.
      return false
    }
  }

  #query(request: QueryRequest<unknown>, answer: QueryCallback<unknown>): void {
    const { state, clock, runQueue } = this.#context
    const refusal = state.refusal()
    if (refusal !== null) return answer(refusal, null)
    const replica = this.#replicas.initializedReplica(request.range)
    if (replica === undefined) return answer(this.#notFound(`"${request.range}"`, request.key), null)
    const run = (error: BrokerError | null) => {
      if (error !== null) answer(error, null)
      else if (!replica.group.singleReplica && this.#isExport(request.query))
        executeVerified(replica, request, clock.now(), answer)
      else if (this.#turns.isPaused) this.#turns.wait(resume)
      else replica.queries.execute(request, clock.now(), this.#counting(answer))
    }
    // A linearizable read stays valid on the same replica, whose state only advances.
    const resume = () => {
      if (state.refusal() === null && this.#replicas.initializedReplica(request.range) === replica) run(null)
      else this.#query(request, answer)
    }
    if (!request.linearizable || replica.read(run, request.witness)) run(null)
    else runQueue.wake(replica)
  }

  #counting(answer: QueryCallback<unknown>): QueryCallback<unknown> {
    const { resultBytes } = this.#replicas.coprocessor
    if (resultBytes === undefined) return answer
    return (error, result) => {
      if (error === null) this.#turns.count(resultBytes(result))
      answer(error, result)
    }
  }

  /**
   * Builds a RANGE_NOT_FOUND error. The error names the local range that now contains `key`, so that the client can
   * reroute.
   */
  #notFound(which: string, key: Uint8Array = FIRST_KEY): BrokerError {
    const descriptors = this.knownRanges().filter((each) => within(key, each))
    const hint = descriptors.length === 0 ? null : { descriptors }
    return new BrokerError('RANGE_NOT_FOUND', `Node "${this.#context.storeId}" has no range ${which}`, { hint })
  }
}
