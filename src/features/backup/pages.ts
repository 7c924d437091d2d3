/**
 * Assembles a backup file from pages of records. This code is shared by the `flockmq backup` command and by a node that
 * serves a backup as a download.
 *
 * Over HTTP, a page consists of the length of the next page's cursor (big-endian u32), that cursor, and the records as
 * a protobuf `RecordBlock`.
 */
import { randomUUID } from 'node:crypto'
import { BrokerError } from '../../base/errors.ts'
import {
  type BackupHeader,
  type BackupProgress,
  type BackupSummary,
  BackupWriter,
  type RecordFormat,
} from './format/index.ts'

/** The cluster that is being backed up. */
export interface BackupOrigin {
  id: string
  /** When it was founded, as Unix time in ms. */
  foundedMs: number
  /** Its civil time before the page was read (since 0.7.0). */
  timeMs?: number | undefined
}

/** The HTTP response headers that have a page's origin. */
export const ORIGIN_HEADERS = {
  id: 'flockmq-cluster-id',
  foundedMs: 'flockmq-cluster-founded-ms',
  timeMs: 'flockmq-cluster-time-ms',
} as const

export interface BackupPage {
  /** Encoded records. It may be empty. */
  block: Uint8Array
  /** The cursor of the next page, or null on the last page. */
  next: string | null
  /** It travels in {@link ORIGIN_HEADERS}, and not in the encoded page. */
  origin?: BackupOrigin | undefined
}

export function encodePage({ block, next }: BackupPage): Buffer {
  const cursor = Buffer.from(next ?? '')
  const length = Buffer.alloc(4)
  length.writeUInt32BE(cursor.length)
  return Buffer.concat([length, cursor, block])
}

export function decodePage(bytes: Buffer): BackupPage {
  const end = bytes.length < 4 ? Infinity : 4 + bytes.readUInt32BE(0)
  if (end > bytes.length) throw new BrokerError('INVALID_ARGUMENT', 'The server sent invalid or truncated backup data')
  return { block: bytes.subarray(end), next: end === 4 ? null : bytes.toString('utf8', 4, end) }
}

export interface BackupAssembly {
  format: RecordFormat
  header: Omit<BackupHeader, 'id' | 'cluster' | 'clusterTimeMs'>
  /** Reads the page of the backup that starts at `cursor`, or the first page if `cursor` is null. */
  readPage(cursor: string | null): Promise<BackupPage>
  onProgress?(progress: BackupProgress): void
  onEnd(summary: BackupSummary): void
}

/** Yields the bytes of a backup. It yields nothing until the first page has been read, and reads one page ahead. */
export async function* assembleBackup({
  format,
  header,
  readPage,
  onProgress,
  onEnd,
}: BackupAssembly): AsyncGenerator<Buffer> {
  let page: BackupPage | null = await readPage(null)
  const { id: cluster, timeMs: clusterTimeMs } = page.origin ?? {}
  const writer = new BackupWriter(format, { id: randomUUID(), ...header, cluster, clusterTimeMs })
  yield writer.start()
  while (page !== null) {
    const following: Promise<BackupPage> | null = page.next === null ? null : readPage(page.next)
    // The next page is read ahead. Prevent an unhandled rejection if that read fails while this generator is paused or
    // abandoned. The `await` below still throws the error.
    following?.catch(() => {})
    if (page.block.length > 0) yield writer.block(page.block)
    onProgress?.({ bytes: writer.bytes, counts: writer.counts })
    page = await following
  }
  const { trailer, summary } = writer.finish()
  yield trailer
  onEnd(summary)
}
