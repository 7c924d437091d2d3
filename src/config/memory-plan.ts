/**
 * Divides a node's memory limit among its parts. Each part grows geometrically with the limit, from its least size to its
 * full one. What lives on the JavaScript heap is planned for at most twice the heap limit, because V8 by default gives the
 * heap half of the memory. The results are defaults, which explicit settings override.
 */
import type { CapacityShares } from '../base/collections/capacity.ts'
import { SEMI_SPACE_MIB_MAX } from '../base/io/heap-limits.ts'
import { READ_MIB_MAX } from '../kv/flow/read-budget.ts'

const MIB = 1024 * 1024

/** The smallest supported memory limit. A node with less logs a warning, and uses the sizes of this limit. */
export const MEMORY_BYTES_MIN = 256 * MIB
/** Below this limit, memory is tight. */
const TIGHT_BYTES = 480 * MIB
/** From this limit on, every cache and buffer has its full size. */
const AMPLE_BYTES = 960 * MIB
/** The memory per worker: for its heap and clients, and a share of the main process. */
const WORKER_BYTES = 512 * MIB
/** The memory per concurrent password hash: twice what the most expensive one takes. */
const HASH_BYTES = 512 * MIB

export interface MemoryPlan {
  /** The size of each of the three semi-spaces in V8's young generation. */
  semiSpaceBytes: number
  /** The heap size below which V8 does not collect the old generation. With 0, V8 decides. */
  initialHeapBytes: number
  /** Whether the process spends CPU time to return unused memory early, and does without RocksDB's prefetch thread. */
  isTight: boolean
  /** Whether the C library returns large blocks to the kernel as soon as they are freed. */
  isSmall: boolean
  /** The defaults of the configuration keys with these names. */
  cacheBytes: number
  memtableBytes: number
  processBytesMax: number
  heldBytesMax: number
  passwordHashesMax: number
  /** The value of `node.workers: auto`. */
  workers: number
  /** The cache of recently read values, in front of RocksDB. */
  readCacheBytes: number
  /** The cache from topics to matching routes. */
  matchCacheBytes: number
  /** The messages that queues and streams have read ahead of their consumers. */
  readBytesMax: number
  /** The storage writes of a tenant that may be pending before its publishers are paused. */
  pendingBytesMax: number
  /** The writes that a range defers. */
  deferredBytesMax: number
  /** The sizes of all other caches and queues. */
  shares: CapacityShares
}

interface Resources {
  memoryBytes: number
  cores: number
  /** The limit of the JavaScript heap. Default: V8's for this memory. */
  heapBytes?: number
}

/** @param workers the number of processes that serve clients */
export function planMemory({ memoryBytes, cores, heapBytes = memoryBytes / 2 }: Resources, workers = 1): MemoryPlan {
  const planned = Math.max(MEMORY_BYTES_MIN, memoryBytes)
  const heapPlanned = Math.min(memoryBytes, 2 * heapBytes)
  const between = (least: number, full: number): number => Math.round(sizeAt(memoryBytes, least, full))
  const onHeap = (least: number, full: number): number => Math.round(sizeAt(heapPlanned, least, full))
  const isTight = planned < TIGHT_BYTES
  const hashes = Math.min(64, cores - 1, planned / HASH_BYTES)
  return {
    // V8 rounds a semi-space up to a power of two.
    semiSpaceBytes: 2 ** Math.floor(Math.log2(between(2, SEMI_SPACE_MIB_MAX))) * MIB,
    initialHeapBytes: planned < AMPLE_BYTES ? 0 : 256 * MIB,
    isTight,
    isSmall: planned < AMPLE_BYTES,
    cacheBytes: between(6, 64) * MIB,
    // From 32 MiB on, streams get two memtables of 64 MiB in addition.
    memtableBytes: (isTight ? 20 : between(32, 52)) * MIB,
    // A small node needs more than three quarters of its memory for ordinary work.
    processBytesMax: Math.max(224 * MIB, Math.floor(planned * 0.75)),
    heldBytesMax: Math.floor(planned * 0.25),
    passwordHashesMax: Math.max(isTight ? 1 : 2, Math.floor(hashes / workers)),
    workers: Math.max(1, Math.min(cores, Math.floor(planned / WORKER_BYTES))),
    readCacheBytes: onHeap(2, 32) * MIB,
    matchCacheBytes: onHeap(4, 128) * MIB,
    readBytesMax: onHeap(8, READ_MIB_MAX) * MIB,
    pendingBytesMax: onHeap(2, 32) * MIB,
    deferredBytesMax: onHeap(2, 16) * MIB,
    shares: { heap: sizeAt(heapPlanned, 1 / 16, 1), buffers: sizeAt(memoryBytes, 1 / 4, 1) },
  }
}

function sizeAt(memoryBytes: number, least: number, full: number): number {
  const growth = (memoryBytes - MEMORY_BYTES_MIN) / (AMPLE_BYTES - MEMORY_BYTES_MIN)
  return least * (full / least) ** Math.max(0, Math.min(1, growth))
}

/** The plan in which every cache and buffer has its full size. */
export const AMPLE_PLAN: MemoryPlan = planMemory({ memoryBytes: AMPLE_BYTES, cores: 1 })
