import { createPublicKey, KeyObject, type webcrypto } from 'node:crypto'
import type { CryptoKey } from 'jose'
import type { Logger } from '../../base/logging.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Permissions } from '../../plugin/contract.ts'

/** A key that signed the token of a client on this node. */
export interface SigningKey {
  /** When the signing key was first found missing from the JWT key set; null while it is present. */
  missingSinceMs: number | null
  /** True once the signing key is revoked. The JWTs that it signed are then permanently invalid. */
  isRevoked: boolean
}

/**
 * How long a signing key must be missing from the key set before it is revoked. A JWKS endpoint may briefly return a
 * wrong set, and a file may be half written.
 */
export const KEY_REVOCATION_MS = 60_000

/**
 * Revokes JWT signing keys that their issuer has withdrawn, as issuers do when a key leaks. It tracks the keys that
 * signed the tokens of connected clients. Once a key has been missing from the key set for {@link KEY_REVOCATION_MS},
 * its clients are disconnected. A failure to fetch the key set does not count as missing.
 */
export class SigningKeys {
  /** A counter that is incremented whenever a signing key is revoked. */
  generation = 0
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #signers = new Map<string, SigningKey>()

  constructor(clock: Clock, logger: Logger) {
    this.#clock = clock
    this.#logger = logger
  }

  /**
   * True if a signing key is missing from the JWT key set but not yet revoked, so that the set should be checked again
   * soon.
   */
  get areMissing(): boolean {
    for (const { missingSinceMs } of this.#signers.values()) if (missingSinceMs !== null) return true
    return false
  }

  of(key: CryptoKey): SigningKey {
    const id = idOf(KeyObject.from(key))
    return this.#signers.getOrInsert(id, { missingSinceMs: null, isRevoked: false })
  }

  /**
   * Checks the keys that signed connected clients' JWTs against the issuer's freshly loaded key set. Revokes those that
   * have been missing from it for too long.
   */
  update(keys: readonly webcrypto.JsonWebKey[]): void {
    if (this.#signers.size === 0) return
    const now = this.#clock.monotonic()
    const there = new Set(keys.map(readId))
    for (const [id, signer] of this.#signers) {
      signer.missingSinceMs = there.has(id) ? null : (signer.missingSinceMs ?? now)
      if (signer.missingSinceMs === null || now - signer.missingSinceMs < KEY_REVOCATION_MS) continue
      signer.isRevoked = true
      this.#signers.delete(id)
      this.generation++
      this.#logger.warn({}, 'JWT signing key was removed: disconnecting the clients that used it')
    }
  }
}

/**
 * Returns a copy of a client's permissions that counts as revoked once the key that signed the client's JWT is revoked.
 */
export function signedBy(signer: SigningKey, permissions: Permissions): Permissions {
  return {
    ...permissions,
    atHand: true,
    get revoked() {
      return signer.isRevoked
    },
  }
}

/** Returns the id of a JWT signing key, or null if it is not a usable public key. */
function readId(key: webcrypto.JsonWebKey): string | null {
  try {
    return idOf(createPublicKey({ key, format: 'jwk' }))
  } catch {
    return null
  }
}

function idOf(key: KeyObject): string {
  return key.export({ type: 'spki', format: 'der' }).toString('base64')
}
