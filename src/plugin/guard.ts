import { types } from 'node:util'
import { setBounded } from '../base/collections/bounded-map.ts'
import type { Logger } from '../base/logging.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import { InvalidPluginResponse } from '../base/net/invalid-response.ts'
import { isPromise } from '../base/scheduling/is-promise.ts'
import type { Clock } from '../base/time/clock.ts'
import type { TenantId } from '../domain/ids.ts'
import type { EventBus } from '../events/event-bus.ts'
import { CircuitBreaker } from './circuit-breaker.ts'
import type { LoginWait } from './login-wait.ts'

export interface GuardOptions {
  clock: Clock
  logger: Logger
  events: EventBus
  /** Timeout for one plugin call. */
  deadlineMs?: number
  /** Maximum number of calls to one plugin that may await their results at a time. */
  pendingMax?: number
  /** Number of consecutive failures that opens the circuit breaker for {@link GuardOptions.openMs}. */
  failuresMax?: number
  openMs?: number
}

export type PluginFailure = 'throw' | 'timeout' | 'shape' | 'overload' | 'circuit-open'

/**
 * Thrown if the external service behind a plugin is up, but cannot serve this one request now, as with HTTP 429 or 500.
 * It does not count as a failure for the plugin's circuit breaker, and neither does {@link InvalidPluginResponse}.
 */
export class RequestDeclined extends Error {}

/** The client on whose behalf a plugin is called. It is named in the `plugin.failed` event. */
export interface PluginCaller {
  tenant: TenantId
  clientId: string
  /** The client's user name. The circuit breaker tracks failures per user, or per client id if there is no user. */
  user?: string | null
  /** The tenant to which a login is attributed before it has succeeded. Default: `tenant`. */
  owner?: string
  /** Once this wait begins, the call has no deadline and no longer counts as pending. */
  wait?: LoginWait | undefined
}

/** The default timeout of a plugin call. */
export const DEADLINE_MS = 5_000
const PENDING_MAX = 10_000
const FAILURES_MAX = 20
const OPEN_MS = 5_000
const BREAKERS_MAX = 1_024

/**
 * Isolates the broker from plugin code. If a call throws, rejects, times out or returns a value of the wrong shape, the
 * caller gets its own fallback value instead. No exception escapes, and no call is awaited beyond the deadline.
 */
export class PluginGuard implements MetricSource {
  /** The circuit breakers of the tenants whose latest call failed. One tenant's failures must not reject another's calls. */
  readonly #breakers = new Map<string, CircuitBreaker>()
  readonly #plugin: string
  readonly #options: GuardOptions
  readonly #failures = new Map<PluginFailure, number>()
  #callsTotal = 0
  #pending = 0

  constructor(plugin: string, options: GuardOptions) {
    this.#plugin = plugin
    this.#options = options
  }

