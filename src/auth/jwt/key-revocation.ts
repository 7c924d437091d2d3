import { createPublicKey, type JsonWebKey, KeyObject } from 'node:crypto'
import type { CryptoKey } from 'jose'
import type { Clock } from '../../base/clock.ts'
import type { Logger } from '../../base/logging.ts'
import type { Permissions } from '../../plugin/contract.ts'

/** A key that has signed tokens of clients here. */
export interface Signer {
  /** As of the first look that did not find it, with none since that did; null = it is there. */
  missingSinceMs: number | null
  /** For good: its tokens are worth nothing any more. */
  isGone: boolean
}

/** Whoever publishes keys may answer nonsense for a moment, and a file may be half written. */
export const GONE_MS = 60_000

/**
 * The keys of clients that are connected. One that leaked is taken out of the set: when no look at the set has found it for
 * {@link GONE_MS}, whoever came with it is let in no more. A look that fails says nothing.
 */
export class Signers {
  /** Raised when a key is gone. */
  generation = 0
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #signers = new Map<string, Signer>()

  constructor(clock: Clock, logger: Logger) {
    this.#clock = clock
    this.#logger = logger
  }

  /** Some may soon be gone: it is worth another look. */
  get areMissing(): boolean {
    for (const { missingSinceMs } of this.#signers.values()) if (missingSinceMs !== null) return true
    return false
  }

  of(key: CryptoKey): Signer {
    const id = idOf(KeyObject.from(key))
    let signer = this.#signers.get(id)
    if (signer === undefined) this.#signers.set(id, (signer = { missingSinceMs: null, isGone: false }))
    return signer
  }

  /** @param keys the set as it was found just now */
  look(keys: readonly JsonWebKey[]): void {
    if (this.#signers.size === 0) return
    const now = this.#clock.monotonic()
    const there = new Set(keys.map(readId))
    for (const [id, signer] of this.#signers) {
      signer.missingSinceMs = there.has(id) ? null : (signer.missingSinceMs ?? now)
      if (signer.missingSinceMs === null || now - signer.missingSinceMs < GONE_MS) continue
      signer.isGone = true
      this.#signers.delete(id)
      this.generation++
      this.#logger.warn({}, 'A key of tokens is gone: clients that came with it are disconnected')
    }
  }
}

/** The same permissions, as long as the key of the token is there. */
export function signedBy(signer: Signer, permissions: Permissions): Permissions {
  return {
    ...permissions,
    atHand: true,
    get revoked() {
      return signer.isGone
    },
  }
}

/** Null: it is none that signs tokens here. */
function readId(key: JsonWebKey): string | null {
  try {
    return idOf(createPublicKey({ key, format: 'jwk' }))
  } catch {
    return null
  }
}

function idOf(key: KeyObject): string {
  return key.export({ type: 'spki', format: 'der' }).toString('base64')
}
