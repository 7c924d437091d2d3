import type { ColumnOptions, OpenOptions } from 'rocksdb/binding.js'
import { assert } from '../../../base/assert.ts'
import {
  isBulk,
  isLazyKeySpace,
  type KeySpaceDeclaration,
  LAZY_KEY_SPACE_NAMES,
  LAZY_KEY_SPACES,
  type LazyKeySpaceName,
} from '../../key-spaces.ts'
import type { Family } from '../engine.ts'
import { INTERNAL_FAMILY } from './layout.ts'

export interface TuningOptions {
  /**
   * Maximum total size of all memtables, from 4 MiB to 1 GiB. The default is 52 MiB, and anything beyond that goes to
   * the `inbox` family. The key spaces' memtables come on top. See {@link logBytesMax} for the write-ahead log.
   */
  memtableBytes?: number
  /**
   * The size in bytes of RocksDB's block cache for all column families, including indexes and filters. Default 64 MiB.
   */
  cacheBytes?: number
  /** The size of the engine's own cache of recently read values, in front of RocksDB. Default 32 MiB. */
  readCacheBytes?: number
  /**
   * The number of RocksDB background threads. One flushes and the others compact, so that long compactions do not delay
   * short ones. Default 7.
   */
  threads?: number
  /** The size of the disk. The engine measures it when it opens. */
  diskBytes?: number
  /** The memory that the whole process may use. The default is no limit. */
  processBytesMax?: number
  /** Whether `inbox` has the shape of a bulk family. The engine decides with {@link needsBulkQueues} when it opens. */
  hasBulkQueues?: boolean
}

export type ColumnName = Family | typeof INTERNAL_FAMILY

const MEBIBYTE = 1024 * 1024
const MEMTABLE_BYTES = 52 * MEBIBYTE
const BLOCK_BYTES = 8 * 1024
const THREADS = 7
/**
 * The maximum number of RocksDB memtables per column family, including full ones that await a flush. The Node.js
 * binding does not allow changing it.
 */
const MEMTABLES = 6
/** The number of full memtables that are flushed together. */
const MEMTABLES_FLUSHED = 2
/** RocksDB makes no memtable smaller than this. */
const MEMTABLE_BYTES_MIN = 64 * 1024
/** A memtable exceeds its size by up to 8 % and one write before RocksDB replaces it. */
const BALLAST_MARGIN = 1.2
/** The RocksDB binding sizes each memtable at a quarter of its column family's memory budget. */
const MEMTABLES_PER_BUDGET = 4
/** The size of a memtable, and of an SST file, in a family that has RocksDB's own defaults. It has two memtables. */
const BULK_MEMTABLE_BYTES = 64 * MEBIBYTE
/** RocksDB limits one leveled compaction to 25 files. That also covers a full level 0 with the level below it. */
const BULK_COMPACTION_BYTES_MAX = 25 * BULK_MEMTABLE_BYTES
/** A compaction of any other level takes one file, and the files below it, in a level that is ten times as large. */
const BULK_COMPACTION_BYTES_USUAL = 11 * BULK_MEMTABLE_BYTES
/** On a smaller disk, the headroom for these and the longer write-ahead log would take as much as a copy of all queues. */
const BULK_QUEUES_FROM_DISK_BYTES = 8 * 1024 * MEBIBYTE
/** Every node with persistent sessions fills the memtables of `inbox`, so large ones need a process with this much memory. */
const BULK_QUEUES_FROM_BYTES = 2 * 1024 * MEBIBYTE
/** A `memtableBytes` below this is meant for a disk too small for such memtables, so bulk families get their share. */
const BULK_FROM_BYTES = 32 * MEBIBYTE
/** A smaller disk's reserve cannot hold the flush of such a memtable, with its ballast and its preallocated log. */
const BULK_FROM_DISK_BYTES = 1024 * MEBIBYTE
/**
 * A bulk family is compressed only in a process that may use this much memory. The binding always adds a dictionary, for
 * which each background thread buffers a whole file, and glibc keeps that memory: up to 850 MiB on a busy machine.
 */
