import type { ServiceInstance } from './contract.ts'

/**
 * The instance for a key: the same on every node that sees the same instances, and for most keys the same when one comes
 * or goes. Shares are proportional to the weights. Null where there is none.
 * Source: Schindelhauer and Schomaker, "Weighted Distributed Hash Tables", SPAA 2005 (logarithmic method).
 */
export function rendezvous(instances: readonly ServiceInstance[], key: string): ServiceInstance | null {
  let best: ServiceInstance | null = null
  let bestScore = Number.NEGATIVE_INFINITY
  for (const instance of instances) {
    if (instance.weight <= 0) continue
    // In (0, 1): the logarithm is finite and negative.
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
