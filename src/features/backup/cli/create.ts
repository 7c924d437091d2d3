import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import type { Result } from '../../../api-client/client.ts'
import { errorMessage } from '../../../base/errors.ts'
import { makeStdoutPrivate } from '../../../base/io/private-files.ts'
import { describeFileError } from '../../../base/io/text-file.ts'
import { escapeLines } from '../../../base/text/escape.ts'
import { apiRequestTo } from '../../../command/api-client.ts'
import type { FlagsOf } from '../../../command/commander.ts'
import { CommandError, EXIT, exitAfterOutput } from '../../../command/exit.ts'
import { Progress } from '../../../command/progress.ts'
import { printFailure } from '../../../command/report-error.ts'
import { formatJson } from '../../../command/table.ts'
import { checkedUrl, type Target, targetOf } from '../../../command/target.ts'
import { isTenantName } from '../../../domain/ids.ts'
import { version } from '../../../process/version.ts'
import { type BackupSummary, type RecordFormat, writeBackupFile } from '../format/index.ts'
import { assembleBackup } from '../pages.ts'
import type { declareBackup } from './declaration.ts'
import { fileNameOf, prepareDirectory, prune, type Retention } from './directory.ts'
import { discoverApis, PageClient } from './page-client.ts'
import { recordAttempt, tryRecordSuccess } from './record.ts'
import { damageOf, requireReplaceable } from './stored.ts'
import { formatProgress, formatSummary, SECRETS_NOTICE } from './summary.ts'

type BackupFlags = FlagsOf<typeof declareBackup, 'create'>

interface Run {
  format: RecordFormat
  flags: BackupFlags
  client: PageClient
  progress: Progress
  signal: AbortSignal
}

interface Written {
  file: string
  summary: BackupSummary
  /** False for a pipe or a device, which cannot be read back. */
  isVerified: boolean
}

const STATUS_MS_MAX = 5_000
const STOP_SIGNALS = ['SIGINT', 'SIGTERM'] as const

/** Backs up a running cluster. @param path a file, `-` for standard output, or a directory with `keep` */
export async function createBackup(path: string, flags: BackupFlags): Promise<number> {
  const { tenant = null, keep } = flags
  if (path === '-' && keep !== undefined)
    throw new CommandError(EXIT.usage, '--keep needs a directory, not standard output')
  if (tenant !== null && !isTenantName(tenant)) throw new CommandError(EXIT.usage, `"${tenant}" is not a tenant name`)
  if (path === '-' && process.stdout.isTTY) {
    throw new CommandError(EXIT.usage, 'A backup is binary: redirect standard output, or name a file')
  }
  const progress = new Progress(flags.quiet)
  const stopped = new AbortController()
  const targets = await targetsOf(flags)
  const client = new PageClient({
    targets,
    tenant,
    withHistory: flags.history !== false,
    retryMsMax: flags.timeout * 1000,
    signal: stopped.signal,
    onRetry: (message) => {
      progress.end()
      printFailure(message)
    },
  })
  const format = (await import('../all-stages.ts')).backupFormat()
  const run = { format, flags, client, progress, signal: stopped.signal }
  // On a stop signal, abort the backup instead of exiting immediately, so that its temporary file is removed.
  const stop = () => stopped.abort()
  if (path !== '-') for (const signal of STOP_SIGNALS) process.once(signal, stop)
  try {
    const written = await write(path, run)
      .catch((error) => {
        if (stopped.signal.aborted) throw new CommandError(EXIT.failed, 'Interrupted: no backup was written')
        const { syscall, code } = error as NodeJS.ErrnoException
        if (syscall === undefined) throw error
        const reason = code === 'ENOENT' ? 'its directory does not exist' : describeFileError(error)
        throw new CommandError(EXIT.failed, `Cannot write "${path}": ${reason}`)
      })
      .finally(() => progress.end())
    const { file, summary, isVerified } = written
    const { header } = summary
    if (isVerified && tenant === null) await tryRecordSuccess(client.target, header)
    const retention =
      keep === undefined
        ? null
        : await prune(path, { file, header }, keep, stopped.signal).catch((error) => {
            const reason = stopped.signal.aborted ? 'Interrupted' : errorMessage(error)
            throw new CommandError(EXIT.failed, `"${file}" is complete, but old backups remain: ${reason}`)
          })
    await report(written, retention, run)
    return EXIT.ok
  } finally {
    for (const signal of STOP_SIGNALS) process.off(signal, stop)
    stop()
  }
}

