/** Converts a backup's civil times to the cluster time of the cluster that restores it. */
import { requireCivilSettled } from '../../../base/civil-time.ts'
import type { Clock } from '../../../base/clock.ts'
import type { BackupExportParts } from '../export.ts'
import type { BackupRecord } from '../format/index.ts'
import { nullIfAbsent } from '../streams.ts'
import { hasTimeInGap, isTimed, withClusterTimes } from '../times.ts'
import type { RestoreOptions, RestoreReport } from './report.ts'

export interface TimeRestoreParts {
  stored: Pick<BackupExportParts, 'inbox' | 'retain' | 'delayed' | 'streams'>
  timeline: { closeGaps(): Promise<void> }
  clock: Clock
}

/** Maximum empty pages that are read of one kind of data. After that, the cluster counts as having some. */
const PAGES_MAX = 64

/**
 * A cluster has no cluster time for the spans in which it was powered off, as a standby cluster may have been until the
 * restore. While it stores no event, it can forget those spans.
 */
export async function inClusterTime(
  { stored, timeline, clock }: TimeRestoreParts,
  records: readonly BackupRecord[],
  { dryRun }: RestoreOptions,
  report: RestoreReport,
): Promise<BackupRecord[]> {
  await requireCivilSettled(clock)
  const hasGaps = (clock.civil?.timeline.length ?? 1) > 1
  const canClose = hasGaps && records.some(isTimed) && !(await hasEvents(stored))
  if (canClose && !dryRun) await timeline.closeGaps()
  if (!(canClose && dryRun) && records.some((record) => hasTimeInGap(record, clock))) {
    report.warn(
      'Some records date from a time when this cluster was powered off or had an old date, and get the time at which that ended. To keep their times, restore into a cluster without sessions or messages',
    )
  }
  return records.map((record) => withClusterTimes(record, clock))
}

async function hasEvents({ inbox, retain, delayed, streams }: TimeRestoreParts['stored']): Promise<boolean> {
  for (const stream of streams.catalog.list(null)) {
    const status = await streams.store.status(stream).catch(nullIfAbsent)
    if (status?.some(({ messages }) => messages > 0)) return true
  }
  type Position = Parameters<typeof inbox.page>[2]
  const inboxes = (kind: 'sessions' | 'shared') => async (position: Position) => {
    const { inboxes, next } = await inbox.page(kind, null, position)
    return { messages: inboxes.filter(({ owner, entries }) => owner === 'session' || entries.length > 0), next }
  }
  return (
    (await hasAny((position: Uint8Array | null) => retain.page(null, position))) ||
    (await hasAny(inboxes('sessions'))) ||
    (await hasAny(inboxes('shared'))) ||
    (await hasAny((position: Uint8Array | null) => delayed.exportPage(null, position)))
  )
}

async function hasAny<Position>(
  readPage: (position: Position | null) => Promise<{ messages: readonly unknown[]; next: Position | null }>,
): Promise<boolean> {
  let position: Position | null = null
  for (let pages = 0; pages < PAGES_MAX; pages++) {
    const { messages, next } = await readPage(position)
    if (messages.length > 0 || next === null) return messages.length > 0
    position = next
  }
  return true
}
