import { TokenBucket } from '../../base/token-bucket.ts'
import type { TenantSettings } from '../../plugin/index.ts'
import { REASON } from '../codec/index.ts'
import type { Connection } from './connection.ts'

type RateSettings = Pick<TenantSettings, 'publishesPerSecondMax' | 'publishRatePolicy' | 'readBytesPerSecondMax'>

/** Minimum interval between two quota events for one connection. */
const REPORT_INTERVAL_MS = 60_000

/**
 * Enforces the tenant's per-client rate limits, by pausing reads (which loses nothing) or by disconnecting. Created
 * only if a limit is set. It is not called for every packet: {@link published} returns how many packets may pass before
 * the next call.
 */
export class ClientRateLimiter {
  readonly #connection: Connection
  readonly #settings: RateSettings
  readonly #publishes: TokenBucket | null
  readonly #bytes: TokenBucket | null
  #reportedAtMs = Number.NEGATIVE_INFINITY

  constructor(connection: Connection, settings: RateSettings) {
    const nowMs = connection.front.clock.monotonic()
    const allow = (perSecond: number) => (perSecond === 0 ? null : new TokenBucket(perSecond, nowMs))
    this.#connection = connection
    this.#settings = settings
    this.#publishes = allow(settings.publishesPerSecondMax)
    this.#bytes = allow(settings.readBytesPerSecondMax)
  }

  /** Charges `count` publishes. Returns how many more are allowed now, or Infinity if there is no limit. */
  published(count: number): number {
    if (this.#publishes === null) return Number.POSITIVE_INFINITY
    this.#publishes.spend(count)
    return Math.floor(this.#publishes.refill(this.#connection.front.clock.monotonic()))
  }

  /**
   * Handles a PUBLISH over the rate limit. Returns true if the client was disconnected, or false if reads were paused.
   */
  exceeded(): boolean {
    const { publishesPerSecondMax: limit, publishRatePolicy } = this.#settings
    this.#report('publishesPerSecondMax', limit)
    if (publishRatePolicy === 'disconnect' && this.#connection.version === 5) {
      this.#connection.fail(REASON.MESSAGE_RATE_TOO_HIGH, `Publish rate limit of ${limit} per second exceeded`)
      return true
    }
    this.#pause(this.#publishes!)
    return false
  }

  /** Charges bytes that were read and handled, and pauses reads if the byte rate is exceeded. */
  read(bytes: number): void {
    if (this.#bytes === null) return
    this.#bytes.spend(bytes)
    if (this.#bytes.refill(this.#connection.front.clock.monotonic()) >= 1) return
    this.#report('readBytesPerSecondMax', this.#bytes.perSecond)
    this.#pause(this.#bytes)
  }

  #pause(bucket: TokenBucket): void {
    const connection = this.#connection
    connection.block()
    const { clock } = connection.front
    clock.after(bucket.waitMs(clock.monotonic()), () => connection.unblock())
  }

  #report(resource: string, limit: number): void {
    const { front, tenant, clientId } = this.#connection
    const nowMs = front.clock.monotonic()
    if (nowMs - this.#reportedAtMs < REPORT_INTERVAL_MS) return
    this.#reportedAtMs = nowMs
    front.events.report('tenant.quota', tenant, clientId, REASON.MESSAGE_RATE_TOO_HIGH, { resource, limit })
  }
}
