import { createHmac, randomBytes } from 'node:crypto'
import type { MetricSink } from '../base/metrics.ts'
import { InvalidPluginResponse } from '../base/net/invalid-response.ts'
import type { Clock } from '../base/time/clock.ts'
import type { AuthRequest, AuthResult } from '../plugin/contract.ts'
import { ExpiringMap } from './expiring-map.ts'
import { UNAVAILABLE } from './identity.ts'

export interface RememberOptions {
  whenDown: 'refuse' | 'remember'
  rememberSeconds: number
  rememberedMax: number
}

/** Implements `whenDown`: caches the results of logins, for use while the service that decides them is down. */
export class RememberedLogins {
  readonly #options: RememberOptions
  readonly #clock: Clock
  /** The latest results, keyed by an HMAC of the request. The HMAC key never leaves the process. */
  readonly #results: ExpiringMap<AuthResult>
  readonly #key = randomBytes(32)

  constructor(options: RememberOptions, clock: Clock) {
    this.#options = options
    this.#clock = clock
    this.#results = new ExpiringMap(options.rememberedMax)
  }

  get size(): number {
    return this.#results.size
  }

  /**
   * Returns the cache key of a login, or null if nothing is cached. It covers everything that can identify the client.
   * The network address may change between connections, so it counts only if `byAddress` is set.
   */
  keyOf(request: AuthRequest, byAddress = false): string | null {
    if (this.#options.whenDown !== 'remember') return null
    const { clientId, username, password, certificate, listener, userProperties } = request
    const address = byAddress ? request.address : null
    return createHmac('sha256', this.#key)
      .update(JSON.stringify([clientId, username, certificate, listener, userProperties, address]))
      .update(password ?? '')
      .digest('base64')
  }

  /** Caches a result for `rememberSeconds`, but not beyond the expiry of its identity. */
  remember(key: string | null, result: AuthResult): void {
    if (key === null) return
    const endsMs = (result.result === 'accepted' ? result.identity.expiresAtMs : null) ?? Number.POSITIVE_INFINITY
    const keptMs = Math.min(this.#options.rememberSeconds * 1000, endsMs - this.#clock.now())
    this.#results.set(key, result, this.#clock.monotonic() + keptMs)
  }

  /** Drops the logins of a deleted tenant. */
  forget(tenant: string): void {
    this.#results.deleteIf((login) => login.result === 'accepted' && login.identity.tenant === tenant)
  }

  /** Returns the result of a login that failed with `error`. A service that gave an invalid response is not down. */
  afterFailure(key: string | null, error: unknown): AuthResult {
    if (key === null || error instanceof InvalidPluginResponse) return UNAVAILABLE
    return this.#results.get(key, this.#clock.monotonic()) ?? UNAVAILABLE
  }
}

export function collectRemembered(sink: MetricSink, entries: number): void {
  sink.gauge('flockmq_auth_remembered', 'Cached webhook responses and PostgreSQL logins.', entries)
}
