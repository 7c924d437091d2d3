import { asCivil, CIVIL_TIME_GATE, civilNow, toCivil } from '../../../base/civil-time.ts'
import type { Clock } from '../../../base/clock.ts'
import { BrokerError } from '../../../base/errors.ts'
import { civilDueTime, type Delayed, withDueTime } from '../../../delayed/index.ts'
import type { DelayedRecord } from '../format/index.ts'
import type { RestoreOptions, RestoreReport } from './report.ts'

export interface DelayedRestoreParts {
  delayed: Pick<Delayed, 'restore' | 'preview'>
  clock: Clock
}

/** A message counts as overdue this long before its due time, because the clock of its range's leader may be ahead. */
const CLOCK_MARGIN_MS = 1_000

/**
 * Restores pending delayed messages. A published message leaves no tombstone, so an overdue one that is absent may have
 * been published already, by the original cluster or after an earlier restore. It is left out unless the caller opts in.
 * @param isCivil whether the backup's due times are civil times, as they are once the feature gate is open
 */
export async function restoreDelayed(
  { delayed, clock }: DelayedRestoreParts,
  given: readonly DelayedRecord[],
  isCivil: boolean,
  { dryRun, publishOverdue }: RestoreOptions,
  report: RestoreReport,
): Promise<void> {
  if (given.length === 0) return
  const forms = given.map((each) =>
    withDueTime(clock, each, isCivil ? asCivil(each.dueMs) : toCivil(clock, each.dueMs)),
  )
  if (!isCivil && forms.some((each) => each.isCivil)) {
    const advice = 'upgrade all nodes and release the feature gates (see `flockmq gates`)'
    const message = `Cannot restore a delayed message for a Unix time until the feature "${CIVIL_TIME_GATE}" is enabled: ${advice}`
    throw new BrokerError('UNAVAILABLE', message)
  }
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
