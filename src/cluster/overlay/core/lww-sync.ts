import type { NodeId } from '../../../domain/ids.ts'
import type { Context, Reply } from './context.ts'
import { BUCKETS, type Hint, isNewer, LwwMap, TOMBSTONE_TTL_MS } from './lww-map.ts'
import type { HintPush } from './message.ts'
import { gossipRounds } from './options.ts'
import { hintBytes } from './wire.ts'

/**
 * Nodes compare checksums of their copies of the replicated map. While recent writes are still spreading by gossip, a
 * mismatch is normal and is ignored. After this many mismatches in a row, the copies are repaired anyway.
 */
const DIFFERENCES_MAX = 5
/** Bytes reserved for the header of a gossip message that carries entries of the replicated key-value map. */
const PUSH_HEAD_BYTES = 16

/**
 * Replicates the cluster-wide last-writer-wins map. New writes are gossiped to several nodes for a few rounds. To
 * repair losses, nodes exchange a checksum of the whole map. On a mismatch, they compare checksums per hash bucket to
 * find the entries to exchange.
 */
export class LwwSync {
  readonly map: LwwMap
  readonly #self: NodeId
  readonly #context: Context
  /**
   * The keys of the replicated map that have changed recently and are still being gossiped. Each maps to its remaining
   * number of gossip rounds.
   */
  readonly #recentlyChanged = new Map<string, number>()
  #differences = 0
  #sweepAtMs = 0

  constructor(self: NodeId, context: Context) {
    this.#self = self
    this.#context = context
    this.map = new LwwMap(context.options.clockDriftMsMax)
  }

  get hasPendingGossip(): boolean {
    return this.#recentlyChanged.size > 0
  }

  deadlineMs(): number {
    return this.map.size === 0 ? Number.POSITIVE_INFINITY : this.#sweepAtMs
  }

  tick(nowMs: number, wallMs: number): void {
    if (nowMs < this.deadlineMs()) return
    this.#sweepAtMs = nowMs + this.#context.options.hintSweepMs
    for (const hint of this.map.expire(wallMs)) this.#onRemoved(hint)
  }

  set(key: string, value: Uint8Array, ttlMs: number, hosts: number, wallMs: number): void {
    this.#write(this.map.write(key, value, ttlMs, this.#self, wallMs), hosts, wallMs)
  }

  delete(key: string, hosts: number, wallMs: number): void {
    const known = this.map.get(key)
    if (known === undefined || known.value === null) return
    this.#write(this.map.write(key, null, TOMBSTONE_TTL_MS, this.#self, wallMs), hosts, wallMs)
  }

