import { BrokerError, errorMessage } from '../../../base/errors.ts'
import { describeFileError } from '../../../base/io/text-file.ts'
import { apiRequestTo } from '../../../command/api-client.ts'
import type { FlagsOf } from '../../../command/commander.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { Progress } from '../../../command/progress.ts'
import { printFailure } from '../../../command/report-error.ts'
import { formatTable } from '../../../command/table.ts'
import { type Target, targetOf } from '../../../command/target.ts'
import { recordKey } from '../../../connectors/manager/records.ts'
import { DEFAULT_TENANT, isTenantName } from '../../../domain/ids.ts'
import { withEarlyOwnership } from '../../inbox/backup/owners.ts'
import { toStoredRow } from '../../users/backup/networks.ts'
import { type RecordCounts, type RecordType, readBackup, rereadRecords } from '../format/index.ts'
import { RestoreBatcher } from '../restore/batches.ts'
import { OUTCOMES, type RestoreReport } from '../restore/report.ts'
import type { BackupContents } from '../scope.ts'
import type { BackupFormat } from '../stage.ts'
import { AbsentFirstUser } from './absent-first-user.ts'
import { BacklogFilter } from './backlog-filter.ts'
import { BatchSender } from './batch-sender.ts'
import type { declareRestore } from './declaration.ts'
import { openVerified, type VerifiedBackup } from './input.ts'
import { BARRIER_ADVICE, cancelRestores, RestorePhases } from './restore-phases.ts'
import { onlyTenant, recordFilter, Selection } from './selection.ts'
import { formatContents, formatProgress, listedTypes } from './summary.ts'
import { TenantPlan } from './tenant-plan.ts'

export type RestoreFlags = FlagsOf<typeof declareRestore>

interface Sending {
  format: BackupFormat
  backup: VerifiedBackup
  target: Target
  flags: RestoreFlags
  progress: Progress
  /** The connectors of `--redirect-backlog`, as `TENANT/NAME`. */
  redirectBacklog: string[]
  replaceFirstUser: boolean
}

interface Run extends Sending {
  selection: Selection
  plan: TenantPlan
  contents: BackupContents
  phases: RestorePhases
}

/**
 * The ways in which a restore can go through the backup's records. `write` restores them, and `dry-run` only reports
 * what would happen. `validate` is a dry run of just the records that the node might reject: settings, users,
 * connectors, and the types that an older node does not know. `probe` sends no records. It checks that the node is
 * reachable and permits the restore. Except in a dry run, it makes a node without a cluster found one.
 */
type Pass = 'probe' | 'validate' | 'dry-run' | 'write'

const CONFLICT_ADVICE =
  "Use --on-conflict skip to keep the cluster's versions, or --on-conflict replace to overwrite them"

/**
 * Runs `flockmq restore`: verifies the backup file, checks that the cluster can accept it, and then restores it. A
 * `file` of `-` means standard input.
 */
