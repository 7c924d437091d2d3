import type { Clock } from '../../../base/clock.ts'
import type { MergeRequest, MergeResponse, Packet } from '../transport/packet.ts'
import type { MergingReplica } from './merge.ts'

export interface MergeLoopOptions {
  storeId: string
  clock: Clock
  send(store: string, packet: Packet): void
  host(range: string): MergingReplica | undefined
  /** Whether the range was merged into another one. */
  isAbsorbed(range: string): boolean
  /** Returns all known stores. */
  stores(): readonly string[]
  /** Schedules an iteration of the store loop. */
  schedule(): void
}

/** Retry interval for merge requests. It is short because the right range is unavailable during a merge. */
const RETRY_MS = 50
/**
 * Interval for sending thaw requests to all stores. After a cancellation, the right range may have moved or been merged
 * elsewhere.
 */
const BROADCAST_MS = 1_000

/** Drives the merges of the ranges that this store leads until each has ended. {@link Merger} makes the decisions. */
export class MergeLoop {
  readonly #options: MergeLoopOptions
  readonly #replicas = new Set<MergingReplica>()
  #stop: (() => void) | null = null
  #broadcastMs = Number.NEGATIVE_INFINITY

  constructor(options: MergeLoopOptions) {
    this.#options = options
  }

  /** Starts driving the replica's merge, if it leads one. */
  watch(host: MergingReplica): void {
    if (!host.merger.busy) return
    this.#replicas.add(host)
    this.#stop ??= this.#options.clock.after(0, () => this.#tick())
  }

  take(from: string, packet: MergeRequest | MergeResponse): void {
    const { host, isAbsorbed } = this.#options
    const found = host(packet.range)
    if (packet.type === 'merge-answer') return found?.merger.answered(packet)
    const { left, version, range: right, thaw } = packet
    const answer = found?.merger.asked(packet) ?? null
    if (answer !== null) this.#send(from, answer)
    else if (found === undefined && thaw && isAbsorbed(right)) {
      // The range was merged into a different range, so it must have been thawed first.
      const none = { descriptor: null, index: 0, term: 0, reason: '' }
      this.#send(from, { type: 'merge-answer', range: left, right, version, state: 'thawed', ...none })
    }
  }

  stop(): void {
    this.#stop?.()
    this.#replicas.clear()
  }

  #tick(): void {
    this.#stop = null
    const { clock, host, stores, schedule } = this.#options
    const nowMs = clock.monotonic()
    const broadcast = nowMs - this.#broadcastMs >= BROADCAST_MS
    if (broadcast) this.#broadcastMs = nowMs
    for (const left of this.#replicas) {
      const { taking } = left.range.merge
      if (!left.merger.busy || taking === null || host(left.id) !== left) {
        this.#replicas.delete(left)
        continue
      }
      const ask = left.merger.tick(nowMs, host(taking.right))
      if (ask === null) continue
      for (const store of broadcast && ask.thaw ? new Set([...ask.stores, ...stores()]) : ask.stores) {
        this.#send(store, ask)
      }
    }
    schedule()
    if (this.#replicas.size > 0) this.#stop ??= clock.after(RETRY_MS, () => this.#tick())
  }

  #send(store: string, packet: MergeRequest | MergeResponse): void {
    if (store === this.#options.storeId) this.take(store, packet)
    else this.#options.send(store, packet)
  }
}
