// Non-cryptographic 32-bit hashes. Stored data and other nodes depend on their results, so they must never change.

/** The initial value (offset basis) of an FNV-1a hash. Source: draft-eastlake-fnv. */
export const FNV_OFFSET = 0x811c9dc5

/** Adds one byte or UTF-16 code unit to an FNV-1a hash, and returns the signed 32-bit result. */
export function fnvStep(hash: number, unit: number): number {
  return Math.imul(hash ^ unit, 0x01000193)
}

/** Returns the 32-bit FNV-1a hash of `bytes[start, end)`, which may be negative. */
export function hashBytes(bytes: Uint8Array, start: number, end: number): number {
  let hash = FNV_OFFSET
  for (let i = start; i < end; i++) hash = fnvStep(hash, bytes[i]!)
  return hash
}

/** Returns the 32-bit FNV-1a hash of the UTF-16 code units of `text[start, end)`, continuing from `seed`. It may be negative. */
export function hashText(text: string, seed = FNV_OFFSET, start = 0, end = text.length): number {
  let hash = seed
  for (let i = start; i < end; i++) hash = fnvStep(hash, text.charCodeAt(i))
  return hash
}

/** Adds one 32-bit word to a MurmurHash3 (x86, 32 bits) hash. Source: Austin Appleby, public domain. */
export function murmurStep(hash: number, word: number): number {
  const k = Math.imul(word, 0xcc9e2d51)
  const h = hash ^ Math.imul((k << 15) | (k >>> 17), 0x1b873593)
  return (Math.imul((h << 13) | (h >>> 19), 5) + 0xe6546b64) | 0
}

/** Applies MurmurHash3's finalizer, so that similar inputs get unrelated hashes. Returns an unsigned 32-bit integer. */
export function murmurFinish(hash: number): number {
  let h = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b)
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35)
  return (h ^ (h >>> 16)) >>> 0
}

/**
 * Rendezvous (highest random weight) hashing: returns the member with the highest score for a key, or null if there is none.
 * A member that joins or leaves moves only the keys that it gains or loses. Each caller has its own score function, which
 * must stay the same across releases. Source: Thaler and Ravishankar, "A Name-Based Mapping Scheme for Rendezvous", 1996.
 * @param scoreOf combines a member with the key's hash; a score of -Infinity excludes the member
 * @param winsTie decides between two members with the same score; by default the earlier member wins
 */
export function pickByRendezvous<Member>(
  members: readonly Member[],
  keyHash: number,
  scoreOf: (member: Member, keyHash: number) => number,
  winsTie?: (member: Member, best: Member) => boolean,
): Member | null {
  let best: Member | null = null
  let bestScore = Number.NEGATIVE_INFINITY
  for (const member of members) {
    const score = scoreOf(member, keyHash)
    if (score > bestScore || (score === bestScore && best !== null && winsTie?.(member, best))) {
      best = member
      bestScore = score
    }
  }
  return best
}

/**
 * Returns a member's score for weighted rendezvous hashing, from an unsigned 32-bit hash. A key goes to the member with
 * the highest score, so that each member gets a share of the keys in proportion to its weight.
 * Source: Schindelhauer and Schomaker, "Weighted Distributed Hash Tables", SPAA 2005 (logarithmic method).
 */
export function weightedScore(weight: number, hash: number): number {
  // Scale the hash to between 0 and 1, and divide the weight by its logarithm. Adding 0.5 keeps the scaled hash
  // strictly between 0 and 1, so that the logarithm is finite and negative.
  return -weight / Math.log((hash + 0.5) / 0x1_0000_0000)
}
