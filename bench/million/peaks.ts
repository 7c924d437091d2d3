import { PerformanceObserver } from 'node:perf_hooks'
import { getHeapStatistics } from 'node:v8'
import type { Peaks } from './spec.ts'

const SAMPLE_MS = 20

/** Starts to watch this process. Returns a function that reads its peaks and resets them. */
export function watchPeaks(): () => Peaks {
  const heapBytes = () => getHeapStatistics().used_heap_size
  const none = (): Peaks => ({ stallMs: 0, collectionMs: 0, extraHeapBytes: 0 })
  let peaks = none()
  let baseBytes = heapBytes()
  let sampledMs = performance.now()
  const sample = () => {
    const nowMs = performance.now()
    peaks.stallMs = Math.max(peaks.stallMs, nowMs - sampledMs - SAMPLE_MS)
    peaks.extraHeapBytes = Math.max(peaks.extraHeapBytes, heapBytes() - baseBytes)
    sampledMs = nowMs
  }
  setInterval(sample, SAMPLE_MS).unref()
  new PerformanceObserver((list) => {
    for (const { duration } of list.getEntries()) peaks.collectionMs = Math.max(peaks.collectionMs, duration)
  }).observe({ entryTypes: ['gc'] })
  return () => {
    sample()
    const result = peaks
    peaks = none()
    baseBytes = heapBytes()
    return result
  }
}
