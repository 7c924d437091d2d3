import { asCivil, civilNow, formatCivil, toCluster } from '../../base/time/civil-time.ts'
import { lastTimestamp } from '../../base/time/hlc.ts'
import { civilDueTime, type DelayedStoreClient, withDueTime } from '../../delayed/index.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import type * as proto from '../../rpc/generated/backup.ts'
import { backupMessage, named, ownTenant, type RecordType, type Typed } from '../backup/format/index.ts'
import { isShort, isTime, messageProblem } from '../backup/format/validation.ts'
import { hasAny } from '../backup/restore/times.ts'
import { type BackupStage, ofType, positionAt, type RestoreStep } from '../backup/stage.ts'
import { addDeadLetter, type DeadLetterStore } from './dead-letters.ts'

export type DelayedRecord = Typed<'delayed', proto.Delayed, { tenant: TenantId; message: Message }>

declare module '../backup/format/records.ts' {
  interface BackupRecords {
    delayed: DelayedRecord
  }
}

type Parts = {
  delayed: Pick<DelayedStoreClient, 'exportPage' | 'restore' | 'preview' | 'usage'>
  delayedDeadLetters: DeadLetterStore
}

/** The type has no `withTimes`. The due time is part of the message's id, so export and restore convert it themselves. */
const DELAYED: RecordType<DelayedRecord> = {
  name: 'delayed',
  field: 10,
  schema: backupMessage('Delayed'),
  label: 'delayed messages',
  describe: ({ id, tenant }) => named('delayed message', id, tenant),
  problemOf({ id, dueMs, sender, message }) {
    if (!/^[0-9a-f]{36}$/.test(id)) return 'an invalid id'
    if (!isTime(dueMs)) return 'an invalid due time'
    if (sender !== null && !Object.values(sender).every(isShort)) return 'a sender that is too long'
    return messageProblem(message)
  },
  tenantOf: ownTenant,
  precheck: 'always',
  option: 'publishOverdue',
}

export const DELAYED_BACKUP: BackupStage<Parts> = {
  name: 'delayed',
  order: 90,
  types: [DELAYED],
  export: {
    code: 9,
    async read({ parts, scope, position, add }, { delayed }) {
      const { messages, next } = await delayed.exportPage(scope.tenant, position?.from ?? null)
      for (const each of messages) {
        add({ type: 'delayed', ...each, dueMs: civilDueTime(parts.clock, each) })
      }
      return positionAt(next)
    },
  },
  restore: restoreDelayed,
  hasTimedData: (_, { delayed }) => hasAny((position: Uint8Array | null) => delayed.exportPage(null, position)),
  prefix: {
    setting: 'delayedPublish',
    isUsed: async (tenant, { delayed }) => (await delayed.usage(tenant)).messages > 0,
  },
}

/** A message counts as overdue this long before its due time, because the clock of its range's leader may be ahead. */
const CLOCK_MARGIN_MS = 1_000
/** Maximum dead letters that a restore writes at a time. */
const WRITES_MAX = 256

const KEPT =
  'Overdue delayed messages count as expired, and are kept as dead letters, because they may have been published since the backup. To publish them, run `flockmq delayed dead-letters retry --all`'
const LEFT_OUT =
  'Overdue delayed messages are left out, because dead letters need the feature gate "dead-letter-queues". Restore again when it is open, or with --publish-overdue'

/**
 * Restores pending delayed messages. A published message leaves no tombstone, so an overdue one that is absent may have
 * been published already, by the original cluster or after an earlier restore. It becomes a dead letter, unless the caller
 * has it published.
 */
async function restoreDelayed(step: RestoreStep, { delayed, delayedDeadLetters }: Parts): Promise<void> {
  const { parts, options, report } = step
  const { clock } = parts
  const { dryRun, publishOverdue } = options
  const given = ofType(step.records, 'delayed')
  if (given.length === 0) return
  const forms = given.map((each) => withDueTime(clock, each, asCivil(each.dueMs)))
  const records = forms.map(({ moved }) => moved)
  const outcomes = await delayed.preview(records)
  // The cluster that made the backup may still have a message under its original id.
  const isMoved = forms.some(({ original, moved }) => original !== moved)
  const originals = isMoved ? await delayed.preview(forms.map(({ original }) => original)) : outcomes
  // Read the clock after the preview: a message that was absent then, and is still not due, cannot have been published.
  const overdueMs = civilNow(clock) + CLOCK_MARGIN_MS
  const missing: DelayedRecord[] = []
  const overdue: DelayedRecord[] = []
  for (const [at, record] of records.entries()) {
    if (outcomes[at] === 'present' || originals[at] === 'present') report.add(record, 'present')
    else if (civilDueTime(clock, record) > overdueMs || publishOverdue) missing.push(record)
    else overdue.push({ ...record, id: given[at]!.id })
  }
  if (overdue.length > 0) await keepOverdue(step, delayedDeadLetters, overdue)
  const stored = dryRun || missing.length === 0 ? [] : await delayed.restore(missing)
  for (const [at, record] of missing.entries()) report.add(record, stored[at] ?? 'restored')
}

async function keepOverdue(
  { parts, options, report }: RestoreStep,
  deadLetters: DeadLetterStore,
  records: readonly DelayedRecord[],
): Promise<void> {
  const { clock } = parts
  for (const record of records) report.add(record, 'expired')
  if (!deadLetters.isEnabled) return report.warn(LEFT_OUT)
  report.warn(KEPT)
  if (options.dryRun) return
  const keep = (record: DelayedRecord): Promise<void> => {
    const due = civilDueTime(clock, record)
    const timestamp = lastTimestamp(Math.min(clock.now(), toCluster(clock, due)))
    const cause = `It was due at ${formatCivil(due)}, between the backup and its restore`
    return addDeadLetter(deadLetters, { ...record, message: { ...record.message, timestamp } }, 'overdue', cause)
  }
  for (let at = 0; at < records.length; at += WRITES_MAX)
    await Promise.all(records.slice(at, at + WRITES_MAX).map(keep))
}