  /**
   * Returns the recent writes to the replicated map that are gossiped in this round, up to a size of `bytes`. Writes
   * that do not fit go first in the next round.
   */
  nextGossip(bytes: number): HintPush | null {
    const hints: Hint[] = []
    let remainingBytes = bytes - PUSH_HEAD_BYTES
    for (const [key, rounds] of [...this.#recentlyChanged]) {
      const hint = this.map.get(key)
      const size = hint === undefined ? 0 : hintBytes(hint)
      if (size > remainingBytes && hints.length > 0) break
      this.#recentlyChanged.delete(key)
      if (hint === undefined) continue
      remainingBytes -= size
      hints.push(hint)
      if (rounds > 1) this.#recentlyChanged.set(key, rounds - 1)
      if (remainingBytes <= 0) break
    }
    return hints.length === 0 ? null : { type: 'hints', isGossip: true, more: false, buckets: [], hints }
  }

  /** Compares a peer's checksum of the replicated map with this node's, and starts a repair if they keep differing. */
  onSum(sum: readonly [number, number], reply: Reply): void {
    const own = this.map.sum
    if (own[0] === sum[0] && own[1] === sum[1]) {
      this.#differences = 0
      return
    }
    this.#differences++
    if (this.hasPendingGossip && this.#differences < DIFFERENCES_MAX) return
    this.#compare(reply)
  }

  onSums(sums: Uint32Array, reply: Reply): void {
    const start = this.#context.random.below(BUCKETS)
    const different: number[] = []
    for (let at = 0; at < BUCKETS; at++) {
      const bucket = (start + at) % BUCKETS
      if (sums[bucket] !== this.map.sums[bucket]) different.push(bucket)
    }
    if (different.length === 0) return
    const byBucket = this.map.ofBuckets(new Set(different))
    const buckets: number[] = []
    const pushed: Hint[] = []
    let bytes = PUSH_HEAD_BYTES
    let more = false
    for (const bucket of different) {
      const hints = byBucket.get(bucket) ?? []
      const size = hints.reduce((sum, hint) => sum + hintBytes(hint), 1)
      more = bytes + size > reply.freeBytes
      // If not even one hash bucket of the gossiped map fits in this repair message, send part of one. Leave it out of
      // `buckets`, because the peer would otherwise treat it as complete and respond with its own entries.
      if (more && buckets.length === 0) bytes += this.#addFitting(hints, reply.freeBytes - bytes, pushed)
      if (more) break
      bytes += size
      buckets.push(bucket)
      pushed.push(...hints)
    }
    reply.add({ type: 'hints', isGossip: false, more, buckets, hints: pushed }, bytes)
  }

  onHints(push: HintPush, hosts: number, reply: Reply, wallMs: number): void {
    const { hintsApplied } = this.#context.counters
    for (const hint of push.hints) {
      if (this.#merge(hint, wallMs) && push.isGossip) this.#startGossip(hint, hosts)
    }
    if (push.buckets.length > 0) this.#sendMissing(push, reply)
    // The peer could not fit all differing map entries into its message, so compare checksums again. Do so only if the
    // message changed our map, because the exchange might otherwise never end.
    if (push.more && this.#context.counters.hintsApplied > hintsApplied) this.#compare(reply)
  }

  #compare(reply: Reply): void {
    this.#differences = 0
    reply.add({ type: 'hint-sums', sums: this.map.sums.slice() }, BUCKETS * 4)
  }

  /**
   * Part of repairing the replicated map: the peer has sent its entries for some hash buckets. Replies with this node's
   * entries in those buckets that the peer lacks or has in an older version.
   */
  #sendMissing(push: HintPush, reply: Reply): void {
    const theirs = new Map(push.hints.map((hint) => [hint.key, hint]))
    const lacking: Hint[] = []
    let bytes = PUSH_HEAD_BYTES
    for (const hints of this.map.ofBuckets(new Set(push.buckets)).values()) {
      for (const hint of hints) {
        const known = theirs.get(hint.key)
        if (known !== undefined && !isNewer(hint, known)) continue
        if (bytes + hintBytes(hint) > reply.freeBytes - BUCKETS * 4) continue
        bytes += hintBytes(hint)
        lacking.push(hint)
      }
    }
    if (lacking.length > 0)
      reply.add({ type: 'hints', isGossip: false, more: false, buckets: [], hints: lacking }, bytes)
  }

  /**
   * Appends to a gossip message (`to`) as many of the map entries in `hints` as fit into `remainingBytes`, starting at
   * a random one. Returns their total size in bytes.
   */
  #addFitting(hints: readonly Hint[], remainingBytes: number, to: Hint[]): number {
    const start = this.#context.random.below(hints.length)
    let bytes = 0
    for (let at = 0; at < hints.length; at++) {
      const hint = hints[(start + at) % hints.length]!
      if (bytes + hintBytes(hint) > remainingBytes) break
      bytes += hintBytes(hint)
      to.push(hint)
    }
    return bytes
  }

  #write(hint: Hint, hosts: number, wallMs: number): void {
    if (this.#merge(hint, wallMs)) this.#startGossip(hint, hosts)
  }

  #startGossip(hint: Hint, hosts: number): void {
    this.#recentlyChanged.delete(hint.key)
    this.#recentlyChanged.set(hint.key, gossipRounds(hosts, this.#context.options))
  }

  /**
   * Merges a write into this node's copy of the replicated map, and emits the resulting events. Returns true if the map
   * changed.
   */
  #merge(hint: Hint, wallMs: number): boolean {
    const { counters, outbox } = this.#context
    const merged = this.map.merge(hint, wallMs)
    if (merged === 'ahead') counters.hintsAhead++
    else if (merged === 'late') counters.hintsLate++
    if (typeof merged === 'string') return false
    counters.hintsApplied++
    if (merged.evicted !== null) {
      counters.hintsEvicted++
      this.#onRemoved(merged.evicted)
    }
    const { key, value, by } = hint
    if (value !== null) outbox.events.push({ type: 'hint-set', key, value, by })
    else if (merged.previous !== undefined && merged.previous.value !== null) {
      outbox.events.push({ type: 'hint-deleted', key })
    }
    return true
  }

  #onRemoved(hint: Hint): void {
    this.#recentlyChanged.delete(hint.key)
    if (hint.value !== null) this.#context.outbox.events.push({ type: 'hint-deleted', key: hint.key })
  }
}
