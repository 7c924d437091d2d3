import { CIVIL_TIME_GATE, civilNow } from '../../../base/civil-time.ts'
import type { Clock } from '../../../base/clock.ts'
import { BrokerError } from '../../../base/errors.ts'
import { NO_EXPIRY } from '../../../base/message.ts'
import { BACKUP_GATE } from '../../../inbox/index.ts'
import type { RetainRestorer } from '../../../retain/index.ts'
import { STREAM_PREFIX_GATE, STREAMS_GATE, topicPrefixOf } from '../../../stream/index.ts'
import { type BackupRecord, decodeRecords, type RetainedRecord } from '../format/index.ts'
import { RecordSequence } from '../format/validation.ts'
import { restorePresence } from '../presence.ts'
import { checkScope } from '../scope.ts'
import { type ConnectorRestoreParts, restoreConnector } from './connectors.ts'
import { type DelayedRestoreParts, restoreDelayed } from './delayed.ts'
import { hasOnlyFirstUser, type MetadataRestoreParts, restoreRows, restoreSettings } from './metadata.ts'
import { keepPrefixesOrdinary, type PrefixRestoreParts } from './prefixes.ts'
import { type QueueRestoreParts, restoreQueues } from './queues.ts'
import { predicted, type RestoreOptions, RestoreReport } from './report.ts'
import { restoreStreams, type StreamRestoreParts, withRestoredPositions } from './streams.ts'
import { inClusterTime, type TimeRestoreParts } from './times.ts'

export type BackupRestoreParts = MetadataRestoreParts &
  ConnectorRestoreParts &
  QueueRestoreParts &
  DelayedRestoreParts &
  StreamRestoreParts &
  TimeRestoreParts &
  PrefixRestoreParts & { retain: RetainRestorer; clock: Clock }

/**
 * Maximum number of backup records in one restore request. It limits how many Raft commands that request can propose.
 */
export const BATCH_RECORDS_MAX = 10_000

/**
 * Restores one batch of a backup's records into a running cluster. It keeps nothing between batches, and repeating a
 * batch changes nothing.
 * @param block a protobuf RecordBlock
 */
export async function restoreBatch(
  parts: BackupRestoreParts,
  block: Uint8Array,
  options: RestoreOptions,
): Promise<RestoreReport> {
  checkGate(parts, BACKUP_GATE)
  let records = decodeRecords(block)
  if (records.length > BATCH_RECORDS_MAX) {
    throw new BrokerError('INVALID_ARGUMENT', `Cannot restore more than ${BATCH_RECORDS_MAX} records in one request`)
  }
  const sequence = new RecordSequence({ id: options.backup, createdAtMs: 0, source: '', tenant: null })
  for (const record of records) sequence.add(record)
  if (options.tenant !== undefined) checkScope(records, options.tenant)
  if (records.some((record) => record.type === 'stream' || 'position' in record)) checkGate(parts, STREAMS_GATE)
  if (records.some((record) => 'position' in record && topicPrefixOf(record.filter) !== ''))
    checkGate(parts, STREAM_PREFIX_GATE)
  const ofType = <Type extends BackupRecord['type']>(type: Type) =>
    records.filter((record): record is Extract<BackupRecord, { type: Type }> => record.type === type)
  const report = new RestoreReport()
  const isCivil = parts.meta.state.isOpen(CIVIL_TIME_GATE)
  if (isCivil) records = await inClusterTime(parts, records, options, report)
  if (records.length === 0) report.hasOnlyFirstUser = await hasOnlyFirstUser(parts, civilNow(parts.clock))
  await restoreSettings(parts, ofType('setting'), options, report)
  await restoreRows(parts, ofType('row'), options, report)
  await keepPrefixesOrdinary(parts, records, options, report)
  for (const connector of ofType('connector')) await restoreConnector(parts, connector, options, report)
  await restoreStreams(parts, records, options, report)
  const others = await restorePresence(parts, records, options, report)
  await restoreQueues(parts, withRestoredPositions(parts, others, options), options, report)
  await restoreRetained(
    parts,
    others.filter((record) => record.type === 'retained'),
    options,
    report,
  )
  await restoreDelayed(parts, ofType('delayed'), isCivil, options, report)
  return report
}

function checkGate({ meta: { state } }: BackupRestoreParts, gate: string): void {
  if (state.cluster === null) throw new BrokerError('UNAVAILABLE', 'Cannot restore: the node is not in a cluster yet')
  if (state.isOpen(gate)) return
  // A feature gate opens once every node supports it. In a new cluster that happens
  // shortly after startup, so the error is retryable.
  const advice = 'upgrade all nodes and release the feature gates (see `flockmq gates`)'
  throw new BrokerError(
    'UNAVAILABLE',
    `Cannot restore until the feature "${gate}" is enabled in the cluster: ${advice}`,
  )
}

async function restoreRetained(
  { retain, clock }: BackupRestoreParts,
  records: readonly RetainedRecord[],
  options: RestoreOptions,
  report: RestoreReport,
): Promise<void> {
  const nowMs = clock.now()
  const live = records.filter(({ message: { expirySeconds, timestamp } }) => {
    return expirySeconds === NO_EXPIRY || Math.floor(timestamp / 1024) + expirySeconds * 1000 > nowMs
  })
  report.counts.expired.retained += records.length - live.length
  const outcomes = await (options.dryRun ? retain.preview(live) : retain.restore(live, options.replace))
  for (const [at, record] of live.entries()) report.add(record, predicted(outcomes[at]!, options))
}
