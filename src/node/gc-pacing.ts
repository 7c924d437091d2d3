/**
 * Keeps a major garbage collection from stalling a process with a large heap (benchmark: `million`).
 *
 * V8 makes the program mark the heap while it allocates, for two reasons. Either can make a turn of the event loop take
 * seconds.
 *
 * - V8 plans to mark the whole heap within 500 ms. A heap of gigabytes is always behind that plan, so the program marks
 *   for 5 ms after every 64 KiB that it allocates.
 * - V8 begins a collection whenever buffers have grown by 64 MiB, however large the heap is. Until it ends, each new buffer
 *   costs a marking step, and RocksDB returns a buffer for every key and value.
 */
import { getHeapStatistics, setFlagsFromString } from 'node:v8'
import { memoryBytes } from '../process/memory-limits.ts'

/** With less memory the heap is small, and slower marking would keep garbage for which there is no room. */
const MEMORY_BYTES_MIN = 2 * 1024 ** 3

/**
 * Paces marking by the bytes allocated instead of the time. It must never be on the command line, where it implies a single
 * thread and a fixed random seed. When it is set later, Node.js 26 applies none of its implications.
 */
const PACED_BY_BYTES = '--predictable'
/** Counts buffers as part of the heap. The second flag bounds the garbage, which could otherwise be thrice the live data. */
const BUFFERS_AS_HEAP = ['--external-memory-accounted-in-global-limit', '--heap-growing-percent=20']

/** A smaller heap is marked quickly. The flags would only let it keep 300 MiB more garbage. */
const LARGE_BYTES = 512 * 1024 ** 2
const CHECK_MS = 5_000

/** V8 may change a flag in any version, and `PACED_BY_BYTES` with its implications aborts the process. */
const PACED_MAJOR = 26

/** @param usedBytes the size of the heap and its buffers */
export function markingFlags(nodeVersion: string, memory: number, usedBytes: number): readonly string[] {
  const isLarge = memory >= MEMORY_BYTES_MIN && usedBytes >= LARGE_BYTES
  return isLarge && Number.parseInt(nodeVersion, 10) === PACED_MAJOR ? [PACED_BY_BYTES, ...BUFFERS_AS_HEAP] : []
}

/** Affects the whole process, so only FlockMQ's own programs call it, and the library does not. A flag stays set. */
export function paceGarbageCollection(): void {
  const memory = memoryBytes()
  const timer = setInterval(() => {
    const { used_heap_size, external_memory } = getHeapStatistics()
    const flags = markingFlags(process.versions.node, memory, used_heap_size + external_memory)
    if (flags.length > 0) clearInterval(timer)
    for (const flag of flags) setFlagsFromString(flag)
  }, CHECK_MS).unref()
}