  /** Calls the plugin and returns its result, or that of `onFailure`. Returns a promise only if the plugin did. */
  call<Result>(
    call: string,
    caller: PluginCaller,
    invoke: () => Result | PromiseLike<Result>,
    valid: (result: Result) => boolean,
    onFailure: (failure: PluginFailure, error?: unknown) => Result,
  ): Result | Promise<Result> {
    const { clock } = this.#options
    this.#callsTotal++
    const fail = (failure: PluginFailure, error?: unknown): Result => {
      this.#count(failure, call, caller, error)
      return onFailure(failure, error)
    }
    if (this.#pending >= (this.#options.pendingMax ?? PENDING_MAX)) return fail('overload')
    const breaker = this.#breakers.get(ownerOf(caller))
    if (breaker?.allows(clock.monotonic(), subjectOf(caller)) === false) return fail('circuit-open')
    try {
      const result = invoke()
      if (isPromise(result)) return this.#wait(caller, result as PromiseLike<Result>, valid, fail)
      if (!valid(result)) return fail('shape')
      this.#breakers.delete(ownerOf(caller))
      return result
    } catch (error) {
      return fail('throw', error)
    }
  }

  /** Like {@link call}, for plugin functions that must be synchronous. Returns `onFailure` if the plugin throws. */
  callSync<Result>(call: string, caller: PluginCaller, invoke: () => Result, onFailure: Result): Result {
    this.#callsTotal++
    try {
      return invoke()
    } catch (error) {
      this.#count('throw', call, caller, error)
      return onFailure
    }
  }

  /**
   * Records the outcome of a plugin call that the caller made and validated itself.
   * @param failure null if the call succeeded
   */
  record(call: string, caller: PluginCaller, failure: { reason: PluginFailure; message: string } | null): void {
    this.#callsTotal++
    if (failure !== null) this.#reportFailure(failure.reason, call, caller, failure.message)
  }

  collect(sink: MetricSink): void {
    const plugin = this.#plugin
    sink.counter('flockmq_plugin_calls_total', 'Calls to plugins.', this.#callsTotal, { plugin })
    sink.gauge('flockmq_plugin_pending', 'Plugin calls in flight.', this.#pending, { plugin })
    sink.gauge(
      'flockmq_plugin_circuit_open',
      '1 while the circuit breaker of a plugin is open for any tenant.',
      [...this.#breakers.values()].some(({ open }) => open) ? 1 : 0,
      { plugin },
    )
    for (const [reason, count] of this.#failures) {
      sink.counter('flockmq_plugin_failures_total', 'Failed plugin calls, by reason.', count, { plugin, reason })
    }
  }

  #wait<Result>(
    caller: PluginCaller,
    promise: PromiseLike<Result>,
    valid: (result: Result) => boolean,
    fail: (failure: PluginFailure, error?: unknown) => Result,
  ): Promise<Result> {
    this.#pending++
    return new Promise((resolve) => {
      let settled = false
      let isPending = true
      const release = (): void => {
        if (isPending) this.#pending--
        isPending = false
        cancel()
      }
      const settle = (result: () => Result): void => {
        if (settled) return
        settled = true
        release()
        resolve(result())
      }
      const deadlineMs = this.#options.deadlineMs ?? DEADLINE_MS
      const cancel = this.#options.clock.after(deadlineMs, () => settle(() => fail('timeout')))
      caller.wait?.onBegin(release)
      promise.then(
        (result) =>
          settle(() => {
            if (!valid(result)) return fail('shape')
            this.#breakers.delete(ownerOf(caller))
            return result
          }),
        (error: unknown) => settle(() => fail('throw', error)),
      )
    })
  }

  #count(reason: PluginFailure, call: string, caller: PluginCaller, error: unknown): void {
    const { clock, logger, failuresMax = FAILURES_MAX, openMs = OPEN_MS } = this.#options
    if (error instanceof InvalidPluginResponse || error instanceof RequestDeclined)
      this.#breakers.delete(ownerOf(caller))
    else if (reason === 'throw' || reason === 'timeout' || reason === 'shape') {
      const breaker = this.#breakers.get(ownerOf(caller)) ?? new CircuitBreaker(failuresMax, openMs)
      breaker.failed(clock.monotonic(), subjectOf(caller))
      setBounded(this.#breakers, ownerOf(caller), breaker, BREAKERS_MAX)
    }
    const count = this.#reportFailure(
      reason,
      call,
      caller,
      error instanceof Error || types.isNativeError(error) ? error.message : '',
    )
    // Logs the stack trace for the plugin's author. To limit log volume, it does so only when the failure count is a
    // power of two.
    if (error !== undefined && (count & (count - 1)) === 0) {
      logger.warn({ plugin: this.#plugin, call, count, err: error }, 'Plugin threw an exception')
    }
  }

  /** Counts the failure and emits `plugin.failed`. Returns the number of failures with this reason so far. */
  #reportFailure(reason: PluginFailure, call: string, { tenant, clientId }: PluginCaller, message: string): number {
    const count = (this.#failures.get(reason) ?? 0) + 1
    this.#failures.set(reason, count)
    this.#options.events.report('plugin.failed', tenant, clientId, 0x88, {
      reason,
      plugin: this.#plugin,
      call,
      message,
    })
    return count
  }
}

function ownerOf({ owner, tenant }: PluginCaller): string {
  return owner ?? tenant
}

function subjectOf({ tenant, user, clientId }: PluginCaller): string {
  return `${tenant}/${user || clientId}`
}
