import { hashText, murmurFinish, pickByRendezvous } from '../../base/bytes/hash.ts'

/**
 * Hashes the fact that the client `key` connected at `time`. The checksum of a set of connected clients is the XOR of
 * these hashes, so their order does not matter.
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
   * Returns the node that tracks where the client `key` is connected, chosen by rendezvous hashing. Returns null if
   * there are no nodes.
   */
  ownerOf(key: string): string | null {
    return pickByRendezvous(this.#hashed, hashText(key), scoreOf)?.id ?? null
  }
}
