import { closeSync, fsyncSync, openSync } from 'node:fs'

/** Windows answers EPERM or EISDIR. Some network and shared-folder file systems answer EINVAL or ENOTSUP. */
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
