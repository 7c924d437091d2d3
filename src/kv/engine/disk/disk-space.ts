import { spawnSync } from 'node:child_process'
import { resolve } from 'node:path'

interface FileSystemStats {
  type: number
  bsize: number
  frsize?: number
  blocks: number
  bavail: number
}

const DF_TIMEOUT_MS = 2_000

/**
 * Caches each file system's block size (`frsize`), so that a thread runs `df` only once to find it. The key is the file
 * system's type and its `bsize` from `statfs`.
 */
const fragmentSizes = new Map<string, number>()

/**
 * Converts the result of `statfs(path)` to bytes. `freeBytes` is what this user may still write.
 *
 * The block counts are in units of `frsize`, not `bsize`, which is the preferred I/O size. The two differ on some FUSE
 * and virtiofs mounts, where `bsize` overstates the free space many times over.
 */
export function diskSpace(path: string, stats: FileSystemStats): { freeBytes: number; totalBytes: number } {
  const unit = stats.frsize || fragmentSize(path, stats)
  return { freeBytes: stats.bavail * unit, totalBytes: stats.blocks * unit }
}

/**
 * Returns the block size in which `statfs` counts, for when Node.js does not report it as `frsize`. On Linux it is
 * derived from the output of `df`. On other systems it always equals `bsize`.
 */
function fragmentSize(path: string, { type, bsize, blocks }: FileSystemStats): number {
  if (process.platform !== 'linux') return bsize
  const key = `${type}:${bsize}`
  const size = fragmentSizes.get(key) ?? fragmentSizeFromDf(path, blocks) ?? bsize
  fragmentSizes.set(key, size)
  return size
}

/**
 * Derives the file system's block size by dividing the total size that `df` prints by the block count. The result is
 * rounded to a power of two, in case the file system grows between the two readings. Returns null if `df` is missing or
 * fails.
 */
function fragmentSizeFromDf(path: string, blocks: number): number | null {
  const { stdout } = spawnSync('df', ['-Pk', resolve(path)], { encoding: 'utf8', timeout: DF_TIMEOUT_MS })
  const totalKib = Number(/\s(\d+)\s+\d+\s+-?\d+\s+\d+%/.exec(stdout ?? '')?.[1])
  return totalKib > 0 && blocks > 0 ? 2 ** Math.round(Math.log2((totalKib * 1024) / blocks)) : null
}
