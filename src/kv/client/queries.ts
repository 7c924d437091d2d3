import type { Clock, Random } from '../../base/clock.ts'
import { BrokerError, ERRORS } from '../../base/errors.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'
import type { QueryOptions } from './client.ts'
import { type LeaderCache, timeoutCode } from './leader-cache.ts'
import type { RangeTransport } from './transport.ts'

/**
 * A call to a range fails after this many ms without a response, provided that no quorum of the range is reachable. A
 * node that a network partition has cut off thus rejects requests within 5 s. If a quorum is reachable, the call waits
 * longer, because an election may be in progress.
 */
const CUT_OFF_MS = 4_000

/**
 * What is needed to send a read query to the right node: which range holds a key, which node leads that range, and the
 * time.
 */
interface QueriesContext {
  locate(key: Uint8Array): RangeDescriptor | undefined
  learn(error: BrokerError | null): boolean
  leaders: LeaderCache
  now(): number
}

interface Pending<Query, QueryResult> {
  readonly key: Uint8Array
  readonly query: Query
  readonly linearizable: boolean
  readonly here: boolean
  readonly deadlineMs: number
  readonly startedMs: number
  attempt: number
  sentMs: number
  lastError: BrokerError | null
  readonly resolve: (answer: QueryResult) => void
  readonly reject: (error: Error) => void
}

/**
 * Tracks the read queries that have been sent to ranges. It retries each one, following redirects to other replicas,
 * until it succeeds or reaches its deadline.
 */
export class Queries<Query, QueryResult> {
  readonly #transport: RangeTransport<unknown, unknown, Query, QueryResult>
  readonly #clock: Clock
  readonly #random: Random
  readonly #limits: { deadlineMs: number; attemptMs: number; backoffMsMin: number; backoffMsMax: number }
  readonly #context: QueriesContext
  readonly #pending = new Set<Pending<Query, QueryResult>>()

  constructor(
    options: { transport: RangeTransport<never, unknown, Query, QueryResult>; clock: Clock; random: Random },
    limits: { deadlineMs: number; attemptMs: number; backoffMsMin: number; backoffMsMax: number },
    context: QueriesContext,
  ) {
    this.#transport = options.transport as RangeTransport<unknown, unknown, Query, QueryResult>
    this.#clock = options.clock
    this.#random = options.random
    this.#limits = limits
    this.#context = context
  }

  submit(key: Uint8Array, query: Query, options?: QueryOptions): Promise<QueryResult> {
    return new Promise((resolve, reject) => {
      const pending: Pending<Query, QueryResult> = {
        key,
        query,
        resolve,
        reject,
        attempt: 0,
        sentMs: 0,
        lastError: null,
        startedMs: this.#context.now(),
        here: options?.here ?? false,
        linearizable: options?.linearizable ?? true,
        deadlineMs: this.#context.now() + (options?.deadlineMs ?? this.#limits.deadlineMs),
      }
      this.#pending.add(pending)
      this.#send(pending)
    })
  }

  /**
   * Fails the read queries that have timed out, and resends those that got no response. Returns true if any queries are
   * still pending.
   */
  tick(nowMs: number): boolean {
    for (const pending of [...this.#pending]) {
      const range = this.#context.locate(pending.key)
      const isCutOff = range !== undefined && this.isCutOff(range, nowMs - pending.startedMs)
      if (isCutOff || pending.deadlineMs <= nowMs) {
        const message = `Query timed out: ${pending.lastError?.message ?? 'no response'}`
        const code = isCutOff ? 'NO_QUORUM' : timeoutCode(pending.lastError)
        this.#reject(pending, new BrokerError(code, message, { cause: pending.lastError }))
      } else if (nowMs - pending.sentMs >= this.#limits.attemptMs) {
        this.#context.learn(null)
        if (range !== undefined) this.#context.leaders.tryNextReplica(range, null)
        this.#send(pending)
      }
    }
    return this.#pending.size > 0
  }

  /**
   * True if this node appears to be partitioned from the range: the range has not responded for {@link CUT_OFF_MS}, and
   * no quorum of its voters is reachable.
   */
  isCutOff(range: RangeDescriptor, silentMs: number): boolean {
    return silentMs >= CUT_OFF_MS && this.#transport.reachesMajority?.(range) === false
  }

  close(error: Error): void {
    for (const pending of [...this.#pending]) this.#reject(pending, error)
  }

  #send(pending: Pending<Query, QueryResult>): void {
    const attempt = ++pending.attempt
    pending.sentMs = this.#context.now()
    const range = this.#context.locate(pending.key)
    if (range === undefined) {
      this.#failed(
        pending,
        new BrokerError(
          'RANGE_NOT_FOUND',
          'Cannot read from storage: this node knows no range (shard) that contains the key',
        ),
      )
      return
    }
    const { key, query, linearizable, here } = pending
    const isLocal = here && attempt === 1 && range.replicas.some(({ store }) => store === this.#transport.here)
    const { id, epoch } = range
    const request = { range: id, epochVersion: epoch.version, key, query, linearizable: linearizable && !isLocal }
    const store = isLocal ? this.#transport.here! : this.#context.leaders.of(range)
    this.#transport.query(store, request, (error, answer) => {
      if (!this.#pending.has(pending)) return
      if (error === null) {
        this.#pending.delete(pending)
        pending.resolve(answer as QueryResult)
      } else if (attempt === pending.attempt) this.#failed(pending, error)
    })
  }

  #failed(pending: Pending<Query, QueryResult>, error: BrokerError): void {
    if (ERRORS[error.code].retry === 'never') {
      this.#reject(pending, error)
      return
    }
    pending.lastError = error
    const learned = this.#context.learn(error)
    const range = this.#context.locate(pending.key)
    if (!learned && range !== undefined) this.#context.leaders.tryNextReplica(range, error)
    if (learned && pending.attempt <= 3) {
      this.#send(pending)
      return
    }
    const attempt = pending.attempt
    this.#clock.after(backoffMs(attempt, this.#limits, this.#random), () => {
      if (this.#pending.has(pending) && attempt === pending.attempt) this.#send(pending)
    })
  }

  #reject(pending: Pending<Query, QueryResult>, error: Error): void {
    this.#pending.delete(pending)
    pending.reject(error)
  }
}

/** Returns the delay before a retry: exponential in the number of failures, with jitter of up to half. */
export function backoffMs(
  failures: number,
  limits: { backoffMsMin: number; backoffMsMax: number },
  random: Random,
): number {
  return Math.min(limits.backoffMsMax, limits.backoffMsMin * 2 ** Math.min(failures, 20)) * (0.5 + random.float() / 2)
}
