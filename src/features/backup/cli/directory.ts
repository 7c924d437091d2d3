/** A directory of timestamped backups, as `flockmq backup --keep` writes and prunes it. */
import { mkdir, readdir, rm, stat } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { describeFileError } from '../../../base/io/text-file.ts'
import { formatUnixMs } from '../../../base/time/clock.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import type { BackupHeader } from '../format/index.ts'
import { damageOf, describeReadError, headerOf } from './stored.ts'

/** Matches `flockmq-TIME-SERIES.backup`, and the temporary file that becomes it. */
const NAME = /^flockmq-\d{8}T\d{6}Z-(?<series>.+)\.backup(?<partial>\.[0-9a-f]{8}\.partial)?$/
/** A temporary file that has not been written for this long belongs to a command that was killed. */
const ABANDONED_MS = 60 * 60_000

export interface StoredBackup {
  file: string
  bytes: number
  /** Null if it cannot be read. `problem` then has the reason. */
  header: BackupHeader | null
  problem: string | null
}

export interface Retention {
  deleted: string[]
  /** The backups that were kept, but do not count because they are not intact. */
  damaged: { file: string; problem: string }[]
  /** The backups of other clusters, newest first. They are never deleted. */
  otherClusters: string[]
}

/** Backups replace each other only within a series: those of one cluster that have the same contents. */
export function fileNameOf(header: Omit<BackupHeader, 'id' | 'source'>, withHistory: boolean): string {
  const time = formatUnixMs(header.createdAtMs).replaceAll(/[-:]|\.\d+/g, '')
  const cluster = encodeURIComponent(header.cluster!.slice(0, 8))
  const tenant = header.tenant === null ? '' : `-tenant-${encodeURIComponent(header.tenant)}`
  return `flockmq-${time}-${cluster}${withHistory ? '' : '-nohistory'}${tenant}.backup`
}

/** Creates the directory if its parent exists, and frees the space of abandoned temporary files. */
export async function prepareDirectory(directory: string): Promise<void> {
  await mkdir(directory, { mode: 0o700 }).catch((error) => {
    if (error.code !== 'EEXIST') throw error
  })
  if (!(await stat(directory)).isDirectory()) {
    throw new CommandError(EXIT.usage, `--keep needs a directory, but "${directory}" is a file`)
  }
  for (const name of await readdir(directory)) {
    if (NAME.exec(name)?.groups?.partial === undefined) continue
    const file = join(directory, name)
    const found = await stat(file).catch(() => null)
    if (found?.isFile() && Date.now() - found.mtimeMs > ABANDONED_MS) await rm(file, { force: true })
  }
}

/** Returns the regular files named `*.backup`, newest first. It reads only their headers. */
export async function listBackups(directory: string): Promise<StoredBackup[]> {
  const backups: StoredBackup[] = []
  for (const entry of await readdir(directory, { withFileTypes: true })) {
    if (!entry.isFile() || !entry.name.endsWith('.backup')) continue
    const file = join(directory, entry.name)
    const bytes = (await stat(file).catch(() => null))?.size ?? 0
    try {
      backups.push({ file, bytes, header: await headerOf(file), problem: null })
    } catch (error) {
      backups.push({ file, bytes, header: null, problem: describeReadError(error) })
    }
  }
  return backups.sort((a, b) => (b.header?.createdAtMs ?? 0) - (a.header?.createdAtMs ?? 0))
}

/**
 * Deletes the backups of a series that are older than its newest `keep` intact ones. A file belongs to the series only
 * if its name and its header agree on that, so a renamed backup is kept.
 * @param latest the backup that has just been written and verified. It is kept even if the clock went backwards.
 */
export async function prune(
  directory: string,
  latest: { file: string; header: BackupHeader },
  keep: number,
  signal: AbortSignal,
): Promise<Retention> {
  const { cluster, tenant } = latest.header
  const retention: Retention = { deleted: [], damaged: [], otherClusters: [] }
  let intact = 1
  for (const { file, header, problem } of await listBackups(directory)) {
    if (header?.cluster !== undefined && header.cluster !== cluster) retention.otherClusters.push(file)
    if (file === latest.file || seriesOf(file) !== seriesOf(latest.file)) continue
    if (header === null) retention.damaged.push({ file, problem: problem! })
    if (header === null || header.cluster !== cluster || header.tenant !== tenant) continue
    if (intact < keep) {
      const damage = await damageOf(file, signal)
      if (damage === null) intact++
      else retention.damaged.push({ file, problem: damage })
      continue
    }
    await rm(file, { force: true }).catch((error) => {
      throw new CommandError(EXIT.failed, `Cannot delete the old backup "${file}": ${describeFileError(error)}`)
    })
    retention.deleted.push(file)
  }
  return retention
}

function seriesOf(file: string): string | undefined {
  return NAME.exec(basename(file))?.groups?.series
}
