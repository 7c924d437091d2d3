import type { NodeId } from '../../../base/ids.ts'
import type { Context, Reply } from './context.ts'
import { BUCKETS, type Hint, isNewer, LwwMap, TOMBSTONE_TTL_MS } from './lww-map.ts'
import type { HintPush } from './message.ts'
import { gossipRounds } from './options.ts'
import { hintBytes } from './wire.ts'

/**
 * Number of consecutive checksum mismatches after which two nodes repair their copies of the gossiped map, even though
 * recent writes are still spreading. A few mismatches are normal during that time.
 */
const DIFFERENCES_MAX = 5
/** Maximum size in bytes of the header of a gossip message that carries entries of the last-writer-wins map. */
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
   * The recently written keys of the last-writer-wins map, each with the number of gossip rounds in which it will still
   * be sent.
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

  /** Returns up to `bytes` of recent writes for this gossip round. Those that do not fit go first in the next round. */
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

  /** Handles a peer's checksum of its whole copy of the gossiped last-writer-wins map. */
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
      // The reply carries the entries of the hash buckets in which this node's map differs from the peer's. If not even
      // the first bucket fits, send as many of its entries as possible. Do not list that incomplete bucket in
      // `buckets`, because the peer responds to every listed bucket by sending its own entries.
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
    // Start another checksum comparison only if this message changed the map, so that the repair exchange always
    // terminates.
    if (push.more && this.#context.counters.hintsApplied > hintsApplied) this.#compare(reply)
  }

  #compare(reply: Reply): void {
    this.#differences = 0
    reply.add({ type: 'hint-sums', sums: this.map.sums.slice() }, BUCKETS * 4)
  }

  /**
   * Compares the hash buckets that the peer sent with the local ones, and replies with the entries that the peer lacks.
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
   * Appends as many entries of the gossiped map to `to` as fit into the byte limit, starting at a random one. Returns
   * their size in bytes.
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

  /** Merges a write into the shared map and emits the resulting events. Returns true if the map changed. */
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
