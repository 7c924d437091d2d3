/** The parts of the memory plan that V8 and the C library accept only when a process starts. */
import type { MemoryPlan } from '../config/memory-plan.ts'

const MIB = 1024 * 1024

/**
 * By default, glibc keeps freed memory in up to eight arenas per core of the host, and stops returning large blocks to
 * the kernel once it has seen a few. Other C libraries ignore these variables.
 */
const TIGHT_MALLOC = { MALLOC_ARENA_MAX: 2, MALLOC_MMAP_THRESHOLD_: 32 * 1024 }
const SMALL_MALLOC = { ...TIGHT_MALLOC, MALLOC_MMAP_THRESHOLD_: 256 * 1024 }
/** These let the old generation grow less between collections, and enable base/io/buffer-collector.ts. */
const TIGHT_FLAGS = ['--heap-growing-percent=10', '--expose-gc']

/** Returns the heap flags of Node.js, without those that `nodeOptions`, the value of NODE_OPTIONS, already has. */
export function heapFlags(plan: MemoryPlan, nodeOptions = ''): string[] {
  const flags = { 'max-semi-space-size': plan.semiSpaceBytes / MIB, 'initial-heap-size': plan.initialHeapBytes / MIB }
  return Object.entries(flags)
    .filter(([name, value]) => value > 0 && !nodeOptions.replaceAll('_', '-').includes(`--${name}`))
    .map(([name, value]) => `--${name}=${value}`)
    .concat(plan.isTight ? TIGHT_FLAGS : [])
}

/** V8 marks the heap with four threads. On a small machine, they would leave the event loop only a part of a core. */
export function markingThreadFlags(cores: number): string[] {
  return cores > 4 ? [] : [`--concurrent-marking-max-worker-num=${Math.max(1, Math.floor(cores) - 1)}`]
}

/** Returns the shell commands that deploy/package/launcher.sh evaluates. Variables that are set keep their values. */
export function launchScript(plan: MemoryPlan, nodeOptions: string, cores = Number.POSITIVE_INFINITY): string {
  const variables = Object.entries(plan.isTight ? TIGHT_MALLOC : plan.isSmall ? SMALL_MALLOC : {})
  return [
    ...variables.map(([name, value]) => `export ${name}="\${${name}:-${value}}"`),
    `heap_flags='${[...heapFlags(plan, nodeOptions), ...markingThreadFlags(cores)].join(' ')}'`,
  ].join('\n')
}
