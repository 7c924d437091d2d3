import type { NodeId } from '../../base/ids.ts'
import type { Authenticator } from '../link/core/index.ts'

/** The metadata keys with which nodes authenticate their service calls. The README draws the exchange. */
export const NODE_AUTH = {
  node: 'flockmq-node',
  challenge: 'flockmq-challenge',
  nonce: 'flockmq-nonce',
  proof: 'flockmq-proof',
} as const

/** The local node, and its means to prove that it belongs to the cluster. */
export interface NodeIdentity {
  cluster: string
  node: NodeId
  authenticator: Authenticator
}

/**
 * The fields that a node signs with a message authentication code (MAC) to authenticate a call. They prevent reuse of
 * the MAC for another connection, direction, pair of nodes or method.
 */
export interface Claim {
  signer: 'caller' | 'target'
  caller: string
  target: string
  /**
   * A random value that the called node chose for this connection. Signing it prevents a replay on another connection.
   */
  challenge: string
  /**
   * Binds the signature to one use. The calling node signs the method's path here. The called node signs the caller's
   * nonce.
   */
  subject: string
}

export function prove({ cluster, authenticator }: NodeIdentity, claim: Claim): string {
  return Buffer.from(authenticator.prove(transcriptOf(cluster, claim))).toString('hex')
}

export function verify({ cluster, authenticator }: NodeIdentity, claim: Claim, proof: string): boolean {
  return authenticator.verify(transcriptOf(cluster, claim), Buffer.from(proof, 'hex'))
}

export function newNonce({ authenticator }: NodeIdentity): string {
  return Buffer.from(authenticator.nonce()).toString('hex')
}

function transcriptOf(cluster: string, { signer, caller, target, challenge, subject }: Claim): Buffer {
  return Buffer.from(JSON.stringify(['flockmq service call', cluster, signer, caller, target, challenge, subject]))
}
