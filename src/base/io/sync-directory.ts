import { closeSync, fsyncSync, openSync } from 'node:fs'

/**
 * The error codes that mean that a directory cannot be synced: EPERM or EISDIR on Windows, and EINVAL or ENOTSUP on
 * some network and shared-folder file systems.
 */
const UNSUPPORTED = ['EPERM', 'EISDIR', 'EINVAL', 'ENOTSUP']

/**
 * Makes the creation or renaming of a file in the directory durable. Does nothing on a system that cannot sync a
 * directory. Any other failure, such as EIO, is thrown.
 */
export function syncDirectory(path: string): void {
  let handle: number | undefined
  try {
    handle = openSync(path, 'r')
    fsyncSync(handle)
  } catch (error) {
    if (!UNSUPPORTED.includes((error as NodeJS.ErrnoException).code ?? '')) throw error
  } finally {
    if (handle !== undefined) closeSync(handle)
  }
}
