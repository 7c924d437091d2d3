import { randomBytes } from 'node:crypto'
import { open, rename, rm, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { syncDirectory } from '../../../base/io/sync-directory.ts'

/**
 * Writes a backup to a file that only its owner can read. The bytes go to a temporary file, which replaces `path` once
 * it is complete and on disk. A failure therefore leaves an earlier backup of the same name intact.
 */
export async function writeBackupFile(path: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
  const temporary = `${path}.${randomBytes(4).toString('hex')}.partial`
  const file = await open(temporary, 'wx', 0o600)
  try {
    try {
      await writeFile(file, chunks)
      await file.sync()
    } finally {
      await file.close()
    }
    await rename(temporary, path)
  } catch (error) {
    await rm(temporary, { force: true })
    throw error
  }
  syncDirectory(dirname(path))
}
