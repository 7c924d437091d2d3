/**
 * Keeps a major garbage collection from stalling a process with a large heap (benchmark: `million`).
 *
 * V8 plans to mark the whole heap within 500 ms. A heap of gigabytes is always behind that plan, so the program marks for
 * 5 ms after every 64 KiB that it allocates, and a turn of the event loop takes seconds. With the flags below, marking is
 * paced by the bytes allocated instead of the time, and V8's other threads do most of it.
 */
import { setFlagsFromString } from 'node:v8'
import { memoryBytes } from './memory-limits.ts'

/** With less memory the heap is small, and slower marking would keep garbage for which there is no room. */
const MEMORY_BYTES_MIN = 2 * 1024 ** 3

/**
 * The flag for each major version of Node.js. `--predictable` must never be on the command line, where it implies a single
 * thread and a fixed random seed. When it is set later, V8 applies none of its implications.
 */
const FLAGS: Readonly<Record<string, string>> = {
  20: '--no-incremental-marking-task',
  22: '--predictable',
  24: '--predictable',
}

export function markingFlag(nodeVersion: string, memory: number): string | null {
  return memory < MEMORY_BYTES_MIN ? null : (FLAGS[Number.parseInt(nodeVersion, 10)] ?? null)
}

/** Affects the whole process, so only FlockMQ's own programs call it, and the library does not. */
export function paceGarbageCollection(): void {
  const flag = markingFlag(process.versions.node, memoryBytes())
  if (flag !== null) setFlagsFromString(flag)
}
