import { Buffer } from 'node:buffer'

/**
 * Creates and verifies the proofs that both sides know the cluster secret, without sending it. The driver supplies the
 * keys.
 */
export interface Authenticator {
  /** Returns {@link NONCE_BYTES} fresh random bytes. */
  nonce(): Buffer
  /**
   * Returns a MAC of the handshake transcript under the first cluster secret, or empty bytes if no secret is
   * configured.
   */
  prove(transcript: Buffer): Buffer
  /** True if the peer's handshake proof was made with any of the cluster secrets. Compares in constant time. */
  verify(transcript: Buffer, proof: Buffer): boolean
}

/**
 * Returns the bytes that a proof covers: the sender's role and the whole handshake so far. A proof therefore cannot be
 * replayed, reflected to its sender, or reused for another node, link kind or incarnation.
 */
export function transcript(role: 'initiator' | 'acceptor', hello: Buffer, challenge: Buffer, terms: Buffer): Buffer {
  const lengths = Buffer.alloc(8)
  lengths.writeUInt32LE(hello.length, 0)
  lengths.writeUInt32LE(challenge.length, 4)
  return Buffer.concat([Buffer.from(`flockmq link 1 ${role}\0`), lengths, hello, challenge, terms])
}