export async function restore(file: string | undefined, flags: RestoreFlags): Promise<number> {
  if (flags.cancel) {
    if (file === undefined && !flags.dryRun && flags.tenant === undefined) return await cancelRestores(flags)
    throw new CommandError(EXIT.usage, '--cancel ends all restores, and takes no file, --tenant or --dry-run')
  }
  if (file === undefined) throw new CommandError(EXIT.usage, "missing required argument 'file'")
  if (file === '-' && process.stdin.isTTY) {
    throw new CommandError(EXIT.usage, 'A backup is binary: redirect standard input, or name a file')
  }
  const { tenant } = flags
  if (tenant !== undefined && !isTenantName(tenant))
    throw new CommandError(EXIT.usage, `"${tenant}" is not a tenant name`)
  const redirectBacklog = (flags.redirectBacklog ?? []).map((each) =>
    each.includes('/') ? each : recordKey(tenant ?? DEFAULT_TENANT, each),
  )
  const target = targetOf(flags)
  const progress = new Progress(flags.quiet)
  const name = file === '-' ? 'standard input' : `"${file}"`
  const format = (await import('../all-stages.ts')).backupFormat()
  const plan = new TenantPlan(format, flags)
  const ofTenant = onlyTenant(tenant)
  let selection = new Selection(format, ofTenant)
  const backup = await openVerified(format, file, (done, records) => {
    selection.add(records)
    plan.add(records)
    progress.update(() => `Verified ${formatProgress(format, done)}`)
  })
    .catch((error) => {
      if (error instanceof BrokerError) throw new CommandError(EXIT.failed, `${name}: ${error.message}`)
      throw new CommandError(EXIT.failed, `Cannot read ${name}: ${describeFileError(error)}`)
    })
    .finally(() => progress.end())
  try {
    const { header } = backup.summary
    checkSelection(format, selection, { name, tenant, redirectBacklog })
    const base = { format, backup, target, flags, progress, redirectBacklog, replaceFirstUser: false }
    const probe = await sendProbe(base)
    await plan.check(target, header)
    if (header.tenant !== null && plan.isLeftOut(header.tenant))
      throw new CommandError(EXIT.failed, ['Nothing was restored.', ...plan.lines()].join('\n'))
    if (plan.omitsRecords) {
      selection = new Selection(format, (record, own) => ofTenant(record, own) && plan.selects(record, own))
      for await (const part of readBackup(format, backup.read()))
        if (part.type === 'records') selection.add(part.records)
    }
    const contents = selection.contents.result()
    const covered = header.tenant ?? (selection.isWholeFile ? undefined : tenant)
    const phases = new RestorePhases({
      target,
      backup: header.id,
      refused: flags.keepServing ? [] : refusedTenants(selection.counts, contents),
      covered: covered === undefined ? null : [covered],
      retryMsMax: flags.timeout * 1000,
    })
    const replaceFirstUser = probe.hasOnlyFirstUser && flags.onConflict === 'fail'
    const run = { ...base, selection, plan, contents, phases, replaceFirstUser }
    const configuredRows = probe.configuredRows.filter((row) => !plan.isLeftOut(row.tenant))
    const proceed = () => checkAndWrite(run, new AbsentFirstUser({ ...probe, configuredRows }, header, flags))
    return await (flags.dryRun ? proceed() : phases.around(proceed))
  } finally {
    await backup.close()
  }
}

function checkSelection(
  format: BackupFormat,
  selection: Selection,
  { name, tenant, redirectBacklog }: { name: string; tenant: string | undefined; redirectBacklog: string[] },
): void {
  if (selection.isEmpty && !selection.isWholeFile) {
    const problem = `The restore is restricted to tenant "${tenant}", but the backup has nothing of it`
    throw new CommandError(EXIT.failed, `${name}: ${problem}. \`flockmq backup verify\` lists its tenants`)
  }
  for (const type of format.types) {
    if (selection.counts[type.name] <= (type.countMax ?? Infinity)) continue
    throw new CommandError(EXIT.failed, `${name}: The backup has more than ${type.countMax} ${type.label}`)
  }
  const unknown = redirectBacklog.find((each) => !selection.connectors.has(each))
  if (unknown !== undefined)
    throw new CommandError(EXIT.usage, `--redirect-backlog: the backup has no connector "${unknown}"`)
}

/** Returns the tenants whose clients must wait, or null for all. Settings, users and usage alone are no reason to wait. */
function refusedTenants(counts: RecordCounts, { tenants, hasMoreTenants }: BackupContents): string[] | null {
  const hasData = Object.entries(counts).some(
    ([type, count]) => count > 0 && !['setting', 'row', 'usage'].includes(type),
  )
  if (!hasData) return []
  return hasMoreTenants ? null : tenants
}

