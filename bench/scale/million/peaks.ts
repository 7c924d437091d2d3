import { readFileSync } from 'node:fs'
import { PerformanceObserver } from 'node:perf_hooks'
import { getHeapStatistics } from 'node:v8'
import type { Peaks } from './spec.ts'

const SAMPLE_MS = 20

function threadCpuMs(): number {
  return Number.parseInt(readFileSync('/proc/thread-self/schedstat', 'latin1'), 10) / 1e6
}

/** Starts to watch this process. Returns a function that reads its peaks and resets them. */
export function watchPeaks(): () => Peaks {
  const heapBytes = () => getHeapStatistics().used_heap_size
  const none = (): Peaks => ({ stallMs: 0, busyMs: 0, collectionMs: 0, extraHeapBytes: 0 })
  let peaks = none()
  let baseBytes = heapBytes()
  let sampledMs = performance.now()
  let sampledCpuMs = threadCpuMs()
  const sample = () => {
    const nowMs = performance.now()
    peaks.stallMs = Math.max(peaks.stallMs, nowMs - sampledMs - SAMPLE_MS)
    peaks.extraHeapBytes = Math.max(peaks.extraHeapBytes, heapBytes() - baseBytes)
    const cpuMs = threadCpuMs()
    peaks.busyMs = Math.max(peaks.busyMs, cpuMs - sampledCpuMs)
    sampledMs = nowMs
    sampledCpuMs = cpuMs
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
