/** The options and the result of restoring a batch of records. */
import { type BackupRecord, noRecords, type RecordCounts } from '../format/index.ts'

export interface RestoreOptions {
  /** The id in the backup's header. */
  backup: string
  /** Whether a backup record overwrites existing data with the same name. If false, such a record is skipped. */
  replace: boolean
  /** If true, nothing is written, and the report shows what a real restore would do. */
  dryRun: boolean
  /** If false, restored connectors are paused, whatever their state in the backup. */
  startConnectors: boolean
  /**
   * True if this batch of backup records continues a session or queue from the previous batch. The batch then starts by
   * repeating the header record of that session or queue.
   */
  continued: boolean
  /** True if this batch ends in the middle of a session or queue, whose remaining records follow in the next batch. */
  unfinished: boolean
}

/**
 * The possible results of restoring one backup record.
 * - `present`: the cluster already has the record, typically from an earlier restore.
 * - `skipped`: the cluster has different data with the same name, or cannot use the record.
 */
export const OUTCOMES = ['restored', 'replaced', 'present', 'skipped', 'expired'] as const
export type Outcome = (typeof OUTCOMES)[number]

/**
 * A restore report lists only some conflicts and warnings as examples. These constants limit the number of examples and
 * the length of each.
 */
const EXAMPLES_MAX = 20
const EXAMPLE_CHARS_MAX = 400

export class RestoreReport {
  readonly counts = Object.fromEntries(OUTCOMES.map((each) => [each, noRecords()])) as Record<Outcome, RecordCounts>
  /**
   * The number of backup records that conflicted with different data of the same name in the cluster. In each case,
   * either the record was skipped or the cluster's data was overwritten.
   */
  conflicts = 0
  readonly conflictExamples: string[] = []
  readonly warnings: string[] = []

  /**
   * Counts the outcome of restoring one backup record. `skipped` and `replaced` also count as conflicts, because the
   * cluster had different data under the same name.
   */
  add(record: BackupRecord, outcome: Outcome): void {
    this.counts[outcome][record.type]++
    if (outcome !== 'skipped' && outcome !== 'replaced') return
    this.conflicts++
    addExample(this.conflictExamples, describe(record))
  }

  /** Counts a backup record that was skipped for a reason other than a name conflict, and adds a warning. */
  leaveOut(record: BackupRecord, reason: string): void {
    this.counts.skipped[record.type]++
    addExample(this.warnings, `Skipped ${describe(record)}: ${reason}`)
  }

  merge(other: Pick<RestoreReport, 'counts' | 'conflicts' | 'conflictExamples' | 'warnings'>): void {
    for (const outcome of OUTCOMES) {
      const own = this.counts[outcome]
      for (const type of Object.keys(own) as (keyof RecordCounts)[]) own[type] += other.counts[outcome][type]
    }
    this.conflicts += other.conflicts
    for (const each of other.conflictExamples) addExample(this.conflictExamples, each)
    for (const each of other.warnings) addExample(this.warnings, each)
  }
}

/**
 * Returns the outcome that a dry run of a restore reports for a record. With the `replace` option, the real restore
 * would overwrite conflicting data, so `skipped` is reported as `replaced`.
 */
export function predicted(outcome: Outcome, { replace }: RestoreOptions): Outcome {
  return outcome === 'skipped' && replace ? 'replaced' : outcome
}

/** Describes a backup record for a warning or error message, by its kind and name. Its content is left out. */
export function describe(record: BackupRecord): string {
  const inTenant = 'tenant' in record && record.tenant !== '' ? ` in tenant ${record.tenant}` : ''
  const named = (what: string, name: string) => `${what} ${JSON.stringify(name)}${inTenant}`
  switch (record.type) {
    case 'setting':
      if (record.section === 'tenants-common') return 'the settings for all tenants'
      return named(record.section === 'tenants' ? 'the settings of tenant' : `${record.section} rule`, record.name)
    case 'row':
      return named(record.table.replace(/s$/, ''), record.name)
    case 'connector':
      return named('connector', record.name)
    case 'session':
      return named('session', record.clientId)
    case 'retained':
      return named('retained message', record.message.topic)
    default:
      return `a ${record.type} record`
  }
}

function addExample(examples: string[], text: string): void {
  if (examples.length < EXAMPLES_MAX) examples.push(text.slice(0, EXAMPLE_CHARS_MAX))
}