async function checkAndWrite(run: Run, absent: AbsentFirstUser): Promise<number> {
  const { flags, backup, contents, phases, plan } = run
  const mustNotConflict = flags.onConflict === 'fail'
  let report = await send(run, flags.dryRun || mustNotConflict ? 'dry-run' : 'validate', absent)
  absent.addTo(report)
  if (!flags.dryRun) {
    if (mustNotConflict && report.conflicts > 0) {
      const lines = [`Nothing was restored. ${CONFLICT_ADVICE}.`, ...conflictLines(report)]
      throw new CommandError(EXIT.failed, lines.join('\n'))
    }
    await plan.claim(run.target, backup.summary.header)
    await absent.delete(run.target)
    report = await send(run, 'write').catch((error) => {
      const lines = [errorMessage(error), 'The restore is incomplete. Run it again to continue', ...plan.lines()]
      throw new CommandError(EXIT.failed, [...lines, ...(phases.leavesBarrier ? [BARRIER_ADVICE] : [])].join('\n'))
    })
    absent.addTo(report)
    report.warnings.push(...phases.refusals)
  }
  report.warnings.push(...(await ignoredUsersWarning(run)))
  const result = {
    header: backup.summary.header,
    dryRun: flags.dryRun === true,
    contents,
    tenants: plan.result(),
    ...report,
  }
  if (flags.json || !flags.quiet) show(flags, result, () => formatReport(report, run))
  else for (const line of plan.lines()) printFailure(line)
  if (!mustNotConflict || report.conflicts === 0) return EXIT.ok
  const what = flags.dryRun
    ? 'The restore would fail with conflicts'
    : 'Some records began to conflict during the restore and were skipped'
  throw new CommandError(EXIT.failed, `${what}. ${CONFLICT_ADVICE}`)
}

/** A backup holds no configuration, so a node that was started without one would serve the data to every client. */
async function ignoredUsersWarning({ target, selection: { usersTenant: tenant } }: Run): Promise<string[]> {
  if (tenant === null) return []
  const request = { to: 'list users', params: { tenant } }
  const users = await apiRequestTo(target, 'GET /tenants/{tenant}/users', request).catch(() => null)
  if (users?.active !== false) return []
  return [
    'The backup has users, but this node does not use them for logins: restart it with your configuration file (-c), or with plugins.auth: builtin',
  ]
}

function senderOf(run: Sending, pass: Pass, total: number): BatchSender {
  const { format, backup, target, flags, progress, redirectBacklog, replaceFirstUser } = run
  const { header } = backup.summary
  let done = 0
  return new BatchSender({
    format,
    target,
    backup: header.id,
    replace: flags.onConflict === 'replace',
    dryRun: pass === 'probe' ? flags.dryRun === true : pass !== 'write',
    startConnectors: flags.startConnectors === true,
    publishOverdue: flags.publishOverdue,
    tenant: flags.tenant,
    redirectBacklog,
    replaceFirstUser,
    retryMsMax: flags.timeout * 1000,
    wasReached: pass !== 'probe',
    onRetry: (message) => {
      progress.end()
      printFailure(message)
    },
    onSent: (records) => {
      if (records === 0) return
      done += records
      const verb = pass === 'write' ? 'Restored' : 'Checked'
      progress.update(() => `${verb} ${done} of ${total} records (${Math.floor((100 * done) / total)}%)`)
    },
  })
}

async function sendProbe(run: Sending): Promise<RestoreReport> {
  const sender = senderOf(run, 'probe', 0)
  await sender.send({ stage: 'setting', block: new Uint8Array(0), records: 0, continued: false, unfinished: false })
  await sender.flush()
  return sender.report
}

