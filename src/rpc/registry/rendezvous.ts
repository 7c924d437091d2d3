import type { ServiceInstance } from './contract.ts'

/**
 * Chooses the instance for a key by weighted rendezvous hashing, or returns null if there is none. Nodes that see the
 * same instances choose the same one, and few keys move when an instance is added or removed.
 * Source: Schindelhauer and Schomaker, "Weighted Distributed Hash Tables", SPAA 2005 (logarithmic method).
 */
export function rendezvous(instances: readonly ServiceInstance[], key: string): ServiceInstance | null {
  let best: ServiceInstance | null = null
  let bestScore = Number.NEGATIVE_INFINITY
  for (const instance of instances) {
    if (instance.weight <= 0) continue
    // Map the hash into the open interval (0, 1), so that its logarithm is finite and negative.
    const uniform = (hash(instance.id, hash(key, SEED)) + 0.5) / 0x1_0000_0000
    const score = -instance.weight / Math.log(uniform)
    if (score > bestScore) {
      best = instance
      bestScore = score
    }
  }
  return best
}

const SEED = 0x9747b28c

/** MurmurHash3 (x86, 32 bits) over UTF-16 units. Source: Austin Appleby, public domain. */
function hash(text: string, seed: number): number {
  let h = seed
  for (let i = 0; i < text.length; i++) {
    let k = Math.imul(text.charCodeAt(i), 0xcc9e2d51)
    k = (k << 15) | (k >>> 17)
    h ^= Math.imul(k, 0x1b873593)
    h = (h << 13) | (h >>> 19)
    h = (Math.imul(h, 5) + 0xe6546b64) | 0
  }
  h ^= text.length
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b)
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35)
  return (h ^ (h >>> 16)) >>> 0
}
