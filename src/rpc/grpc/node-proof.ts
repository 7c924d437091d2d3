import type { NodeId } from '../../domain/ids.ts'
import type { Authenticator } from '../link/core/index.ts'

/**
 * The gRPC metadata keys with which nodes authenticate calls to each other. The README has a diagram of the exchange.
 */
export const NODE_AUTH = {
  node: 'flockmq-node',
  challenge: 'flockmq-challenge',
  nonce: 'flockmq-nonce',
  proof: 'flockmq-proof',
} as const

/** This node's identity, and the authenticator with which it proves to other nodes that it belongs to the cluster. */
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
   * A random value that the server of the gRPC connection chose for it. It is signed too, so that the signature cannot
   * be replayed on another connection.
   */
  challenge: string
  /**
   * Ties a node's signature to one use, so that it cannot be reused for another gRPC call. When the caller signs, this
   * is the method's path. When the called node signs, it is the caller's nonce.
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
