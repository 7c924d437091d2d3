import { THRESHOLD_DEFAULTS, thresholds } from '../../../domain/thresholds.ts'

export const STORAGE_WINDOW_MAX = THRESHOLD_DEFAULTS.storageWindowMax
/** The window holds the consumption of this many periods, so an exhausted window also grows by this factor. */
const PERIODS = 8
/** A period lasts two commits and this many ms, up to the maximum. */
const PERIOD_MS_MIN = 50
const PERIOD_MS_MAX = 1_000
/** When the consumer slows down, the window halves in this many ms. */
const HALF_LIFE_MS = 500
/** A consumer without a known rate that takes this many entries in a part of a period would go on at that rate. */
const SAMPLE_MIN = 16

/**
 * Sizes the window between a node and a queue's range: how many entries a feed takes ahead of its consumer. The size
 * follows the consumer's rate and the commit time, and is independent of the consumer's own window.
 */
export class StorageWindow {
  #periodMs = PERIOD_MS_MIN
  #startMs = Number.NEGATIVE_INFINITY
  /** When the period's first entry was consumed. */
  #firstMs = 0
  #count = 0
  #peak = 0

  /** Counts entries that were sent or skipped. */
  consumed(count: number, nowMs: number): void {
    this.#advance(nowMs)
    if (this.#count === 0) this.#firstMs = nowMs
    this.#count += count
  }

  /** Counts an acknowledgement. Unlike writes to a socket, the first few already show the consumer's rate. */
  acknowledged(nowMs: number): void {
    this.consumed(1, nowMs)
    if (this.#peak < SAMPLE_MIN && this.#count >= SAMPLE_MIN) {
      this.#peak = SAMPLE_MIN * Math.min(PERIODS, this.#periodMs / (nowMs - this.#firstMs))
    }
  }

  committed(tookMs: number): void {
    this.#periodMs = Math.min(PERIOD_MS_MAX, PERIOD_MS_MIN + 2 * tookMs)
  }

  /** One entry in a period shows no rate, so the size is 0 for an idle or very slow consumer. */
  size(nowMs: number): number {
    this.#advance(nowMs)
    return Math.min(thresholds.storageWindowMax, Math.floor(PERIODS * (Math.max(1, this.#count, this.#peak) - 1)))
  }

  #advance(nowMs: number): void {
    const elapsedMs = nowMs - this.#startMs
    if (elapsedMs < this.#periodMs) return
    const decay = (ms: number): number => 0.5 ** (ms / HALF_LIFE_MS)
    this.#peak = Math.max(this.#peak * decay(elapsedMs), this.#count * decay(elapsedMs - this.#periodMs))
    this.#count = 0
    this.#startMs = nowMs
  }
}
