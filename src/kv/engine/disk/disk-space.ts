import type { StatsFs } from 'node:fs'

/**
 * Converts the result of `statfs` to bytes. `freeBytes` is what this user may still write.
 *
 * The block counts are in units of `frsize`, not `bsize`, which is the preferred I/O size. The two differ on some FUSE
 * and virtiofs mounts, where `bsize` overstates the free space many times over.
 */
export function diskSpace({ frsize, bavail, blocks }: StatsFs): { freeBytes: number; totalBytes: number } {
  return { freeBytes: bavail * frsize, totalBytes: blocks * frsize }
}
