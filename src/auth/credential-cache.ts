import { createHmac, randomBytes } from 'node:crypto'
import { ExpiringMap } from './expiring-map.ts'

export interface CredentialCacheOptions {
  /**
   * Maximum number of successful password checks that are cached. Failed checks have a separate cache a tenth of that
   * size, so that password guessing cannot evict successful ones.
   */
  entriesMax: number
  /**
   * How long a successful password check stays cached. During that time, the password is accepted without hashing it
   * again.
   */
  acceptedMs: number
  /** How long a wrong password is refused without hashing it again. Short, because it only absorbs rapid retries. */
  refusedMs: number
}

/**
 * Caches the results of password checks, so that a mass reconnect does not cost one hash per client.
 *
 * It stores no passwords. An entry is an HMAC of the user, the stored hash and the password, under a key that never
 * leaves the process. Entries need no invalidation: a changed password has a new stored hash, so its old entry is never
 * looked up again.
 */
export class CredentialCache {
  readonly #key = randomBytes(32)
  readonly #options: CredentialCacheOptions
  readonly #accepted: ExpiringMap<true>
  readonly #refused: ExpiringMap<true>

  constructor(options: CredentialCacheOptions) {
    this.#options = options
    this.#accepted = new ExpiringMap(options.entriesMax)
    this.#refused = new ExpiringMap(Math.ceil(options.entriesMax / 10))
  }

  get size(): number {
    return this.#accepted.size + this.#refused.size
  }

  /**
   * Returns the cache key for a password check. It includes the length of each field, so that different inputs never
   * produce the same bytes.
   */
  keyOf(user: string, stored: string, password: Uint8Array): string {
    return createHmac('sha256', this.#key)
      .update(`${user.length}:${stored.length}:${user}${stored}`)
      .update(password)
      .digest('base64')
  }

  recall(key: string, nowMs: number): 'accepted' | 'refused' | 'unknown' {
    if (this.#accepted.get(key, nowMs)) return 'accepted'
    return this.#refused.get(key, nowMs) ? 'refused' : 'unknown'
  }

  remember(key: string, accepted: boolean, nowMs: number): void {
    const { acceptedMs, refusedMs } = this.#options
    if (accepted) this.#accepted.set(key, true, nowMs + acceptedMs)
    else this.#refused.set(key, true, nowMs + refusedMs)
  }
}
