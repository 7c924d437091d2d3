import { hashText, murmurFinish, pickByRendezvous } from '../../base/hash.ts'

/**
 * Hashes one record (claim) of the registry of connected clients: the client `key` connected at `time`. The checksum of
 * a set of records is the XOR of their hashes, so their order does not matter.
 */
export function hashClaim(key: string, time: number): number {
  return murmurFinish(hashText(key) ^ murmurFinish(time % 0x1_0000_0000) ^ Math.floor(time / 0x1_0000_0000))
}

interface HashedMember {
  id: string
  hash: number
}

function scoreOf(member: HashedMember, keyHash: number): number {
  return murmurFinish(keyHash ^ member.hash)
}

/**
 * Assigns each key of the client registry (the record of where each client is connected) to one node, by rendezvous
 * hashing.
 */
export class Rendezvous {
  readonly members: readonly string[]
  readonly #hashed: readonly HashedMember[]

  constructor(members: readonly string[]) {
    this.members = [...members].sort()
    this.#hashed = this.members.map((id) => ({ id, hash: murmurFinish(hashText(id)) }))
  }

  /**
   * The registry of connected clients is divided among the nodes. Returns the node that is responsible for `key`, or
   * null if there are no nodes.
   */
  ownerOf(key: string): string | null {
    return pickByRendezvous(this.#hashed, hashText(key), scoreOf)?.id ?? null
  }
}
