import { murmurFinish, murmurStep, pickByRendezvous, weightedScore } from '../../base/hash.ts'
import type { ServiceInstance } from './contract.ts'

/**
 * Chooses the instance for a key by weighted rendezvous hashing, or returns null if there is none. Nodes that see the
 * same instances choose the same one, and few keys move when an instance is added or removed.
 */
export function rendezvous(instances: readonly ServiceInstance[], key: string): ServiceInstance | null {
  return pickByRendezvous(instances, hash(key, SEED), scoreOf)
}

function scoreOf({ id, weight }: ServiceInstance, keyHash: number): number {
  return weight > 0 ? weightedScore(weight, hash(id, keyHash)) : Number.NEGATIVE_INFINITY
}

const SEED = 0x9747b28c

/** MurmurHash3 (x86, 32 bits) over UTF-16 units. Source: Austin Appleby, public domain. */
function hash(text: string, seed: number): number {
  let h = seed
  for (let i = 0; i < text.length; i++) h = murmurStep(h, text.charCodeAt(i))
  return murmurFinish(h ^ text.length)
}
