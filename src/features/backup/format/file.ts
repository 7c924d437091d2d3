import { randomBytes } from 'node:crypto'
import { open, realpath, rename, rm, stat, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { syncDirectory } from '../../../base/io/sync-directory.ts'

/**
 * Writes a backup to a file that only its owner can read. The bytes go to a temporary file, which replaces the given one once
 * it is complete and on disk. A failure therefore leaves an earlier backup of the same name intact.
 * @param check is called with the complete temporary file, and throws to discard it. A device or pipe is not checked.
 */
export async function writeBackupFile(
  given: string,
  chunks: AsyncIterable<Uint8Array>,
  check?: (temporary: string) => Promise<void>,
): Promise<void> {
  const existing = await stat(given).catch(() => null)
  // If the backup's path is a device or a named pipe, write to it directly. The usual method, renaming a temporary file
  // to that path, would replace the device or pipe.
  if (existing !== null && !existing.isFile()) return await writeFile(given, chunks)
  const path = existing === null ? given : await realpath(given)
  const temporary = `${path}.${randomBytes(4).toString('hex')}.partial`
  const file = await open(temporary, 'wx', 0o600)
  try {
    try {
      await writeFile(file, chunks)
      await file.sync()
    } finally {
      await file.close()
    }
    await check?.(temporary)
    await rename(temporary, path)
  } catch (error) {
    await rm(temporary, { force: true })
    throw error
  }
  syncDirectory(dirname(path))
}
