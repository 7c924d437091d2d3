import { murmurFinish, murmurStep, pickByRendezvous, weightedScore } from '../../base/bytes/hash.ts'
import type { ServiceInstance } from './contract.ts'

/**
 * Chooses which of a service's servers (instances) handles `key`, by weighted rendezvous hashing. Returns null if there
 * is none. Nodes that know the same servers make the same choice, and few keys move when a server is added or removed.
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
