import { createReadStream } from 'node:fs'
import { open, stat } from 'node:fs/promises'
import {
  type BackupProgress,
  type BackupRecord,
  type BackupSummary,
  type RecordFormat,
  verifyBackup,
} from '../format/index.ts'
import { chunksOf, openSpool, type Spool } from './spool.ts'

/** A backup whose contents have been verified. `read` reads it again from the start. */
export interface VerifiedBackup extends Omit<Spool, 'append'> {
  summary: BackupSummary
}

/** Opens and verifies a backup. Standard input (`-`) and pipes are copied meanwhile. */
export async function openVerified(
  format: RecordFormat,
  file: string,
  onProgress: (done: BackupProgress, records: readonly BackupRecord[]) => void,
): Promise<VerifiedBackup> {
  const isRegular = file !== '-' && (await stat(file)).isFile()
  const { source, read, close } = isRegular ? await openFile(file) : await openPipe(file)
  try {
    return { summary: await verifyBackup(format, source, onProgress), read, close }
  } catch (error) {
    await close()
    throw error
  }
}

/** `source` is for the first reading, and `read` for the later ones. */
type Opened = Omit<Spool, 'append'> & { source: AsyncIterable<Uint8Array> }

async function openFile(file: string): Promise<Opened> {
  const handle = await open(file)
  return { source: chunksOf(handle), read: () => chunksOf(handle), close: () => handle.close() }
}

async function openPipe(file: string): Promise<Opened> {
  const { append, read, close } = await openSpool()
  async function* copied(): AsyncGenerator<Uint8Array> {
    for await (const chunk of file === '-' ? process.stdin : createReadStream(file)) {
      await append(chunk)
      yield chunk
    }
  }
  return { source: copied(), read, close }
}
