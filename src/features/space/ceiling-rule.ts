/**
 * Decides which tenants get a ceiling on one node, and how high it is. It is pure.
 *
 * The tenant that stores most gets a ceiling when less than one reserve is spare, and one that stores half as much when half
 * as much is spare. A queue or stream that reaches its tenant's ceiling stops growing. The ceiling falls with the spare space:
 *
 *     spare space:      threshold ──────────────── half of it ──────────────── 0: the node rejects all writes
 *     ceiling:          the largest queue ───────► 0
 *     a lone tenant's:                             the largest queue ────────► 0
 */

export interface DiskRoom {
  /** The free space above the level at which the node rejects all writes. It is negative below that level. */
  spareBytes: number
  /**
   * The part of that which the engine's next flush may take. It makes a ceiling begin earlier, but does not lower it, because
   * the space comes back after the flush, and small queues must not be stopped meanwhile.
   */
  flushBytes: number
  /** The node's reserve. Space is short when less than this is spare. */
  reserveBytes: number
}

/**
 * A ceiling stays until the spare space is this multiple of the tenant's threshold. Free space varies with the write-ahead
 * log, and a queue that grew at each of its peaks would leave too little in between.
 */
export const RELIEF_FACTOR = 1.25
/** A tenant that stores less than this part of the reserve gets no ceiling, because stopping it would save little. */
const STORED_SHARE_MIN = 0.1
/** A ceiling falls in this many steps, so that not every write changes what the node gossips. */
export const STEPS = 16
/** Maximum tenants with a ceiling on one node. Those that store most are chosen. */
export const TENANTS_MAX = 32

/**
 * Returns the height of each ceiling, as a fraction below 1 of the size of the tenant's largest queue or stream.
 * @param stored the bytes in each tenant's queues and streams, including the tenants that have only sessions
 * @param before the tenants that have a ceiling so far
 */
export function ceilingShares(
  { spareBytes, flushBytes, reserveBytes }: DiskRoom,
  stored: ReadonlyMap<string, number>,
  before: ReadonlySet<string>,
): Map<string, number> {
  const large = [...stored].filter(([, bytes]) => bytes >= STORED_SHARE_MIN * reserveBytes).sort((a, b) => b[1] - a[1])
  const shares = new Map<string, number>()
  for (const [tenant, bytes] of large.slice(0, TENANTS_MAX)) {
    // The threshold never exceeds what the tenant stores. Deleted data stays on the disk until it is compacted, and the
    // small queues that remain must not be stopped in its place.
    const threshold = bytes * Math.min(1, reserveBytes / large[0]![1])
    const fall = threshold / 2
    const leftToOthers = stored.size > 1 ? fall : 0
    if (spareBytes - flushBytes >= (leftToOthers + fall) * (before.has(tenant) ? RELIEF_FACTOR : 1)) continue
    const share = (spareBytes - leftToOthers) / fall
    shares.set(tenant, Math.max(0, Math.min(STEPS - 1, Math.ceil(STEPS * share))) / STEPS)
  }
  return shares
}
