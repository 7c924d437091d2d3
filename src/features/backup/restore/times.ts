/** Converts a backup's civil times to the cluster time of the cluster that restores it. */
import { requireCivilSettled } from '../../../base/time/civil-time.ts'
import type { BackupRecord } from '../format/index.ts'
import type { RestoreParts, RestoreStep } from '../stage.ts'
import { TimeConverter } from '../times.ts'

/** Maximum empty pages that are read of one kind of data. After that, the cluster counts as having some. */
const PAGES_MAX = 64

/**
 * A cluster has no cluster time for the spans in which it was powered off, as a standby cluster may have been until the
 * restore. While it stores no event, it can forget those spans.
 */
export async function inClusterTime({ parts, records, options, report }: RestoreStep): Promise<BackupRecord[]> {
  const { format, timeline, clock } = parts
  const { dryRun } = options
  const times = new TimeConverter(format, clock)
  await requireCivilSettled(clock)
  const hasGaps = (clock.civil?.timeline.length ?? 1) > 1
  const canClose = hasGaps && records.some((record) => times.isTimed(record)) && !(await hasTimedData(parts))
  if (canClose && !dryRun) await timeline.closeGaps()
  if (!(canClose && dryRun) && records.some((record) => times.hasTimeInGap(record))) {
    report.warn(
      'Some records date from a time when this cluster was powered off or had an old date, and get the time at which that ended. To keep their times, restore into a cluster without sessions or messages',
    )
  }
  return records.map((record) => times.toCluster(record))
}

async function hasTimedData(parts: RestoreParts): Promise<boolean> {
  for (const stage of parts.format.stages) if (await stage.hasTimedData?.(parts, parts.features)) return true
  return false
}

/** Whether any page of an export has a message. */
export async function hasAny<Position>(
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
