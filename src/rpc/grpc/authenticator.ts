import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto'
import { assert } from '../../base/assert.ts'
import { type Authenticator, NONCE_BYTES } from '../link/core/index.ts'

/**
 * Authenticates connections between nodes with the cluster's shared secrets. A node signs with the first secret, and
 * accepts a signature made with any of them. That allows rotation without downtime, in three steps on all nodes: append
 * the new secret, move it to the front, and remove the old one.
 *
 * A secret is never sent. The nodes exchange only MACs over nonces, using a key that is derived from the secret for
 * this purpose alone.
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

/**
 * Accepts connections between nodes without checking a secret. It is for clusters that rely on mutual TLS or are
 * explicitly insecure.
 */
export const openAuthenticator: Authenticator = {
  nonce: () => randomBytes(NONCE_BYTES),
  prove: () => Buffer.alloc(0),
  verify: (_transcript, proof) => proof.length === 0,
}
