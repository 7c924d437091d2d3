import { type Clock, within } from '../../base/time/clock.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { MetaObserver } from '../meta/index.ts'

/** A CONNECT waits for the metadata only this long after the node's start, so that a node that reaches no seed refuses clients quickly. */
const EXPECTED_MS = 3_000
const POLL_MS = 20

/**
 * Tracks whether a new node has received the cluster metadata. Until then, the node treats every feature gate as closed and
 * has no stored tenant settings. The copy counts once it lists the node itself, because a replica that is still catching up
 * is incomplete. A restarted node has such a copy on disk, and needs no quorum.
 */
export class MetadataCopy {
  readonly #clock: Clock
  readonly #untilMs: number
  #missing = true
  #arrival: Promise<void> | null = null
  /** Ends each pending {@link wait}. */
  readonly #waiting = new Set<() => void>()

  /**
   * @param incarnation if given, the copy counts only once it lists this start of the node, and so has all earlier changes
   * @param hasGossip a further condition, which is awaited for at most `EXPECTED_MS` after the metadata has arrived
   */
  constructor(
    meta: Pick<MetaObserver, 'follow'>,
    self: NodeId,
    clock: Clock,
    incarnation = 0,
    hasGossip = (): boolean => true,
  ) {
    this.#clock = clock
    this.#untilMs = clock.monotonic() + EXPECTED_MS
    const finish = (leftMs: number): void => {
      if (leftMs > 0 && !hasGossip()) return void clock.after(POLL_MS, () => finish(leftMs - POLL_MS))
      this.#missing = false
      for (const end of this.#waiting) end()
    }
    const unfollow = meta.follow((_change, { members }) => {
      if ((members.get(self)?.incarnation ?? -1) < incarnation) return
      unfollow()
      finish(EXPECTED_MS)
    })
  }

  get missing(): boolean {
    return this.#missing
  }

  /** Returns a promise that resolves when the metadata arrives or the wait ends, or null if either has happened. */
  arrival(): Promise<void> | null {
    const leftMs = this.#untilMs - this.#clock.monotonic()
    if (!this.#missing || leftMs <= 0) return null
    return (this.#arrival ??= this.wait(leftMs))
  }

  /** Resolves when the metadata has arrived, or after `msMax`. */
  async wait(msMax = EXPECTED_MS): Promise<void> {
    if (!this.#missing) return
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#waiting.add(resolve)
    await within(this.#clock, msMax, promise)
    this.#waiting.delete(resolve)
  }
}
