import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto'
import { assert } from '../../base/assert.ts'
import { type Authenticator, NONCE_BYTES } from '../link/core/index.ts'

/**
 * Authenticates links with the cluster secrets. The first secret signs, and any of them verifies, which allows rotation
 * without downtime: on all nodes, append the new secret, then move it to the front, then remove the old one.
 *
 * The secret is never sent. A key is derived from it for links only, and only MACs over nonces go on the wire.
 */
export function secretAuthenticator(secrets: readonly string[]): Authenticator {
  assert(secrets.length > 0, 'At least one secret is required')
  const keys = secrets.map((secret) => createHmac('sha256', secret).update('flockmq link key').digest())
  const mac = (key: Buffer, transcript: Buffer) => createHmac('sha256', key).update(transcript).digest()
  return {
    nonce: () => randomBytes(NONCE_BYTES),
    prove: (transcript) => mac(keys[0]!, transcript),
    verify: (transcript, proof) =>
      keys.some((key) => {
        const expected = mac(key, transcript)
        return expected.length === proof.length && timingSafeEqual(expected, proof)
      }),
  }
}

/** A link authenticator that performs no check, for clusters that rely on mutual TLS or are explicitly insecure. */
export const openAuthenticator: Authenticator = {
  nonce: () => randomBytes(NONCE_BYTES),
  prove: () => Buffer.alloc(0),
  verify: (_transcript, proof) => proof.length === 0,
}
