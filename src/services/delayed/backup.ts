import { asCivil, civilNow, toCivil } from '../../base/time/civil-time.ts'
import { gateClosed } from '../../cluster/feature-gates.ts'
import { civilDueTime, type DelayedStoreClient, withDueTime } from '../../delayed/index.ts'
import type { TenantId } from '../../model/ids.ts'
import type { Message } from '../../model/message.ts'
import type * as proto from '../../rpc/generated/backup.ts'
import { backupMessage, named, ownTenant, type RecordType, type Typed } from '../backup/format/index.ts'
import { isShort, isTime, messageProblem } from '../backup/format/validation.ts'
import { hasAny } from '../backup/restore/times.ts'
import { type BackupStage, ofType, positionAt, type RestoreStep } from '../backup/stage.ts'

export type DelayedRecord = Typed<'delayed', proto.Delayed, { tenant: TenantId; message: Message }>

declare module '../backup/format/records.ts' {
  interface BackupRecords {
    delayed: DelayedRecord
  }
}

type Service = {
  delayed: Pick<DelayedStoreClient, 'exportPage' | 'restore' | 'preview' | 'usage'>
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

export const DELAYED_BACKUP: BackupStage<Service> = {
  name: 'delayed',
  order: 90,
  types: [DELAYED],
  export: {
    code: 9,
    gate: 'delayed',
    async read({ parts, scope, position, isCivil, add }, { delayed }) {
      const { messages, next } = await delayed.exportPage(scope.tenant, position?.from ?? null)
      for (const each of messages) {
        add({ type: 'delayed', ...each, dueMs: isCivil ? civilDueTime(parts.clock, each) : each.dueMs })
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

/**
 * Restores pending delayed messages. A published message leaves no tombstone, so an overdue one that is absent may have
 * been published already, by the original cluster or after an earlier restore. It is left out unless the caller opts in.
 */
async function restoreDelayed(step: RestoreStep, { delayed }: Service): Promise<void> {
  const { parts, isCivil, options, report } = step
  const { clock } = parts
  const { dryRun, publishOverdue } = options
  const given = ofType(step.records, 'delayed')
  if (given.length === 0) return
  const forms = given.map((each) =>
    withDueTime(clock, each, isCivil ? asCivil(each.dueMs) : toCivil(clock, each.dueMs)),
  )
  if (!isCivil && forms.some((each) => each.isCivil))
    throw gateClosed('civil-time', 'Cannot restore a delayed message for a Unix time yet')
  const records = forms.map(({ moved }) => moved)
  const outcomes = await delayed.preview(records)
  // The cluster that made the backup may still have a message under its original id.
  const isMoved = forms.some(({ original, moved }) => original !== moved)
  const originals = isMoved ? await delayed.preview(forms.map(({ original }) => original)) : outcomes
  // Read the clock after the preview: a message that was absent then, and is still not due, cannot have been published.
  const overdueMs = civilNow(clock) + CLOCK_MARGIN_MS
  const missing: DelayedRecord[] = []
  for (const [at, record] of records.entries()) {
    if (outcomes[at] === 'present' || originals[at] === 'present') report.add(record, 'present')
    else if (civilDueTime(clock, record) > overdueMs || publishOverdue) missing.push(record)
    else report.add(record, 'expired')
  }
  if (report.counts.expired.delayed > 0) {
    report.warn(
      'Overdue delayed messages are left out, because they may have been published since the backup. To publish them now, restore with --publish-overdue',
    )
  }
  const stored = dryRun || missing.length === 0 ? [] : await delayed.restore(missing)
  for (const [at, record] of missing.entries()) report.add(record, stored[at] ?? 'restored')
}
