import type { JSONWebKeySet, JWTHeaderParameters } from 'jose'
import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import { UselessAnswer } from '../../base/io/invalid-response.ts'
import type { Logger } from '../../base/logging.ts'
import { GONE_MS, type Signers } from './key-revocation.ts'
import { type Key, KeySet, type KeySource } from './keys.ts'

export interface RemoteKeysOptions {
  clock: Clock
  logger: Logger
  /** Told of each set that was fetched. */
  signers: Signers
  /** Gives the text of the key set. */
  fetch: () => Promise<string>
  /** Age at which the set is fetched again in the background. */
  refreshMs: number
  /** Age at which a set is trusted no more. */
  staleMsMax: number
}

/** Fetches begin at least so far apart, whatever key ids clients think of. */
const PAUSE_MS = 5_000

/**
 * A key set that somebody else publishes. While it is fetched again the old one serves, also where that fails, up to a
 * bound; an unknown key id, as after a rotation, waits for a new one. One fetch at a time, and few of them.
 */
export class RemoteKeys implements KeySource {
  readonly #options: RemoteKeysOptions
  #keys: KeySet | null = null
  #fetchedMs = 0
  #lastFetchFailed = false
  /** No fetch begins before this time. */
  #notBeforeMs = Number.NEGATIVE_INFINITY
  #fetching: Promise<void> | null = null
  fetchesTotal = 0
  failuresTotal = 0
  #stopped = false
  #cancel: () => void = () => {}

  constructor(options: RemoteKeysOptions) {
    this.#options = options
  }

  /** Whoever publishes the keys may start after the broker: then clients wait for them, not the broker. */
  async start(): Promise<void> {
    await this.#fetch()
    this.#fetchLater()
  }

  stop(): void {
    this.#stopped = true
    this.#cancel()
  }

  /** Delays the next fetch, for a `Retry-After` header. */
  postpone(delayMs: number): void {
    this.#notBeforeMs = Math.max(this.#notBeforeMs, this.#options.clock.monotonic() + delayMs)
  }

  async keysFor(header: JWTHeaderParameters): Promise<readonly Key[]> {
    const { clock, refreshMs, staleMsMax } = this.#options
    const ageMs = clock.monotonic() - this.#fetchedMs
    if (this.#keys === null || ageMs >= staleMsMax) await this.#fetch()
    else if (ageMs >= refreshMs) void this.#fetch()
    if (this.#keys === null || clock.monotonic() - this.#fetchedMs >= staleMsMax) {
      throw new BrokerError('UNAVAILABLE', 'Cannot check a token: the keys of its signature cannot be fetched')
    }
    const known = await this.#keys.keysFor(header)
    if (known.length > 0) return known
    await this.#fetch()
    const fetched = await this.#keys.keysFor(header)
    // The key may be a new one that could not be fetched. This error does not open the circuit breaker for other clients.
    if (fetched.length === 0 && this.#lastFetchFailed) {
      throw new UselessAnswer('Cannot check a token: its key is unknown, and the key set cannot be fetched')
    }
    return fetched
  }

  /** Also where no client comes: those that are connected may have come with a key that is gone. */
  #fetchLater(): void {
    if (this.#stopped) return
    const { clock, refreshMs, signers } = this.#options
    const delayMs = signers.areMissing ? Math.min(refreshMs, GONE_MS) : refreshMs
    this.#cancel = clock.after(delayMs, () => void this.#fetch().then(() => this.#fetchLater()))
  }

  /** Never rejects; at once where the last try is not long ago. */
  #fetch(): Promise<void> {
    const now = this.#options.clock.monotonic()
    if (this.#fetching !== null) return this.#fetching
    if (now < this.#notBeforeMs) return Promise.resolve()
    this.#notBeforeMs = now + PAUSE_MS
    this.#fetching = this.#fetchNow().finally(() => {
      this.#fetching = null
    })
    return this.#fetching
  }

  async #fetchNow(): Promise<void> {
    const { clock, logger } = this.#options
    this.fetchesTotal++
    try {
      this.#keys = new KeySet(JSON.parse(await this.#options.fetch()) as JSONWebKeySet, true)
      this.#fetchedMs = clock.monotonic()
      this.#lastFetchFailed = false
      this.#options.signers.look(this.#keys.keys)
    } catch (error) {
      this.failuresTotal++
      this.#lastFetchFailed = true
      const problem = error instanceof Error ? error.message : String(error)
      logger.warn({ problem, old: this.#keys !== null }, 'Cannot fetch the keys of tokens; it will be tried again')
    }
  }
}
