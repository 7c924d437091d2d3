import { pipeline } from 'node:stream/promises'
import { type BackupSummary, writeBackupFile } from '../../admin/backup/format/index.ts'
import { assembleBackup } from '../../admin/backup/pages.ts'
import { isTenantName } from '../../auth/identity.ts'
import { escapeLines } from '../../base/escape.ts'
import { makeStdoutPrivate } from '../../base/io/private-files.ts'
import { describeFileError } from '../../base/io/text-file.ts'
import { version } from '../../node/version.ts'
import { apiRequestTo } from '../api-client.ts'
import { CommandError, EXIT } from '../exit.ts'
import type { ShowFlags } from '../output.ts'
import { Progress } from '../progress.ts'
import { printFailure } from '../report-error.ts'
import { formatJson } from '../table.ts'
import { checkedUrl, type Target, targetOf } from '../target.ts'
import { discoverApis, PageClient } from './page-client.ts'
import { formatProgress, formatSummary, SECRETS_NOTICE } from './summary.ts'

export interface BackupFlags extends ShowFlags {
  tenant?: string
  history?: boolean
  fallback?: string[]
  timeout: number
  quiet?: boolean
}

const STATUS_MS_MAX = 5_000
const STOP_SIGNALS = ['SIGINT', 'SIGTERM'] as const

/** Backs up a running cluster. @param file `-` for standard output */
export async function createBackup(file: string, flags: BackupFlags): Promise<number> {
  const { tenant = null } = flags
  if (tenant !== null && !isTenantName(tenant)) throw new CommandError(EXIT.usage, `"${tenant}" is not a tenant name`)
  if (file === '-' && process.stdout.isTTY) {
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
  // If the file name is `-`, the backup goes to standard output, so print messages to standard error.
  const output = file === '-' ? process.stderr : process.stdout
  let summary: BackupSummary | undefined
  const format = (await import('../../services/backup.ts')).backupFormat()
  const chunks = assembleBackup({
    format,
    header: { createdAtMs: Date.now(), source: `flockmq ${version()}`, tenant },
    readPage: (cursor) => client.read(cursor),
    onProgress: (done) => progress.update(() => `Backed up ${formatProgress(format, done)}`),
    onEnd: (complete) => {
      summary = complete
    },
  })
  // On a stop signal, abort the backup instead of exiting immediately, so that its temporary file is removed.
  const stop = () => stopped.abort()
  if (file !== '-') for (const signal of STOP_SIGNALS) process.once(signal, stop)
  try {
    await (file === '-' ? writeToStdout(chunks) : writeBackupFile(file, chunks))
  } catch (error) {
    if (stopped.signal.aborted) throw new CommandError(EXIT.failed, 'Interrupted: no backup was written')
    const { syscall, code } = error as NodeJS.ErrnoException
    if (syscall === undefined) throw error
    const reason = code === 'ENOENT' ? 'its directory does not exist' : describeFileError(error)
    throw new CommandError(EXIT.failed, `Cannot write "${file}": ${reason}`)
  } finally {
    for (const signal of STOP_SIGNALS) process.off(signal, stop)
    stop()
    progress.end()
  }
  const damaged = await lostRecords(targets[0]!)
  const verdict = damaged.length === 0 ? 'The backup is complete.' : 'The backup holds all undamaged records.'
  for (const { at, detail } of damaged)
    printFailure(`Damaged at ${at}, and missing unless it was rebuilt or written again: ${detail}`)
  if (flags.json) output.write(formatJson({ ...summary, ...(damaged.length > 0 && { damaged }) }, 2))
  else if (!flags.quiet) output.write(escapeLines(`${verdict}\n${formatSummary(format, summary!)}${SECRETS_NOTICE}\n`))
  if (flags.json && !flags.quiet && file !== '-') printFailure(SECRETS_NOTICE)
  return EXIT.ok
}

/** Returns the latest damage that the node could not repair from a replica. A tenant's token may not see it. */
async function lostRecords(target: Target): Promise<{ at: string; detail: string }[]> {
  const status = await apiRequestTo(target, 'GET /status', { to: 'read the status', msMax: STATUS_MS_MAX }).catch(
    () => null,
  )
  return status?.damage?.findings.flatMap(({ kind, at, detail }) => (kind === 'lost' ? { at, detail } : [])) ?? []
}

async function writeToStdout(chunks: AsyncIterable<Uint8Array>): Promise<void> {
  // Other commands exit with code 0 if standard output is a broken pipe. This command must fail, because the backup is
  // then incomplete.
  process.stdout.prependListener('error', (error) => {
    printFailure(`Cannot write the backup to standard output: ${describeFileError(error)}`)
    process.exit(EXIT.failed)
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
