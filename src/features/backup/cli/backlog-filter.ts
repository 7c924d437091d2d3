import { recordKey } from '../../../connectors/manager/records.ts'
import type { BackupRecord, RecordFormat } from '../format/index.ts'
import type { RestoreReport } from '../restore/report.ts'

/**
 * Removes the queues of skipped connectors from a restore, and counts them as skipped. The node cannot decide this: it
 * keeps nothing between the batches of a dry run, and a queue that an interrupted restore has prepared accepts the
 * backlog even if its connector has been changed since.
 */
export class BacklogFilter {
  readonly #format: RecordFormat
  readonly #report: RestoreReport
  #isSkipping = false

  /** @param report the report of the batches so far, which must include all connectors */
  constructor(format: RecordFormat, report: RestoreReport) {
    this.#format = format
    this.#report = report
  }

  /** Call it for each record in order. Returns false for one that must not be sent. */
  keeps(record: BackupRecord): boolean {
    const report = this.#report
    if (record.type !== 'queued') {
      this.#isSkipping =
        record.type === 'connectorQueue' && report.skippedConnectors.includes(recordKey(record.tenant, record.name))
      if (this.#isSkipping) report.warn(`Skipped ${this.#format.describe(record)}: its connector was skipped`)
    }
    if (this.#isSkipping) report.counts.skipped[record.type]++
    return !this.#isSkipping
  }
}
