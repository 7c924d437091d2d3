import { clientsHeapBytes } from '../base/io/heap-limits.ts'
import type { Config } from '../config/index.ts'
import { openFilesMax } from './fd-limit.ts'
import { heapBytesMax } from './memory-limits.ts'

export interface ProcessLimits {
  filesMax: number
  heapBytesMax: number
}

export function processLimits(): ProcessLimits {
  return { filesMax: openFilesMax(), heapBytesMax: heapBytesMax() }
}

/** The budget for clients as it applies to API callers, which may hold all of their part on the heap. */
export function callerBudget(config: Config): number {
  return Math.min(config.mqtt.limits.heldBytesMax, clientsHeapBytes(heapBytesMax()))
}
