/** Inspects existing backup files, so that a new backup never costs the backup of another cluster. */
import { createReadStream } from 'node:fs'
import { stat } from 'node:fs/promises'
import { describeFileError } from '../../../base/io/text-file.ts'
import { formatUnixMs } from '../../../base/time/clock.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { BackupFormatError } from '../format/errors.ts'
import { type BackupHeader, BLOCK_BYTES, readHeader, verifyChecksums } from '../format/index.ts'
import type { BackupOrigin } from '../pages.ts'
import { isSalvaged } from './summary.ts'

export function headerOf(file: string): Promise<BackupHeader> {
  return readHeader(createReadStream(file))
}

/** Reads a whole file. Returns why it is not an intact backup, or null if it is one. */
export function damageOf(file: string, signal: AbortSignal): Promise<string | null> {
  return verifyChecksums(createReadStream(file, { highWaterMark: BLOCK_BYTES, signal })).then(
    () => null,
    (error) => {
      signal.throwIfAborted()
      return describeReadError(error)
    },
  )
}

export function describeReadError(error: unknown): string {
  return error instanceof BackupFormatError ? error.message : describeFileError(error)
}

/** Throws if a backup of the cluster `origin` must not replace the file. */
export async function requireReplaceable(file: string, origin: BackupOrigin): Promise<void> {
  if (!(await stat(file).catch(() => null))?.isFile()) return
  const objection = await headerOf(file).then(
    (header) => objectionTo(header, origin),
    (error) => {
      if (error instanceof BackupFormatError && error.problem === 'not-a-backup') return null
      return `may be a backup of another cluster, but cannot be read (${describeReadError(error)})`
    },
  )
  if (objection === null) return
  const advice = 'To restore it, run `flockmq restore`. To back up this cluster, move the file away or name another'
  throw new CommandError(EXIT.failed, `No backup was written: "${file}" ${objection}. ${advice}`)
}

function objectionTo(header: BackupHeader, origin: BackupOrigin): string | null {
  const created = formatUnixMs(header.createdAtMs)
  if (isSalvaged(header)) return `holds data that was salvaged at ${created}`
  if (header.cluster !== undefined) {
    if (header.cluster === origin.id) return null
    return `is a backup of another cluster (${header.cluster}) from ${created}, and this cluster is ${origin.id}`
  }
  // A backup of an earlier release names no cluster.
  if (header.createdAtMs >= origin.foundedMs) return null
  return `is a backup of another cluster from ${created}, before this cluster was founded`
}
