/** The options and the result of restoring a batch of records. */
import type { Static } from '@sinclair/typebox'
import { recordKey } from '../../../connectors/manager/records.ts'
import type { BackupRecord, RecordCounts, RecordFormat } from '../format/index.ts'
import type { CONFIGURED_ROW } from '../schemas.ts'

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
   * True if this batch of backup records continues a session, queue or stream from the previous batch. The batch then
   * starts by repeating the header record of that session, queue or stream.
   */
  continued: boolean
  /** True if this batch ends in the middle of a session, queue or stream, which the next batch continues. */
  unfinished: boolean
  /** If set, a batch with a cluster-wide record or a record of another tenant is refused as a whole. */
  tenant?: string | undefined
  /**
   * Connectors, as `TENANT/NAME`, that keep their definition in the cluster and get the backup's backlog even if the
   * backup defines them differently.
   */
  redirectBacklog?: readonly string[] | undefined
  /** If true, the backup's user of the same name replaces the configured first user, unless that has been changed. */
  replaceFirstUser?: boolean | undefined
  /** If true, overdue delayed messages are restored, and so published immediately. Otherwise they are dead letters, and count as expired. */
  publishOverdue?: boolean | undefined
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

/** The first user or its role, unchanged since the configuration created it. */
export type ConfiguredRow = Static<typeof CONFIGURED_ROW>

export class RestoreReport {
  readonly #format: RecordFormat
  readonly counts: Record<Outcome, RecordCounts>
  /**
   * The number of backup records that conflicted with different data of the same name in the cluster. In each case,
   * either the record was skipped or the cluster's data was overwritten.
   */
  conflicts = 0
  readonly conflictExamples: string[] = []
  readonly warnings: string[] = []
  /** The connectors, as `TENANT/NAME`, that were skipped. Their backlogs must be skipped too. */
  readonly skippedConnectors: string[] = []
  /** True if the cluster's only stored user is its configured first user, which is new and unchanged. */
  hasOnlyFirstUser = false
  readonly configuredRows: ConfiguredRow[] = []

  constructor(format: RecordFormat) {
    this.#format = format
    this.counts = Object.fromEntries(OUTCOMES.map((each) => [each, format.noRecords()])) as typeof this.counts
  }

  /**
   * Counts the outcome of restoring one backup record. `skipped` and `replaced` also count as conflicts, because the
   * cluster had different data under the same name.
   * @param detail how the two differ, without any content
   */
  add(record: BackupRecord, outcome: Outcome, detail?: string): void {
    this.#count(record, outcome)
    if (outcome !== 'skipped' && outcome !== 'replaced') return
    this.conflicts++
    const subject = this.#format.describe(record)
    addExample(this.conflictExamples, detail === undefined ? subject : `${subject}: ${detail}`)
  }

  /** Counts a backup record that was skipped for a reason other than a name conflict, and adds a warning. */
  leaveOut(record: BackupRecord, reason: string): void {
    this.#count(record, 'skipped')
    this.warn(`Skipped ${this.#format.describe(record)}: ${reason}`)
  }

  warn(text: string): void {
    if (!this.warnings.includes(text)) addExample(this.warnings, text)
  }

  /** Adds the report of another batch. The report of an older node lacks the optional fields and the newer record types. */
  merge(
    other: Pick<RestoreReport, 'counts' | 'conflicts' | 'conflictExamples' | 'warnings'> & Partial<RestoreReport>,
  ): void {
    for (const outcome of OUTCOMES) {
      const own = this.counts[outcome]
      for (const type of Object.keys(own) as (keyof RecordCounts)[]) own[type] += other.counts[outcome][type] ?? 0
    }
    this.conflicts += other.conflicts
    for (const each of other.conflictExamples) addExample(this.conflictExamples, each)
    for (const each of other.warnings) this.warn(each)
    this.skippedConnectors.push(...(other.skippedConnectors ?? []))
    this.hasOnlyFirstUser ||= other.hasOnlyFirstUser === true
    this.configuredRows.push(...(other.configuredRows ?? []))
  }

  #count(record: BackupRecord, outcome: Outcome): void {
    this.counts[outcome][record.type]++
    if (record.type === 'connector' && outcome === 'skipped')
      this.skippedConnectors.push(recordKey(record.tenant, record.name))
  }
}

/**
 * Returns the outcome that a dry run of a restore reports for a record. With the `replace` option, the real restore
 * would overwrite conflicting data, so `skipped` is reported as `replaced`.
 */
export function predicted(outcome: Outcome, { replace }: RestoreOptions): Outcome {
  return outcome === 'skipped' && replace ? 'replaced' : outcome
}

/** Returns the outcome of restoring a value that is compared byte for byte. */
export function outcomeOf(
  stored: { value: Uint8Array } | null,
  value: Uint8Array,
  { replace }: RestoreOptions,
): Outcome {
  if (stored === null) return 'restored'
  if (Buffer.compare(stored.value, value) === 0) return 'present'
  return replace ? 'replaced' : 'skipped'
}

export function isWritten(outcome: Outcome, { dryRun }: RestoreOptions): boolean {
  return !dryRun && (outcome === 'restored' || outcome === 'replaced')
}

function addExample(examples: string[], text: string): void {
  if (examples.length < EXAMPLES_MAX) examples.push(text.slice(0, EXAMPLE_CHARS_MAX))
}
