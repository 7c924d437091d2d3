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
 * thread and a fixed random seed. When it is set later, Node.js 24 and 26 apply none of its implications.
 */
const PACED_BY_BYTES = '--predictable'
/** Counts buffers as part of the heap. The second flag bounds the garbage, which could otherwise be thrice the live data. */
const BUFFERS_AS_HEAP = ['--external-memory-accounted-in-global-limit', '--heap-growing-percent=20']

/** A smaller heap is marked quickly. `BUFFERS_AS_HEAP` would only let it keep 300 MiB more garbage. */
const LARGE_BYTES = 512 * 1024 ** 2
const CHECK_MS = 5_000

/** The versions of Node.js on which each flag is known to have its effect. V8 may change a flag in any version. */
const PACED_MAJORS = [24, 26]

/**
 * Only `PACED_MAJORS` get flags. Version 22 does apply the implications of `PACED_BY_BYTES`, and aborts in its next major
 * collection. On version 20, `--no-incremental-marking-task` keeps an idle process from finishing the collection that
 * `MemoryGuard` requests.
 * @param usedBytes the size of the heap and its buffers
 */
export function markingFlags(nodeVersion: string, memory: number, usedBytes: number): readonly string[] {
  if (memory < MEMORY_BYTES_MIN || !PACED_MAJORS.includes(Number.parseInt(nodeVersion, 10))) return []
  return usedBytes >= LARGE_BYTES ? [PACED_BY_BYTES, ...BUFFERS_AS_HEAP] : [PACED_BY_BYTES]
}

/** Affects the whole process, so only FlockMQ's own programs call it, and the library does not. A flag stays set. */
export function paceGarbageCollection(): void {
  const memory = memoryBytes()
  const flagsAt = (usedBytes: number) => markingFlags(process.versions.node, memory, usedBytes)
  const [first, all] = [flagsAt(0), flagsAt(LARGE_BYTES)]
  for (const flag of first) setFlagsFromString(flag)
  if (all.length === first.length) return
  const timer = setInterval(() => {
    const { used_heap_size, external_memory } = getHeapStatistics()
    if (used_heap_size + external_memory < LARGE_BYTES) return
    clearInterval(timer)
    for (const flag of all) setFlagsFromString(flag)
  }, CHECK_MS).unref()
}
