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
import { setFlagsFromString } from 'node:v8'
import { memoryBytes } from './memory-limits.ts'

/** With less memory the heap is small, and slower marking would keep garbage for which there is no room. */
const MEMORY_BYTES_MIN = 2 * 1024 ** 3

/**
 * Paces marking by the bytes allocated instead of the time. It must never be on the command line, where it implies a single
 * thread and a fixed random seed. When it is set later, V8 applies none of its implications.
 */
const PACED_BY_BYTES = '--predictable'
/** Counts buffers as part of the heap. The second flag bounds the garbage, which could otherwise be thrice the live data. */
const BUFFERS_AS_HEAP = ['--external-memory-accounted-in-global-limit', '--heap-growing-percent=20']

/** The flags for each major version of Node.js. Before 24, there is none for buffers. */
const FLAGS: Readonly<Record<string, readonly string[]>> = {
  20: ['--no-incremental-marking-task'],
  22: [PACED_BY_BYTES],
  24: [PACED_BY_BYTES, ...BUFFERS_AS_HEAP],
}

export function markingFlags(nodeVersion: string, memory: number): readonly string[] {
  return memory < MEMORY_BYTES_MIN ? [] : (FLAGS[Number.parseInt(nodeVersion, 10)] ?? [])
}

/** Affects the whole process, so only FlockMQ's own programs call it, and the library does not. */
export function paceGarbageCollection(): void {
  for (const flag of markingFlags(process.versions.node, memoryBytes())) setFlagsFromString(flag)
}