const BULK_COMPRESSED_FROM_BYTES = 3 * 1024 * MEBIBYTE
/**
 * A family in `COMPRESSED_WHEN_LARGE` is compressed if its files have this size when the database opens. Compression
 * takes up to 170 MiB of memory during a compaction, because RocksDB buffers each file to train its dictionary.
 */
const COMPRESSED_FROM_BYTES = 256 * MEBIBYTE
/** The write-ahead log is trimmed when it has this many times the size of the ballast that trims it. */
const LOG_PER_BALLAST = 6
/** The binding reads a cache's size as 32 bits. A larger number wraps around, and 0 turns the cache off. */
const CACHE_BYTES_MAX = 2 ** 32 - 1

/**
 * The fraction of memtable memory and of the block cache that each RocksDB column family gets. Heavy writes need
 * memtables, and random reads need cache.
 * - `inbox` holds the queues of persistent sessions. It is written at random keys, so larger memtables reduce its
 *   compaction.
 * - `raft` gets enough memtable memory that most log entries are truncated before they are flushed.
 * - The engine's internal family gets one small key per write, and is flushed once in a few thousand writes.
 */
const SHARES: Record<Exclude<ColumnName, LazyKeySpaceName>, { memtable: number; cache: number }> = {
  raft: { memtable: 0.22, cache: 0.12 },
  inbox: { memtable: 0.52, cache: 0.4 },
  retain: { memtable: 0.1, cache: 0.25 },
  dist: { memtable: 0.07, cache: 0.15 },
  meta: { memtable: 0.05, cache: 0.06 },
  cluster: { memtable: 0.01, cache: 0.01 },
  [INTERNAL_FAMILY]: { memtable: 0.03, cache: 0.01 },
}

/**
 * The column families that use RocksDB's universal compaction instead of leveled compaction.
 *
 * `inbox`, unless it has the shape of a bulk family: writes are spread over all keys, so every flush overlaps all existing
 * files, and leveled compaction with small memtables stalls while it merges gigabytes. Universal compaction does not, but
 * may temporarily need twice the family's space. The Node.js binding fixes the number of sorted runs at four, so write
 * amplification grows with the number of flushes that the family holds.
 *
 * `raft`: each range keeps about 16 MiB of log. Leveled compaction compressed entries just before they were deleted,
 * which cost a seventh of the CPU of three stores (benchmark: `ranges throughput`).
 *
 * `retain` and `dist` can grow to gigabytes with small memtables. Leveled compaction would keep thousands of files open
 * for them, whereas universal compaction writes files of 64 MiB. The internal family stays leveled, because each erasure
 * compacts one of its keys and would otherwise rewrite all shared values.
 */
const UNIVERSAL: ReadonlySet<string> = new Set<Family>(['inbox', 'raft', 'retain', 'dist'])
/**
 * The universal families whose data stays for long. Earlier releases compressed them, so an uncompressed compaction of a
 * large one could need several times the space that admission control keeps free for it.
 */
const COMPRESSED_WHEN_LARGE: ReadonlySet<string> = new Set<Family>(['retain', 'dist', 'delayed'])

const PERMANENT_COLUMNS = Object.keys(SHARES) as readonly ColumnName[]
export const COLUMN_NAMES = [...PERMANENT_COLUMNS, ...LAZY_KEY_SPACE_NAMES]

/** Whether erasing a span may rewrite all data of its family. The Raft logs do not count, because they are small. */
export function isRewrittenToErase(family: Family): boolean {
  return family !== 'raft' && isUniversal({}, family)
}

export function isUniversal(options: TuningOptions, name: string): boolean {
  if (hasBulkShape(options, name)) return false
  return isLazyKeySpace(name) ? shareOf(name).compaction === 'universal' : UNIVERSAL.has(name)
}