async function write(path: string, { format, flags, client, progress, signal }: Run): Promise<Written> {
  const { tenant = null, keep } = flags
  if (keep !== undefined) {
    if (tenant === null) await recordAttempt(client.target)
    await prepareDirectory(path)
  }
  const header = { createdAtMs: Date.now(), source: `flockmq ${version()}`, tenant }
  const first = await client.read(null)
  const { origin } = first
  const file =
    keep === undefined ? path : join(path, fileNameOf({ ...header, cluster: origin.id }, flags.history !== false))
  let summary!: BackupSummary
  const chunks = assembleBackup({
    format,
    header,
    readPage: async (cursor) => (cursor === null ? first : await client.read(cursor)),
    onProgress: (done) => progress.update(() => `Backed up ${formatProgress(format, done)}`),
    onEnd: (complete) => {
      summary = complete
    },
  })
  let isVerified = false
  if (file === '-') await writeToStdout(chunks)
  else {
    await requireReplaceable(file, origin)
    await writeBackupFile(file, chunks, async (temporary) => {
      const damage = await damageOf(temporary, signal)
      if (damage !== null)
        throw new CommandError(EXIT.failed, `Cannot read back what was written to "${file}": ${damage}`)
      isVerified = true
    })
  }
  return { file, summary, isVerified }
}

async function report(
  { file, summary }: Written,
  retention: Retention | null,
  { format, flags, client }: Run,
): Promise<void> {
  // If the file name is `-`, the backup goes to standard output, so print messages to standard error.
  const output = file === '-' ? process.stderr : process.stdout
  const findings = (await statusOf(client.target))?.damage?.findings ?? []
  const damaged = findings.flatMap(({ kind, at, detail }) => (kind === 'lost' ? { at, detail } : []))
  const verdict = damaged.length === 0 ? 'The backup is complete.' : 'The backup holds all undamaged records.'
  for (const { at, detail } of damaged)
    printFailure(`Damaged at ${at}, and missing unless it was rebuilt or written again: ${detail}`)
  for (const warning of retention === null ? [] : warningsOf(retention)) printFailure(warning)
  if (flags.json) {
    output.write(
      formatJson({ ...summary, ...(damaged.length > 0 && { damaged }), ...(retention && { file, retention }) }, 2),
    )
    if (!flags.quiet && file !== '-') printFailure(SECRETS_NOTICE)
  } else if (!flags.quiet) {
    const files = retention === null ? [] : [`Wrote ${file}\n`, ...retention.deleted.map((old) => `Deleted ${old}\n`)]
    output.write(escapeLines(`${verdict}\n${formatSummary(format, summary)}${files.join('')}${SECRETS_NOTICE}\n`))
  }
}

function warningsOf({ damaged, otherClusters }: Retention): string[] {
  const warnings = damaged.map(({ file, problem }) => `"${file}" does not count towards --keep: ${problem}`)
  if (otherClusters.length === 0) return warnings
  const advice = 'Restore it if this cluster replaces a lost one, and delete them when you no longer need them'
  return [
    ...warnings,
    `Kept all backups of other clusters (${otherClusters.length}). The newest is "${otherClusters[0]}". ${advice}`,
  ]
}

/** Returns null if the request fails. A tenant's token may not see the status. */
function statusOf(target: Target): Promise<Result<'GET /status'> | null> {
  return apiRequestTo(target, 'GET /status', { to: 'read the status', msMax: STATUS_MS_MAX }).catch(() => null)
}

async function writeToStdout(chunks: AsyncIterable<Uint8Array>): Promise<void> {
  // Other commands exit with code 0 if standard output is a broken pipe. This command must fail, because the backup is
  // then incomplete.
  process.stdout.prependListener('error', (error) => {
    printFailure(`Cannot write the backup to standard output: ${describeFileError(error)}`)
    exitAfterOutput(EXIT.failed)
  })
  makeStdoutPrivate()
  await pipeline(chunks, process.stdout, { end: false })
}

/**
 * Returns the nodes to read the backup from: first the one that the user selected, then the fallbacks in case it fails.
 */
async function targetsOf(flags: BackupFlags): Promise<Target[]> {
  const target = targetOf(flags)
  const others = flags.fallback?.map((url) => checkedUrl(url, '--fallback')) ?? (await discoverApis(target))
  return [target, ...others.map((api) => ({ ...target, api, pid: null }))]
}
