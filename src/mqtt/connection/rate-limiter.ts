import { TokenBucket } from '../../base/scheduling/token-bucket.ts'
import type { TenantSettings } from '../../plugin/index.ts'
import { REASON } from '../codec/index.ts'
import type { Dependencies } from '../dependencies.ts'
import type { BackpressureControl } from './backpressure.ts'
import type { Client } from './client-info.ts'

type RateSettings = Pick<TenantSettings, 'publishesPerSecondMax' | 'publishRatePolicy' | 'readBytesPerSecondMax'>

/** Minimum interval in ms between two events that report an exceeded rate limit for one connection. */
const REPORT_INTERVAL_MS = 60_000

/**
 * Enforces the tenant's per-client rate limits, by pausing reads (which loses nothing) or by disconnecting. Created
 * only if a limit is set. It is not called for every packet: {@link published} returns how many packets may pass before
 * the next call.
 */
export class ClientRateLimiter {
  /** True if no further publish was allowed at the last call of {@link published}. */
  isSpent = false
  readonly #client: Client
  readonly #link: BackpressureControl
  readonly #deps: Dependencies<'clock' | 'events'>
  readonly #settings: RateSettings
  readonly #publishes: TokenBucket | null
  readonly #bytes: TokenBucket | null
  #reportedAtMs = Number.NEGATIVE_INFINITY

  constructor(
    client: Client,
    link: BackpressureControl,
    deps: Dependencies<'clock' | 'events'>,
    settings: RateSettings,
  ) {
    const nowMs = deps.clock.monotonic()
    const allow = (perSecond: number) => (perSecond === 0 ? null : new TokenBucket(perSecond, nowMs))
    this.#client = client
    this.#link = link
    this.#deps = deps
    this.#settings = settings
    this.#publishes = allow(settings.publishesPerSecondMax)
    this.#bytes = allow(settings.readBytesPerSecondMax)
  }

  /**
   * Counts `count` publishes against the client's rate limit. Returns how many more are allowed now, or Infinity if
   * there is no limit.
   */
  published(count: number): number {
    if (this.#publishes === null) return Number.POSITIVE_INFINITY
    this.#publishes.spend(count)
    const left = Math.floor(this.#publishes.refill(this.#deps.clock.monotonic()))
    this.isSpent = left < 1
    return left
  }

  /**
   * Handles a PUBLISH over the rate limit. Returns true if the client was disconnected, or false if reads were paused.
   */
  exceeded(): boolean {
    const { publishesPerSecondMax: limit, publishRatePolicy } = this.#settings
    this.#report('publishesPerSecondMax', limit)
    if (publishRatePolicy === 'disconnect' && this.#client.version === 5) {
      this.#client.fail(REASON.MESSAGE_RATE_TOO_HIGH, `Publish rate limit of ${limit} per second exceeded`)
      return true
    }
    this.#pause(this.#publishes!)
    return false
  }

  /**
   * Counts bytes that were read from the client against its byte rate limit, and pauses reads if the limit is exceeded.
   */
  read(bytes: number): void {
    if (this.#bytes === null) return
    this.#bytes.spend(bytes)
    if (this.#bytes.refill(this.#deps.clock.monotonic()) >= 1) return
    this.#report('readBytesPerSecondMax', this.#bytes.perSecond)
    this.#pause(this.#bytes)
  }

  #pause(bucket: TokenBucket): void {
    this.#link.hold('client-rate')
    const { clock } = this.#deps
    clock.after(bucket.waitMs(clock.monotonic()), () => this.#link.release('client-rate'))
  }

  #report(resource: string, limit: number): void {
    const { tenant, clientId } = this.#client
    const nowMs = this.#deps.clock.monotonic()
    if (nowMs - this.#reportedAtMs < REPORT_INTERVAL_MS) return
    this.#reportedAtMs = nowMs
    this.#deps.events.report('tenant.quota', tenant, clientId, REASON.MESSAGE_RATE_TOO_HIGH, { resource, limit })
  }
}
