import { BrokerError, ERRORS } from '../../base/errors.ts'
import type { Clock, Random } from '../../base/time/clock.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'
import type { QueryOptions } from './client.ts'
import { type LeaderCache, timeoutCode } from './leader-cache.ts'
import { CUT_OFF_MS, type RangeMonitor } from './range-monitor.ts'
import { nextTimeoutFactor, type RetryLimits, resendAfterMs, retryDelayMs } from './retry.ts'
import type { RangeTransport } from './transport.ts'

/**
 * What is needed to send a read query to the right node: which range holds a key, which node leads that range, and the
 * time.
 */
interface QueriesContext {
  locate(key: Uint8Array): RangeDescriptor | undefined
  learn(error: BrokerError | null): boolean
  leaders: LeaderCache
  monitor: RangeMonitor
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
  /** The store to which the current attempt was sent. */
  target: string
  timeoutFactor: number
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
  readonly #limits: RetryLimits & { deadlineMs: number }
  readonly #context: QueriesContext
  readonly #pending = new Set<Pending<Query, QueryResult>>()

  constructor(
    options: { transport: RangeTransport<never, unknown, Query, QueryResult>; clock: Clock; random: Random },
    limits: RetryLimits & { deadlineMs: number },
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
        target: '',
        timeoutFactor: 1,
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
    const { monitor, leaders } = this.#context
    let refreshed = false
    for (const pending of [...this.#pending]) {
      const range = this.#context.locate(pending.key)
      const isCutOff = range !== undefined && monitor.isCutOff(range, nowMs) && nowMs - pending.startedMs >= CUT_OFF_MS
      if (isCutOff || pending.deadlineMs <= nowMs) {
        const message = `Query timed out: ${pending.lastError?.message ?? 'no response'}`
        const code = isCutOff ? 'NO_QUORUM' : timeoutCode(pending.lastError)
        this.#reject(pending, new BrokerError(code, message, { cause: pending.lastError }))
        continue
      }
      const leader = range === undefined ? null : monitor.leaderOf(range, nowMs)
      const { sentMs, timeoutFactor, target } = pending
      if (nowMs - sentMs < resendAfterMs(this.#limits.attemptMs, timeoutFactor, target, leader)) continue
      if (!refreshed) this.#context.learn(null)
      refreshed = true
      if (range !== undefined) leaders.onTimeout(range, target, leader)
      pending.timeoutFactor = nextTimeoutFactor(timeoutFactor, this.#random)
      this.#send(pending)
    }
    return this.#pending.size > 0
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
    const { key, query, here } = pending
    const isLocal = here && attempt === 1 && range.replicas.some(({ store }) => store === this.#transport.here)
    const { id, epoch } = range
    const store = isLocal ? this.#transport.here! : this.#context.leaders.of(range)
    const linearizable = pending.linearizable && !isLocal
    const witness = linearizable ? this.#transport.witness?.(range, store) : undefined
    const request = { range: id, epochVersion: epoch.version, key, query, linearizable, witness }
    pending.target = store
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
    if (!learned && range !== undefined) this.#context.leaders.tryNextReplica(range, error, pending.target)
    if (learned && pending.attempt <= 3) {
      this.#send(pending)
      return
    }
    const attempt = pending.attempt
    this.#clock.after(retryDelayMs(attempt, this.#pending.size, this.#limits, this.#random), () => {
      if (this.#pending.has(pending) && attempt === pending.attempt) this.#send(pending)
    })
  }

  #reject(pending: Pending<Query, QueryResult>, error: Error): void {
    this.#pending.delete(pending)
    pending.reject(error)
  }
}