/**
 * Whether `inbox` should get RocksDB's defaults, as a bulk family does: leveled compaction with large memtables and files.
 * A backlog is then written once for each level, and no compaction copies all of it (benchmark: `queues`). A
 * `memtableBytes` that gives universal compaction even larger flushes keeps that, because it writes less.
 *
 * Queues that have outgrown the free space keep this shape in any case, because a universal compaction would not fit.
 * Small queues on a disk that something else has filled do not: they would need as much space, and more memory.
 */
export function needsBulkQueues(options: TuningOptions, space: { inboxBytes: number; freeBytes: number }): boolean {
  const { diskBytes = 0, processBytesMax = Number.POSITIVE_INFINITY } = options
  if (diskBytes < BULK_QUEUES_FROM_DISK_BYTES) return false
  if (space.inboxBytes > Math.max(space.freeBytes, BULK_COMPACTION_BYTES_MAX)) return true
  const hasMemory = hasBulkMemtables(options) && processBytesMax >= BULK_QUEUES_FROM_BYTES
  return hasMemory && flushedBytes(options, 'inbox') < BULK_MEMTABLE_BYTES
}

/**
 * Returns the most free space that must be kept for a family's compactions, however large it grows. The small leveled
 * families and the streams compact within the reserve. When bulk queues fall behind, every thread but the one that
 * flushes compacts them, and no compaction deletes a file before it ends.
 */
export function headroomBytesMax(options: TuningOptions, name: string): number {
  if (isUniversal(options, name)) return Number.POSITIVE_INFINITY
  const compactions = (options.threads ?? THREADS) - 1
  return name === 'inbox' ? BULK_COMPACTION_BYTES_MAX + (compactions - 1) * BULK_COMPACTION_BYTES_USUAL : 0
}

/**
 * Returns the options for opening RocksDB. The binding offers few choices: see {@link shapeOf}.
 *
 * The write-ahead log is not compressed. Compression halves it for JSON payloads at 10 % more CPU, but saves nothing
 * for random payloads at two thirds more CPU, and write latency is dominated by the fdatasync anyway.
 *
 * @param stored the size of each family's files
 */
export function openOptions(options: TuningOptions, stored: Record<string, { bytes: number }> = {}): OpenOptions {
  const { memtableBytes = MEMTABLE_BYTES, cacheBytes = 64 * MEBIBYTE, threads = THREADS } = options
  assert(memtableBytes >= 4 * MEBIBYTE && memtableBytes <= 1024 * MEBIBYTE, 'memtableBytes must be from 4 MiB to 1 GiB')
  const columns: Record<string, ColumnOptions> = {}
  for (const name of COLUMN_NAMES) {
    columns[name] = {
      ...shapeOf(options, name, stored[name]?.bytes ?? 0),
      cacheSize: Math.min(CACHE_BYTES_MAX, Math.max(MEBIBYTE / 4, Math.floor(cacheBytes * shareOf(name).cache))),
      cacheIndexAndFilterBlocks: true,
      blockSize: BLOCK_BYTES,
    }
  }
  return { ...columns[INTERNAL_FAMILY]!, createIfMissing: true, walCompression: false, parallelism: threads, columns }
}

/**
 * Returns how many bytes RocksDB flushes at a time for a column family, which is roughly how much of its data is not
 * yet in SST files.
 */
export function flushedBytes(options: TuningOptions, family: ColumnName): number {
  if (hasBulkShape(options, family)) return BULK_MEMTABLE_BYTES
  return Math.floor((partOf(options, family) * MEMTABLES_FLUSHED) / MEMTABLES)
}

/**
 * Returns how much of the write-ahead log a family may hold before the engine flushes it. That is 125 MiB by default. With
 * bulk queues it is 461 MiB for `inbox`, which a growing backlog flushes much earlier, and 60 MiB for the others. The
 * binding cannot set RocksDB's own limit, which is 737 MiB or more. Without bulk memtables that limit is low enough.
 */
