import { type RecordCounts, readBackup } from '../../admin/backup/format/index.ts'
import { RestoreBatcher } from '../../admin/backup/restore/batches.ts'
import { OUTCOMES, type RestoreReport } from '../../admin/backup/restore/report.ts'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import { describeFileError } from '../../base/io/text-file.ts'
import { CommandError, EXIT } from '../exit.ts'
import { type ShowFlags, show } from '../output.ts'
import { Progress } from '../progress.ts'
import { printFailure } from '../report-error.ts'
import { formatTable } from '../table.ts'
import { type Target, targetOf } from '../target.ts'
import { BatchSender } from './batch-sender.ts'
import { openVerified, type VerifiedBackup } from './input.ts'
import { formatProgress, RECORD_LABELS } from './summary.ts'

export interface RestoreFlags extends ShowFlags {
  onConflict: 'fail' | 'skip' | 'replace'
  dryRun?: boolean
  startConnectors?: boolean
  timeout: number
  quiet?: boolean
}

interface Run {
  backup: VerifiedBackup
  target: Target
  flags: RestoreFlags
  progress: Progress
}

/**
 * The ways in which a restore can go through the backup's records. `write` restores them, and `dry-run` only reports
 * what would happen. `validate` is a dry run of just the records that the node might reject: settings, users and
 * connectors.
 */
type Pass = 'validate' | 'dry-run' | 'write'

const VALIDATED_TYPES: readonly (keyof RecordCounts)[] = ['setting', 'row', 'connector']
const CONFLICT_ADVICE =
  "Use --on-conflict skip to keep the cluster's versions, or --on-conflict replace to overwrite them"

/**
 * Runs `flockmq restore`: verifies the backup file, checks that the cluster can accept it, and then restores it. A
 * `file` of `-` means standard input.
 */
export async function restore(file: string, flags: RestoreFlags): Promise<number> {
  if (file === '-' && process.stdin.isTTY) {
    throw new CommandError(EXIT.usage, 'A backup is binary: redirect standard input, or name a file')
  }
  const target = targetOf(flags)
  const progress = new Progress(flags.quiet)
  const name = file === '-' ? 'standard input' : `"${file}"`
  const backup = await openVerified(file, (done) => progress.update(() => `Verified ${formatProgress(done)}`))
    .catch((error) => {
      if (error instanceof BrokerError) throw new CommandError(EXIT.failed, `${name}: ${error.message}`)
      throw new CommandError(EXIT.failed, `Cannot read ${name}: ${describeFileError(error)}`)
    })
    .finally(() => progress.end())
  try {
    return await checkAndWrite({ backup, target, flags, progress })
  } finally {
    await backup.close()
  }
}

async function checkAndWrite(run: Run): Promise<number> {
  const { flags, backup } = run
  const mustNotConflict = flags.onConflict === 'fail'
  let report = await send(run, flags.dryRun || mustNotConflict ? 'dry-run' : 'validate')
  if (!flags.dryRun) {
    if (mustNotConflict && report.conflicts > 0) {
      const lines = [`Nothing was restored. ${CONFLICT_ADVICE}.`, ...conflictLines(report)]
      throw new CommandError(EXIT.failed, lines.join('\n'))
    }
    report = await send(run, 'write').catch((error) => {
      throw new CommandError(EXIT.failed, `${errorMessage(error)}\nThe restore is incomplete. Run it again to continue`)
    })
  }
  const result = { header: backup.summary.header, dryRun: flags.dryRun === true, ...report }
  if (flags.json || !flags.quiet) show(flags, result, () => formatReport(report, flags))
  if (!mustNotConflict || report.conflicts === 0) return EXIT.ok
  const what = flags.dryRun
    ? 'The restore would fail with conflicts'
    : 'Some records began to conflict during the restore and were skipped'
  throw new CommandError(EXIT.failed, `${what}. ${CONFLICT_ADVICE}`)
}

async function send({ backup, target, flags, progress }: Run, pass: Pass): Promise<RestoreReport> {
  const { header, counts } = backup.summary
  const types = pass === 'validate' ? VALIDATED_TYPES : (Object.keys(counts) as (keyof RecordCounts)[])
  const total = types.reduce((sum, type) => sum + counts[type], 0)
  let done = 0
  const sender = new BatchSender({
    target,
    backup: header.id,
    replace: flags.onConflict === 'replace',
    dryRun: pass !== 'write',
    startConnectors: flags.startConnectors === true,
    retryMsMax: flags.timeout * 1000,
    wasReached: pass === 'write',
    onRetry: (message) => {
      progress.end()
      printFailure(message)
    },
    onSent: (records) => {
      done += records
      const verb = pass === 'write' ? 'Restored' : 'Checked'
      progress.update(() => `${verb} ${done} of ${total} records (${Math.floor((100 * done) / total)}%)`)
    },
  })
  try {
    // Send an empty batch first. This checks that the node is reachable and permits the restore, even if the backup has
    // no records.
    await sender.send({ stage: 'setting', block: new Uint8Array(0), records: 0, continued: false, unfinished: false })
    const batcher = new RestoreBatcher()
    let left = total
    for await (const part of readBackup(backup.read())) {
      if (left === 0) break
      if (part.type !== 'records') continue
      const records = part.records.filter(({ type }) => types.includes(type))
      left -= records.length
      for (const batch of batcher.add(records)) await sender.send(batch)
    }
    for (const batch of batcher.finish()) await sender.send(batch)
    await sender.flush()
    return sender.report
  } finally {
    sender.stop()
    progress.end()
  }
}

function formatReport(report: RestoreReport, { dryRun, startConnectors }: RestoreFlags): string {
  const { counts, warnings } = report
  const rows = Object.entries(RECORD_LABELS).map(([type, label]) => [
    label,
    ...OUTCOMES.map((outcome) => String(counts[outcome][type as keyof RecordCounts])),
  ])
  const notes = [...conflictLines(report), ...warnings]
  if (!dryRun && !startConnectors && counts.restored.connector + counts.replaced.connector > 0) {
    notes.push('The restored connectors are paused. Start each with `flockmq connectors resume NAME`.')
  }
  const title = dryRun ? 'Dry run: nothing was changed. A restore would have this result.' : 'The restore is complete.'
  const table = formatTable([['RECORDS', ...OUTCOMES.map((outcome) => outcome.toUpperCase())], ...rows])
  return `${title}\n${table}${notes.map((line) => `${line}\n`).join('')}`
}

function conflictLines({ conflicts, conflictExamples }: RestoreReport): string[] {
  if (conflicts === 0) return []
  const more = conflicts - conflictExamples.length
  const examples = [...conflictExamples, ...(more > 0 ? [`and ${more} more`] : [])]
  return [`Conflicts with existing data in the cluster: ${conflicts}`, ...examples.map((each) => `  ${each}`)]
}
