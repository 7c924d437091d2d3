import { execFileSync } from 'node:child_process'
import { onTestFinished } from 'vitest'
import { newDirectory } from './disk-engine.ts'

/** Mounts a separate file system of this many MiB and returns its path, or null if this user cannot mount one. */
export function smallDisk(mebibytes: number): string | null {
  const path = newDirectory()
  try {
    execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${mebibytes}m`, 'tmpfs', path], { stdio: 'ignore' })
  } catch {
    return null
  }
  onTestFinished(() => void execFileSync('umount', ['-l', path]))
  return path
}
