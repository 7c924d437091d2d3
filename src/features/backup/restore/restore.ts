import { BrokerError } from '../../../base/errors.ts'
import { gateClosed } from '../../../cluster/feature-gates.ts'
import { DELETIONS_SECTION } from '../../../kv/meta/tenant-deletions.ts'
import { decodeRecords } from '../format/index.ts'
import { RecordSequence } from '../format/validation.ts'
import { checkScope } from '../scope.ts'
import { metaSettingsOf, type RestoreParts, type RestoreStep } from '../stage.ts'
import { removeGatedFields } from './older-releases.ts'
import { type RestoreOptions, RestoreReport } from './report.ts'
import { inClusterTime } from './times.ts'

/**
 * Maximum number of backup records in one restore request. It limits how many Raft commands that request can propose.
 */
export const BATCH_RECORDS_MAX = 10_000

/**
 * Restores one batch of a backup's records into a running cluster. It keeps nothing between batches, and repeating a
 * batch changes nothing.
 * @param block a protobuf RecordBlock
 * @param charge takes the memory of the decoded records, before any is restored
 */
export async function restoreBatch(
  parts: RestoreParts,
  block: Uint8Array,
  options: RestoreOptions,
  charge?: (bytes: number) => void,
): Promise<RestoreReport> {
  await metaSettingsOf(parts).requireFormed('Cannot restore yet')
  const { format } = parts
  const records = decodeRecords(format, block, charge)
  if (records.length > BATCH_RECORDS_MAX) {
    throw new BrokerError('INVALID_ARGUMENT', `Cannot restore more than ${BATCH_RECORDS_MAX} records in one request`)
  }
  const sequence = new RecordSequence(format, { id: options.backup, createdAtMs: 0, source: '', tenant: null })
  for (const record of records) sequence.add(record)
  if (options.tenant !== undefined) checkScope(format, records, options.tenant)
  for (const gate of format.stages.flatMap((stage) => stage.requiredGates?.(records) ?? []))
    if (!parts.meta.state.isOpen(gate)) throw gateClosed(gate, 'Cannot restore yet')
  for (const record of records) checkNotDeleting(parts, format.tenantOf(record))
  removeGatedFields(parts, records)
  const report = new RestoreReport(format)
  const step: RestoreStep = { parts, records, options, report }
  step.records = await inClusterTime(step)
  for (const stage of format.stages) {
    await stage.restore?.(step, parts.features)
    if (stage.passOn) step.records = await stage.passOn(step, parts.features)
  }
  return report
}

function checkNotDeleting({ meta: { state } }: RestoreParts, tenant: string | null | undefined): void {
  if (!tenant || state.setting(DELETIONS_SECTION, tenant) === null) return
  throw new BrokerError('CONFLICT', `Cannot restore tenant "${tenant}" while it is being deleted: try again afterwards`)
}
