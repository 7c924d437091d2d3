const SEED = 0x9747b28c
const MULTIPLIER = 0x5bd1e995

/**
 * Returns the partition that Kafka's Java producer chooses for a key: MurmurHash2 without its sign bit, modulo the number
 * of partitions. The library's version computes with ever longer BigInts, which takes quadratic time in the key's length.
 */
export function partitionOf(key: Buffer, partitions: number): number {
  const tail = key.length & 3
  const tailAt = key.length - tail
  let hash = SEED ^ key.length
  for (let at = 0; at < tailAt; at += 4) {
    const word = Math.imul(key.readInt32LE(at), MULTIPLIER)
    hash = Math.imul(hash, MULTIPLIER) ^ Math.imul(word ^ (word >>> 24), MULTIPLIER)
  }
  if (tail > 0) hash = Math.imul(hash ^ key.readUIntLE(tailAt, tail), MULTIPLIER)
  hash = Math.imul(hash ^ (hash >>> 13), MULTIPLIER)
  return ((hash ^ (hash >>> 15)) & 0x7fffffff) % partitions
}
