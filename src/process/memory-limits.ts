import { totalmem } from 'node:os'
import { getHeapStatistics } from 'node:v8'
import { type MemoryPlan, planMemory } from '../config/memory-plan.ts'
import { cores, lowestLimit, type ReadText, readOrEmpty } from './cgroup.ts'

const MIB = 1024 * 1024
/**
 * New connections are refused while more than this share of V8's old generation is in use. The rest is reserved for
 * connected clients and uncollected garbage.
 */
const HEAP_SHARE_MAX = 0.75
/**
 * The largest default size of a V8 semi-space in any supported Node.js version. V8's young generation consists of
 * semi-spaces, so this is needed to derive the old generation's limit from the heap limit.
 */
const SEMI_SPACE_DEFAULT_MAX = 64 * MIB

/** Returns the heap usage in bytes above which this process refuses new connections. */
export function heapBytesMax(): number {
  return HEAP_SHARE_MAX * oldGenerationBytesMax(getHeapStatistics().heap_size_limit, nodeFlags())
}

/**
 * Returns the size limit of V8's old generation. V8 reports only the limit of the whole heap, which includes three
 * semi-spaces for the young generation.
 * @param flags Node's command-line flags; a later one overrides an earlier one
 */
export function oldGenerationBytesMax(heapLimit: number, flags: string): number {
  const semiSpaceBytes = flagBytes(flags, 'max-semi-space-size') || Math.min(SEMI_SPACE_DEFAULT_MAX, heapLimit / 16)
  return Math.min(heapLimit, flagBytes(flags, 'max-old-space-size') || heapLimit - 3 * semiSpaceBytes)
}

function nodeFlags(): string {
  return `${process.env.NODE_OPTIONS ?? ''} ${process.execArgv.join(' ')}`
}

/** Returns the size that a flag sets, or 0 if it is absent. */
function flagBytes(flags: string, name: string): number {
  const matches = [...flags.replaceAll('_', '-').matchAll(new RegExp(`--${name}[= ](\\d+)`, 'g'))]
  return Number(matches.at(-1)?.[1] ?? 0) * MIB
}

/** The memory that this process may use: that of the machine, or less if a control group limits it. */
export function memoryBytes(): number {
  // `process.constrainedMemory()` returns 0 or a huge number if there is no memory limit.
  return Math.min(totalmem(), process.constrainedMemory() || Number.POSITIVE_INFINITY, cgroupBytesMax(readOrEmpty))
}

export function memoryPlan(): MemoryPlan {
  // `oldGenerationBytesMax` errs low without the flag, which would shrink the caches of a node with the default heap.
  const heapBytes = flagBytes(nodeFlags(), 'max-old-space-size') || getHeapStatistics().heap_size_limit
  return planMemory({ memoryBytes: memoryBytes(), cores: cores(), heapBytes })
}

/** The lowest memory limit of this process's control group and its ancestors. */
export function cgroupBytesMax(read: ReadText): number {
  return lowestLimit('memory', read, (readFile, isV1) =>
    Number(readFile(isV1 ? 'memory.limit_in_bytes' : 'memory.max')),
  )
}
