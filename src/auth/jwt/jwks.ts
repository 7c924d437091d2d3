import type { JSONWebKeySet, JWTHeaderParameters } from 'jose'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { InvalidPluginResponse } from '../../base/net/invalid-response.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { LoginWait } from '../../plugin/login-wait.ts'
import { KEY_REVOCATION_MS, type SigningKeys } from './key-revocation.ts'
import { type Key, KeySet, type KeySource } from './keys.ts'

export interface RemoteKeysOptions {
  clock: Clock
  logger: Logger
  /** Tracks which JWT signing keys are still valid. It is given every key set that is fetched. */
  signers: SigningKeys
  /** Downloads the JWT key set (JWKS) and returns it as text. */
  fetch: () => Promise<string>
  /** Age at which the cached JWT key set is fetched again in the background. */
  refreshMs: number
  /** Age at which a cached JWT key set is no longer trusted. */
  staleMsMax: number
}

/**
 * Minimum interval between fetches of the JWT key set, so that clients cannot cause a flood of them with invented key
 * ids.
 */
const PAUSE_MS = 5_000
/** A token without a key id is verified with every key of its type. */
const KEYS_MAX = 1000
/** Maximum tokens that wait for the next fetch. Further ones are refused temporarily. */
const WAITING_MAX = 1024

/** The tokens that wait for a fetch which has not begun. */
interface NextFetch extends PromiseWithResolvers<void> {
  waiting: number
}

/**
 * A key set from a JWKS endpoint. The cached set is used during a refresh, and after a failed one for up to
 * `staleMsMax`. A token that no cached key fits, as after a key rotation, waits for the next fetch, because only a
 * set that is newer than the token shows that its key does not exist. Fetches are rate limited and never overlap.
 */
export class RemoteKeys implements KeySource {
  readonly #options: RemoteKeysOptions
  #keys: KeySet | null = null
  #fetchedMs = 0
  #lastFetchFailed = false
  /** The earliest time at which the key set may be fetched again. */
  #notBeforeMs = Number.NEGATIVE_INFINITY
  #fetching: Promise<void> | null = null
  #next: NextFetch | null = null
  #cancelPause: () => void = () => {}
  failuresTotal = 0
  readonly #refreshes: BackgroundTask

  constructor(options: RemoteKeysOptions) {
    this.#options = options
    this.#refreshes = new BackgroundTask(options.clock, () => this.#refresh())
  }

  /**
   * Fetches the JWT key set for the first time. A failed fetch does not fail start-up, because the token issuer may
   * start after the broker.
   */
  async start(): Promise<void> {
    this.#refreshes.run()
    await this.#refreshes.running
  }

  stop(): void {
    this.#refreshes.stop()
    this.#lastFetchFailed = true
    this.#takeNext()?.resolve()
  }

  /** Delays the next fetch of the JWT key set, as requested by the endpoint's `Retry-After` header. */
  postpone(delayMs: number): void {
    this.#notBeforeMs = Math.max(this.#notBeforeMs, this.#options.clock.monotonic() + delayMs)
  }

  async keysFor(header: JWTHeaderParameters, wait?: LoginWait): Promise<readonly Key[]> {
    const { clock, refreshMs, staleMsMax } = this.#options
    const ageMs = clock.monotonic() - this.#fetchedMs
    if (this.#keys === null || ageMs >= staleMsMax) await this.#fetch()
    else if (ageMs >= refreshMs) void this.#fetch()
    if (this.#keys === null || clock.monotonic() - this.#fetchedMs >= staleMsMax) {
      throw new BrokerError('UNAVAILABLE', 'Cannot verify the token: the JWT key set cannot be fetched')
    }
    const known = await this.#keys.keysFor(header)
    if (known.length > 0) return known
    // A fetch in flight is probably for the same key.
    await this.#fetching
    const fetched = await this.#keys.keysFor(header)
    return fetched.length > 0 ? fetched : await this.newKeysFor(header, wait)
  }

  async newKeysFor(header: JWTHeaderParameters, wait?: LoginWait): Promise<readonly Key[]> {
    const next = (this.#next ??= { ...Promise.withResolvers<void>(), waiting: 0 })
    // These errors concern one login, so they have a type that the circuit breaker ignores.
    if (next.waiting === WAITING_MAX)
      throw new InvalidPluginResponse('Cannot verify the token: its key is unknown, and too many such tokens wait')
    if (next.waiting++ === 0) this.#scheduleNext()
    wait?.begin()
    await next.promise
    if (this.#lastFetchFailed)
      throw new InvalidPluginResponse('Cannot verify the token: its key is unknown, and the key set cannot be fetched')
    return await this.#keys!.keysFor(header)
  }

  /** Starts the fetch that tokens wait for, as soon as that is allowed. No token waits for a long `Retry-After`. */
  #scheduleNext(): void {
    if (this.#next === null || this.#fetching !== null) return
    const { clock } = this.#options
    const delayMs = this.#notBeforeMs - clock.monotonic()
    if (delayMs <= 0) void this.#fetch()
    else if (delayMs > PAUSE_MS && this.#lastFetchFailed) this.#takeNext()!.resolve()
    else this.#cancelPause = clock.after(Math.ceil(delayMs), () => this.#scheduleNext())
  }

  #takeNext(): NextFetch | null {
    const next = this.#next
    this.#next = null
    this.#cancelPause()
    return next
  }

  /**
   * Refreshes the key set periodically. It runs even without logins, to detect that the signing key of a
   * connected client was removed.
   */
  async #refresh(): Promise<number> {
    const { refreshMs, signers } = this.#options
    await this.#fetch()
    return signers.areMissing ? Math.min(refreshMs, KEY_REVOCATION_MS) : refreshMs
  }

  /** Fetches the key set, unless the last attempt was too recent. Never rejects. */
  #fetch(): Promise<void> {
    const now = this.#options.clock.monotonic()
    if (this.#fetching !== null) return this.#fetching
    if (now < this.#notBeforeMs) return Promise.resolve()
    this.#notBeforeMs = now + PAUSE_MS
    const next = this.#takeNext()
    this.#fetching = this.#fetchNow().finally(() => {
      this.#fetching = null
      next?.resolve()
      this.#scheduleNext()
    })
    return this.#fetching
  }

  async #fetchNow(): Promise<void> {
    const { clock, logger } = this.#options
    try {
      const keys = new KeySet(JSON.parse(await this.#options.fetch()) as JSONWebKeySet, true)
      if (keys.keys.length > KEYS_MAX) throw new Error(`the key set has more than ${KEYS_MAX} keys`)
      this.#keys = keys
      this.#fetchedMs = clock.monotonic()
      this.#lastFetchFailed = false
      this.#options.signers.update(this.#keys.keys)
    } catch (error) {
      this.failuresTotal++
      this.#lastFetchFailed = true
      const problem = errorMessage(error)
      logger.warn({ problem, old: this.#keys !== null }, 'Cannot fetch the JWT key set: retrying')
    }
  }
}
