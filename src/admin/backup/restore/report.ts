/** The options and the result of restoring a batch of records. */
import { type BackupRecord, noRecords, type RecordCounts } from '../format/index.ts'

export interface RestoreOptions {
  /** The id in the backup's header. */
  backup: string
  /** Whether to overwrite what the cluster has under the same name. Otherwise the backup's record is skipped. */
  replace: boolean
  /** If true, the outcomes are only predicted. */
  dryRun: boolean
  /** If false, restored connectors are paused, whatever their state in the backup. */
  startConnectors: boolean
  /** True if the first record repeats the session or queue that the previous batch ended in. */
  continued: boolean
  /** True if the next batch continues the last session or queue. */
  unfinished: boolean
}

/**
 * - `present`: the cluster already has the record, typically from an earlier run.
 * - `skipped`: the cluster has something else under that name, or the record cannot be used there.
 */
export const OUTCOMES = ['restored', 'replaced', 'present', 'skipped', 'expired'] as const
export type Outcome = (typeof OUTCOMES)[number]

/** Maximum conflicts and warnings that a report names, and the maximum length of each. */
const EXAMPLES_MAX = 20
const EXAMPLE_CHARS_MAX = 400

export class RestoreReport {
  readonly counts = Object.fromEntries(OUTCOMES.map((each) => [each, noRecords()])) as Record<Outcome, RecordCounts>
  /** The number of records that were skipped or replaced because the cluster has something else under their name. */
  conflicts = 0
  readonly conflictExamples: string[] = []
  readonly warnings: string[] = []

  /** Counts a record that has a name of its own, and can therefore conflict. */
  add(record: BackupRecord, outcome: Outcome): void {
    this.counts[outcome][record.type]++
    if (outcome !== 'skipped' && outcome !== 'replaced') return
    this.conflicts++
    addExample(this.conflictExamples, describe(record))
  }

  /** Counts a record that is skipped for another reason than a conflict. */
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

/** Converts an outcome that was predicted without replacing to the outcome under `options`. */
export function predicted(outcome: Outcome, { replace }: RestoreOptions): Outcome {
  return outcome === 'skipped' && replace ? 'replaced' : outcome
}

/** Names a record for a message, without its content. */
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
