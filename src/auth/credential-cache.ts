import { createHmac, randomBytes } from 'node:crypto'
import { ExpiringMap } from './expiring-map.ts'

export interface CredentialMemoryOptions {
  /** Right passwords that are remembered; wrong ones have a tenth of it, so that guessing drives none out. */
  entriesMax: number
  /** How long a right password is believed without hashing it again. */
  acceptedMs: number
  /** How long a wrong one is refused without hashing it again; short, since it only spares the hasty. */
  refusedMs: number
}

/**
 * Remembers the outcome of password checks, so that ten thousand clients that come back at once do not hash ten
 * thousand times.
 *
 * It holds no password: an entry is an HMAC under a key that never leaves the process, over user, stored hash and
 * password. What it says stays true whatever becomes of the file: a changed password has another stored hash, so that
 * its old entry is never met again.
 */
export class CredentialMemory {
  readonly #key = randomBytes(32)
  readonly #options: CredentialMemoryOptions
  readonly #accepted: ExpiringMap<true>
  readonly #refused: ExpiringMap<true>

  constructor(options: CredentialMemoryOptions) {
    this.#options = options
    this.#accepted = new ExpiringMap(options.entriesMax)
    this.#refused = new ExpiringMap(Math.ceil(options.entriesMax / 10))
  }

  get size(): number {
    return this.#accepted.size + this.#refused.size
  }

  /** The fields' lengths are part of it: no two different pairs give the same bytes. */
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
