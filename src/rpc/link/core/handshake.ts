import { Buffer } from 'node:buffer'

/**
 * In the handshake, each node proves that it knows the cluster secret without sending it. This interface creates and
 * verifies those proofs. The I/O layer supplies the secret keys.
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
 * Returns the bytes that a node signs in the handshake to prove that it knows the cluster secret. They consist of its
 * role (initiator or acceptor) and all handshake messages so far. A signature therefore cannot be replayed or reflected
 * to its sender. Nor can it be reused for another node, for another kind of connection, or after a restart.
 */
export function transcript(role: 'initiator' | 'acceptor', hello: Buffer, challenge: Buffer, terms: Buffer): Buffer {
  const lengths = Buffer.alloc(8)
  lengths.writeUInt32LE(hello.length, 0)
  lengths.writeUInt32LE(challenge.length, 4)
  return Buffer.concat([Buffer.from(`flockmq link 1 ${role}\0`), lengths, hello, challenge, terms])
}
