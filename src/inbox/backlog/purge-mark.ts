/**
 * A purge mark records where each partition of a queue ended when its size was read. A purge that gets the mark keeps
 * what has arrived since, so it deletes no more than the operator has confirmed.
 */
import type { QueueReport } from './types.ts'

type Partition = Pick<QueueReport, 'incarnation' | 'appended' | 'deadLetters' | 'division'>

export const PURGE_MARK_PATTERN = '^(\\d{1,16}(-\\d{1,16}){3}_)*$'

export function purgeMarkOf(partitions: readonly Partition[]): string {
  return partitions.map((each) => `${identityOf(each)}${each.appended}-${each.deadLetters ?? 0}_`).join('')
}

/** Returns what a partition had at the mark, or null if it was created later. */
export function markedIn(mark: string, partition: Partition): { appended: number; deadLetters: number } | null {
  const entry = mark.split('_').find((each) => each.startsWith(identityOf(partition)))
  const [, , appended, deadLetters] = entry?.split('-').map(Number) ?? []
  return entry === undefined ? null : { appended: appended!, deadLetters: deadLetters! }
}

function identityOf({ division, incarnation }: Partition): string {
  return `${division?.partition ?? 0}-${incarnation}-`
}
