import { randomUUID } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { type FileHandle, open, stat, unlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import {
  type BackupProgress,
  type BackupRecord,
  type BackupSummary,
  BLOCK_BYTES,
  type RecordFormat,
  verifyBackup,
} from '../../admin/backup/format/index.ts'

/** A backup whose contents have been verified. `read` reads it again from the start. */
export interface VerifiedBackup {
  summary: BackupSummary
  read(): AsyncIterable<Uint8Array>
  close(): Promise<void>
}

/**
 * Opens and verifies a backup. Standard input (`-`) and pipes are copied to a temporary file meanwhile. That file has no
 * name, so its secrets do not outlive the process.
 */
export async function openVerified(
  format: RecordFormat,
  file: string,
  onProgress: (done: BackupProgress, records: readonly BackupRecord[]) => void,
): Promise<VerifiedBackup> {
  const isRegular = file !== '-' && (await stat(file)).isFile()
  const handle = isRegular ? await open(file) : await openTemporary()
  const read = () => chunksOf(handle)
  try {
    const source = isRegular ? read() : copyTo(handle, file === '-' ? process.stdin : createReadStream(file))
    return { summary: await verifyBackup(format, source, onProgress), read, close: () => handle.close() }
  } catch (error) {
    await handle.close()
    throw error
  }
}

async function openTemporary(): Promise<FileHandle> {
  const path = join(tmpdir(), `flockmq-restore-${randomUUID()}`)
  const handle = await open(path, 'wx+', 0o600)
  await unlink(path)
  return handle
}

async function* copyTo(handle: FileHandle, source: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  for await (const chunk of source) {
    await handle.writeFile(chunk)
    yield chunk
  }
}

/** Reads a file from its start. Each chunk is valid until the next one is requested. */
async function* chunksOf(handle: FileHandle): AsyncGenerator<Uint8Array> {
  const buffer = Buffer.allocUnsafe(BLOCK_BYTES)
  for (let position = 0; ; ) {
    const { bytesRead } = await handle.read(buffer, 0, buffer.length, position)
    if (bytesRead === 0) return
    position += bytesRead
    yield buffer.subarray(0, bytesRead)
  }
}