export function logBytesMax(options: TuningOptions, family: ColumnName): number {
  if (!hasBulkMemtables(options)) return Number.POSITIVE_INFINITY
  const isLarge = hasBulkShape(options, family)
  const flushedTogether = PERMANENT_COLUMNS.filter((name) => hasBulkShape(options, name) === isLarge)
  return LOG_PER_BALLAST * totalBallastBytes(options, flushedTogether)
}

/** Returns how many bytes of writes are certain to make RocksDB flush all that a family has in memory. */
export function ballastBytes(options: TuningOptions, family: ColumnName): number {
  return Math.ceil(Math.max(flushedBytes(options, family), MEMTABLES_FLUSHED * MEMTABLE_BYTES_MIN) * BALLAST_MARGIN)
}

/**
 * Returns the least space that is worth reclaiming: twice the ballast that flushes all families. That is 42 MiB by
 * default, and 174 MiB with bulk queues.
 */
export function reclaimBytesMin(options: TuningOptions): number {
  return 2 * totalBallastBytes(options, PERMANENT_COLUMNS)
}

/** Returns the least garbage for which a family is compacted. A nearly full disk makes less worthwhile. */
export function garbageBytesMin(options: TuningOptions, urgent: boolean, family?: ColumnName): number {
  // Only a compaction of the queues repeats their ballast.
  return reclaimBytesMin(family === 'inbox' ? options : { ...options, hasBulkQueues: false }) / (urgent ? 2 : 1)
}

function totalBallastBytes(options: TuningOptions, families: readonly ColumnName[]): number {
  return families.reduce((sum, family) => sum + ballastBytes(options, family), 0)
}

function hasBulkShape(options: TuningOptions, name: string): boolean {
  return name === 'inbox' ? options.hasBulkQueues === true : isBulk(name) && hasBulkMemtables(options)
}

function shareOf(family: ColumnName): { memtable: number; cache: number } & Partial<KeySpaceDeclaration['rocksdb']> {
  return isLazyKeySpace(family) ? LAZY_KEY_SPACES[family].rocksdb : SHARES[family]
}

function hasBulkMemtables({
  memtableBytes = MEMTABLE_BYTES,
  diskBytes = BULK_FROM_DISK_BYTES,
}: TuningOptions): boolean {
  return memtableBytes >= BULK_FROM_BYTES && diskBytes >= BULK_FROM_DISK_BYTES
}

/**
 * Returns the options that shape a family's LSM tree. With `compaction: 'level'`, the binding makes files a twelfth of
 * the family's memtable memory, and RocksDB keeps every file open. Without `compaction`, it leaves RocksDB's defaults:
 * leveled compaction with large memtables and files, and the same compression in all levels.
 */
function shapeOf(
  options: TuningOptions,
  family: ColumnName,
  storedBytes: number,
): Pick<ColumnOptions, 'compaction' | 'memtableMemoryBudget' | 'compression'> {
  if (hasBulkShape(options, family)) {
    const { processBytesMax = Number.POSITIVE_INFINITY } = options
    return { compression: isBulk(family) && processBytesMax >= BULK_COMPRESSED_FROM_BYTES }
  }
  return {
    compaction: isUniversal(options, family) ? 'universal' : 'level',
    memtableMemoryBudget: Math.floor((partOf(options, family) * MEMTABLES_PER_BUDGET) / MEMTABLES),
    compression: COMPRESSED_WHEN_LARGE.has(family) && storedBytes >= COMPRESSED_FROM_BYTES,
  }
}

/** Returns a family's memtable memory. */
function partOf({ memtableBytes = MEMTABLE_BYTES }: TuningOptions, family: ColumnName): number {
  const shared = Math.min(memtableBytes, MEMTABLE_BYTES)
  return shared * shareOf(family).memtable + (family === 'inbox' ? memtableBytes - shared : 0)
}
