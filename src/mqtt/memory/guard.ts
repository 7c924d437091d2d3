import { constants, PerformanceObserver } from 'node:perf_hooks'
import { getHeapSpaceStatistics } from 'node:v8'
import { measureMemory } from 'node:vm'
import { unreclaimableBytes } from '../../base/io/process-memory.ts'
import type { Clock } from '../../base/time/clock.ts'

/** Minimum time between two garbage collections that are requested because the heap is over its limit. */
const COLLECT_INTERVAL_MS = 10_000

/**
 * Decides whether the process has memory for another connection. There are two independent limits. The kernel kills the
 * process when its unreclaimable memory exceeds that of the machine or container. V8 aborts it when the old generation
 * of the JavaScript heap is full, which by default happens at about 4 GiB however large the machine is.
 */
export class MemoryGuard {
  readonly #heapBytesMax: number
  readonly #clock: Pick<Clock, 'monotonic'>
  #collectAtMs = 0
  /** Whether the heap was over its limit at the last {@link check}, and after the last full garbage collection too. */
  heapFull = false

  constructor(heapBytesMax: number, clock: Pick<Clock, 'monotonic'>) {
    this.#heapBytesMax = heapBytesMax
    this.#clock = clock
  }

  /**
   * Returns a description of the memory limit that the process exceeds, or null if it exceeds none. If a limit is
   * Infinity, the memory use is not measured at all, so that simulation tests stay deterministic.
   */
  check(processBytesMax: number): string | null {
    const isOverLimit = Number.isFinite(this.#heapBytesMax) && oldGenerationBytes() > this.#heapBytesMax
    if (isOverLimit) this.#collectGarbage()
    this.heapFull = isOverLimit && survivingBytes() > this.#heapBytesMax
    if (this.heapFull) return 'its JavaScript heap is almost full (--max-old-space-size)'
    if (!Number.isFinite(processBytesMax)) return null
    try {
      // The resident set size is an upper bound that is cheaper to read.
      const isOver = process.memoryUsage.rss() > processBytesMax && unreclaimableBytes() > processBytesMax
      return isOver ? 'its memory is above mqtt.limits.processBytesMax' : null
    } catch {
      // Reading the process's resident memory size opens a file, so it fails when no file descriptor is left.
      return 'it has no file descriptor left'
    }
  }

  /**
   * Requests a garbage collection while the heap is over its limit. That shows whether it is garbage. A node that refuses
   * connections also allocates too little to trigger one, so it would never free the memory of disconnected clients.
   * Only `measureMemory` in eager mode starts an incremental collection, and `gc()` would stall the process.
   */
  #collectGarbage(): void {
    const nowMs = this.#clock.monotonic()
    if (nowMs < this.#collectAtMs) return
    this.#collectAtMs = nowMs + COLLECT_INTERVAL_MS
    measureMemory({ execution: 'eager' }).catch(() => {})
  }
}

let surviving: { bytes: number } | null = null

/** Returns the size of the old generation after the last full collection. Collections are observed from the first call on. */
function survivingBytes(): number {
  if (surviving !== null) return surviving.bytes
  const last = (surviving = { bytes: 0 })
  new PerformanceObserver((list) => {
    const kinds = list.getEntries().map((entry) => entry.toJSON().detail.kind as number)
    if (kinds.includes(constants.NODE_PERFORMANCE_GC_MAJOR)) last.bytes = oldGenerationBytes()
  }).observe({ type: 'gc' })
  return 0
}

function oldGenerationBytes(): number {
  let bytes = 0
  for (const space of getHeapSpaceStatistics()) {
    if (!space.space_name.startsWith('new_')) bytes += space.space_used_size
  }
  return bytes
}
