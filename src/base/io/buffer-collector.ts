/**
 * Frees unreachable buffers early, in a process that has little memory. Buffers are outside the JavaScript heap, so no
 * heap flag limits them: V8 lets 32 to 64 MiB accumulate in each thread before it collects.
 */
import { getHeapStatistics } from 'node:v8'
import { type Pace, restMs } from '../scheduling/rest.ts'

/** The growth of a thread's buffers that starts a collection. */
export const GARBAGE_BYTES = 8 * 1024 * 1024
const CHECK_MS = 20
const FULL_COLLECTIONS: Pace = { share: 0.15, msMin: 0, msMax: 1_000 }

/** Exists only with `--expose-gc`, which the launcher passes if memory is tight. Without it, this module does nothing. */
const collect = globalThis.gc as ((options?: { type: 'minor' }) => void) | undefined

/** Frees the buffers that the calling thread has used only briefly, as in a scan. */
export function collectYoungBuffers(): void {
  collect?.({ type: 'minor' })
}

/** Collects whenever the buffers of the calling thread have grown. */
export function collectBuffersEarly(): void {
  if (collect === undefined) return
  let leastBytes = Number.POSITIVE_INFINITY
  let wasOver = false
  let fullFromMs = 0
  setInterval(() => {
    const bytes = getHeapStatistics().external_memory
    leastBytes = Math.min(leastBytes, bytes)
    const isOver = bytes > leastBytes + GARBAGE_BYTES
    const startMs = performance.now()
    // Most buffers die young. Only those that survive a minor collection need a full one.
    if (isOver && wasOver && startMs >= fullFromMs) {
      collect()
      fullFromMs = performance.now() + restMs(FULL_COLLECTIONS, performance.now() - startMs)
      leastBytes = Number.POSITIVE_INFINITY
    } else if (isOver) collectYoungBuffers()
    wasOver = isOver
  }, CHECK_MS).unref()
}
