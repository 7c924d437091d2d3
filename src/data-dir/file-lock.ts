/**
 * File locks that the kernel holds. A lock belongs to an open file, so it is visible in every container that mounts the file
 * and it ends with its process, however that ends. Node has no API for such locks.
 */
import { spawnSync } from 'node:child_process'
import { closeSync, openSync } from 'node:fs'
import { createRequire } from 'node:module'

export type LockMode = 'exclusive' | 'shared'
/** The result of trying to lock a file. `unsupported` means that the platform or the file system has no file locks. */
export type LockResult = 'locked' | 'busy' | 'unsupported'

const require = createRequire(import.meta.url)

/** Locks the file until `fd` is closed. Does not wait. */
export function tryLock(fd: number, mode: LockMode): LockResult {
  const result = lockWithAddon(fd, mode)
  return result === 'unsupported' ? lockWithCommand(fd, mode) : result
}

/**
 * True if another open file holds a lock that conflicts with `mode`. Do not call it for a file on which this process holds a
 * classic POSIX lock, as the storage engines do: closing any descriptor of the file would release that lock.
 */
export function isLocked(path: string, mode: LockMode): boolean {
  let fd: number
  try {
    fd = openSync(path, mode === 'shared' ? 'r' : 'r+')
  } catch {
    return false
  }
  try {
    return tryLock(fd, mode) === 'busy'
  } finally {
    closeSync(fd)
  }
}

/** Locks the file with a native addon, which has binaries for Linux with glibc, macOS and Windows, on x64 and arm64. */
function lockWithAddon(fd: number, mode: LockMode): LockResult {
  try {
    const addon: { tryLock(fd: number, options: { shared: boolean }): boolean } = require('fs-native-extensions')
    return addon.tryLock(fd, { shared: mode === 'shared' }) ? 'locked' : 'busy'
  } catch (error) {
    // Windows reports a lock held by another process as an EBUSY error.
    return (error as NodeJS.ErrnoException).code === 'EBUSY' ? 'busy' : 'unsupported'
  }
}

/**
 * Locks the file with the `flock` command of util-linux or BusyBox. The command locks the open file that it inherits,
 * so the lock outlives the command.
 */
export function lockWithCommand(fd: number, mode: LockMode): LockResult {
  const { status, stderr } = spawnSync('flock', [mode === 'shared' ? '-s' : '-x', '-n', '3'], {
    stdio: ['ignore', 'ignore', 'pipe', fd],
    timeout: 5_000,
  })
  if (status === 0) return 'locked'
  return status === 1 && stderr.length === 0 ? 'busy' : 'unsupported'
}
