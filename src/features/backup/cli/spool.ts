/** Keeps a copy of a backup that comes from a pipe, because a restore reads it several times. */
import { randomUUID } from 'node:crypto'
import { type FileHandle, open, unlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { BrokerError } from '../../../base/errors.ts'
import { describeFileError } from '../../../base/io/text-file.ts'
import { formatBytes } from '../../../command/table.ts'
import { BLOCK_BYTES } from '../format/index.ts'

export interface Spool {
  append(chunk: Uint8Array): Promise<void>
  /** Reads the copy from its start. Each chunk is valid until the next one is requested. */
  read(): AsyncIterable<Uint8Array>
  close(): Promise<void>
}

/** In a container, the command shares its memory limit with the node. */
const MEMORY_BYTES_MAX = 256 * 1024 * 1024
const ADVICE = 'Set TMPDIR to a writable directory with space for the backup, or name a file'

/**
 * Uses the first writable directory, or else memory. A container with a read-only root has no temporary directory, but
 * the environment names its data directory.
 */
export async function openSpool(
  directories = [tmpdir(), process.env.FLOCKMQ_NODE_DATA ?? process.env.FLOCKMQ_DEFAULT_DATA ?? []].flat(),
  memoryBytesMax = MEMORY_BYTES_MAX,
): Promise<Spool> {
  const problems: string[] = []
  for (const directory of directories) {
    try {
      return await fileSpool(directory)
    } catch (error) {
      problems.push(`"${directory}": ${describeFileError(error)}`)
    }
  }
  return memorySpool(memoryBytesMax, problems.join('; '))
}

/** The file has no name, so its secrets do not outlive the process. */
async function fileSpool(directory: string): Promise<Spool> {
  const path = join(directory, `flockmq-restore-${randomUUID()}`)
  const handle = await open(path, 'wx+', 0o600)
  await unlink(path)
  const append = (chunk: Uint8Array) =>
    handle.writeFile(chunk).catch((error) => {
      const problem = `Cannot write a temporary copy of the backup to "${directory}": ${describeFileError(error)}`
      throw new BrokerError('UNAVAILABLE', `${problem}. ${ADVICE}`)
    })
  return { append, read: () => chunksOf(handle), close: () => handle.close() }
}

function memorySpool(bytesMax: number, problems: string): Spool {
  const chunks: Uint8Array[] = []
  let bytes = 0
  return {
    async append(chunk) {
      bytes += chunk.length
      if (bytes > bytesMax) {
        const problem = `The backup exceeds the ${formatBytes(bytesMax)} that are kept in memory, and no temporary file can be created (${problems})`
        throw new BrokerError('UNAVAILABLE', `${problem}. ${ADVICE}`)
      }
      chunks.push(chunk)
    },
    async *read() {
      yield* chunks
    },
    close: async () => {},
  }
}

/** Reads a file from its start. Each chunk is valid until the next one is requested. */
export async function* chunksOf(handle: FileHandle): AsyncGenerator<Uint8Array> {
  const buffer = Buffer.allocUnsafe(BLOCK_BYTES)
  for (let position = 0; ;) {
    const { bytesRead } = await handle.read(buffer, 0, buffer.length, position)
    if (bytesRead === 0) return
    position += bytesRead
    yield buffer.subarray(0, bytesRead)
  }
}