async function send(run: Run, pass: Exclude<Pass, 'probe'>, absent?: AbsentFirstUser): Promise<RestoreReport> {
  const { format, backup, progress, selection, plan } = run
  const { header } = backup.summary
  const types = typesOf(run, pass)
  const total = types.reduce((sum, type) => sum + selection.counts[type], 0)
  const sender = senderOf(run, pass, total)
  // A name can get another owner during the check, so the plan has the last word.
  const isSelected = recordFilter(format, (record, own) => selection.selects(record, own) && plan.selects(record, own))
  try {
    if (pass === 'write') await run.phases.enter('writing')
    const backlogs = new BacklogFilter(format, sender.report)
    const batcher = new RestoreBatcher(format)
    let left = total
    let isConnectorPending = false
    let isRolePending = false
    for await (const block of rereadRecords(format, backup.read(), new Set(types))) {
      if (left === 0) break
      const records = block.filter(isSelected).map((record) => withEarlyOwnership(record, header))
      left -= records.length
      for (const record of records) {
        absent?.see(record)
        // The outcome of a connector must be known before its queues are sent.
        if (record.type === 'connector') isConnectorPending = true
        else if (isConnectorPending && record.type === 'connectorQueue') {
          for (const batch of batcher.cut('connector')) await sender.send(batch)
          await sender.flush()
          isConnectorPending = false
        }
        // What a user without a role gets depends on whether the backup has the role `default`.
        const table = record.type === 'row' && pass === 'write' ? toStoredRow(record).table : null
        if (table === 'roles') isRolePending = true
        else if (isRolePending && table === 'users') {
          for (const batch of batcher.cut('row')) await sender.send(batch)
          await sender.flush()
          isRolePending = false
        }
        if (backlogs.keeps(record)) for (const batch of batcher.add([record])) await sender.send(batch)
      }
    }
    const last = [...batcher.finish()]
    for (const batch of last) if (batch.stage !== 'token') await sender.send(batch)
    await sender.flush()
    // The tokens may lock this command out, so the clients are admitted first.
    if (pass === 'write') await run.phases.enter('finished')
    for (const batch of last) if (batch.stage === 'token') await sender.send(batch)
    await sender.flush()
    return sender.report
  } finally {
    sender.stop()
    progress.end()
  }
}

function typesOf({ format, flags }: Run, pass: Pass): (keyof RecordCounts)[] {
  const isSent = ({ precheck }: RecordType) => {
    if (pass === 'validate') return precheck === 'always'
    return pass !== 'dry-run' || flags.dryRun || precheck !== 'never'
  }
  return format.types.filter(isSent).map(({ name }) => name)
}

function formatReport(report: RestoreReport, { format, flags, backup, contents, plan }: Run): string {
  const { dryRun, startConnectors } = flags
  const { counts, warnings } = report
  const rows = listedTypes(format).map(({ name, label }) => [
    label,
    ...OUTCOMES.map((outcome) => String(counts[outcome][name])),
  ])
  const notes = [...conflictLines(report), ...warnings, ...plan.lines()]
  if (!dryRun && !startConnectors && counts.restored.connector + counts.replaced.connector > 0) {
    notes.push('The restored connectors are paused. Start each with `flockmq connectors resume NAME`.')
  }
  const done =
    plan.result().leftOut.length > 0 ? 'The restore has left out the tenants below.' : 'The restore is complete.'
  const title = dryRun ? 'Dry run: nothing was changed. A restore would have this result.' : done
  const table = formatTable([['RECORDS', ...OUTCOMES.map((outcome) => outcome.toUpperCase())], ...rows])
  return `${title}\n${formatContents(backup.summary.header, contents)}\n${table}${notes.map((line) => `${line}\n`).join('')}`
}

function conflictLines({ conflicts, conflictExamples, skippedConnectors }: RestoreReport): string[] {
  if (conflicts === 0) return []
  const more = conflicts - conflictExamples.length
  const examples = [...conflictExamples, ...(more > 0 ? [`and ${more} more`] : [])]
  const lines = [`Conflicts with existing data in the cluster: ${conflicts}`, ...examples.map((each) => `  ${each}`)]
  if (skippedConnectors.length === 0) return lines
  const advice = `--redirect-backlog ${skippedConnectors[0]}`
  return [
    ...lines,
    `A skipped connector's backlog is not restored. To give it to the cluster's connector, add ${advice}`,
  ]
}
