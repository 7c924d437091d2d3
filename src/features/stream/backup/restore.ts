/** Restores streams with their messages, and points restored sessions at them. */

import { createHash } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import { BrokerError, errorMessage, nullIfNotFound } from '../../../base/errors.ts'
import { FORMER_SIZE_LIMIT, NO_SIZE_LIMIT } from '../../../domain/stream-size-limit.ts'
import type { Barrier, Barriers } from '../../../mqtt/index.ts'
import {
  checkedStreamDefinition,
  type Stream,
  type StreamCatalog,
  type StreamDefinition,
  type StreamStore,
} from '../../../stream/index.ts'
import type { BackupRecord } from '../../backup/format/index.ts'
import type { RestoreOptions, RestoreReport } from '../../backup/restore/report.ts'
import type { RestoreStep } from '../../backup/stage.ts'
import { STREAM, type StreamDefinitionRecord, type StreamMessageRecord } from './records.ts'

export interface StreamRestoreParts {
  catalog: Pick<StreamCatalog, 'list' | 'find' | 'beginRestore' | 'finishRestore'>
  store: Pick<StreamStore, 'status' | 'restore'>
}

/** The part of one stream that a single restore batch contains. */
interface StreamPart {
  record: StreamDefinitionRecord
  messages: StreamMessageRecord[]
  isFirst: boolean
  isLast: boolean
}

/** What a restore does with a stream. It follows from the cluster's state, so every batch can derive it again. */
type Plan =
  | { outcome: 'restored' | 'replaced'; definition: StreamDefinition }
  | { outcome: 'present' }
  | { outcome: 'skipped'; reason: string; isConflict: boolean }

export async function restoreStreams(step: RestoreStep, feature: StreamRestoreParts): Promise<void> {
  const { records, options } = step
  const streams: StreamPart[] = []
  for (const [at, record] of records.entries()) {
    if (record.type === 'streamMessage') streams.at(-1)!.messages.push(record)
    if (record.type !== 'stream') continue
    streams.push({ record, messages: [], isFirst: at > 0 || !options.continued, isLast: true })
  }
  if (options.unfinished && streams.length > 0) streams.at(-1)!.isLast = false
  for (const part of streams) await restoreStream(step, feature, part)
}

async function restoreStream(
  { parts, options, report }: RestoreStep,
  feature: StreamRestoreParts,
  { record, messages, isFirst, isLast }: StreamPart,
): Promise<void> {
  const { catalog, store } = feature
  const { counts } = report
  const origin = originOf(options, record.id)
  const existing = await catalog.find(record.tenant, record.name)
  const plan = await planOf(feature, record, existing, options)
  if (isFirst) reportPlan(record, plan, report)
  if (plan.outcome === 'present' || plan.outcome === 'skipped') {
    counts[plan.outcome].streamMessage += messages.length
    return
  }
  const oldestMs = parts.clock.now() - plan.definition.retentionMs
  const live = messages.filter(({ timeMs }) => timeMs >= oldestMs)
  counts.expired.streamMessage += messages.length - live.length
  if (options.dryRun) {
    counts.restored.streamMessage += live.length
    return
  }
  const stream = isFirst ? await catalog.beginRestore(plan.definition, origin) : existing
  if (stream?.restoredFrom !== origin) {
    throw new BrokerError('CONFLICT', `Cannot restore ${STREAM.describe(record)}: it was deleted during the restore`)
  }
  // Wait for all partitions even if one fails, so that a retry does not overlap with this attempt.
  const results = await Promise.allSettled(
    record.nextOffsets.map(async (end, partition) => {
      const own = live.filter((each) => each.partition === partition)
      return own.length === 0 && !isLast ? 0 : await store.restore(stream, partition, own, isLast ? end : undefined)
    }),
  )
  let added = 0
  for (const result of results) {
    if (result.status === 'rejected') throw result.reason
    added += result.value
  }
  counts.restored.streamMessage += added
  counts.present.streamMessage += live.length - added
  if (isLast) await catalog.finishRestore(record.tenant, record.name)
}

async function planOf(
  { store }: StreamRestoreParts,
  record: StreamDefinitionRecord,
  existing: Stream | null,
  options: RestoreOptions,
): Promise<Plan> {
  const given = definitionOf(record)
  if (existing === null) return { outcome: 'restored', definition: given }
  const own = checkedStreamDefinition(existing)
  const hasSamePartitions = own.partitions === given.partitions
  if (existing.restoredFrom === originOf(options, record.id) && hasSamePartitions) {
    return existing.state === 'restoring' ? { outcome: 'restored', definition: own } : { outcome: 'present' }
  }
  const isDeclared = existing.declaredBy.length > 0
  if (isDeclared && !hasSamePartitions) {
    const reason = `a node's configuration file sets its partitions to ${own.partitions}; set them to ${given.partitions}, or remove it from the file`
    return { outcome: 'skipped', reason, isConflict: false }
  }
  const status = (await store.status(existing).catch(nullIfNotFound)) ?? []
  const isEmpty = status.every(({ messages }) => messages === 0)
  const definition = isDeclared || !options.replace ? own : given
  if (isEmpty && hasSamePartitions && isDeepStrictEqual(definition, own)) return { outcome: 'restored', definition }
  if (options.replace) return { outcome: 'replaced', definition }
  const reason = isEmpty ? 'it differs in partitions' : 'it has recorded messages'
  return { outcome: 'skipped', reason, isConflict: true }
}

function reportPlan(record: StreamDefinitionRecord, plan: Plan, report: RestoreReport): void {
  if (plan.outcome === 'skipped') {
    if (plan.isConflict) report.add(record, 'skipped', plan.reason)
    else report.leaveOut(record, plan.reason)
    return
  }
  report.add(record, plan.outcome)
  if (plan.outcome !== 'present' && !isDeepStrictEqual(plan.definition, definitionOf(record))) {
    report.warn(
      `The existing ${STREAM.describe(record)} keeps its filters and retention, which differ from the backup's`,
    )
  }
}

function definitionOf(record: StreamDefinitionRecord): StreamDefinition {
  const isUnset = record.retentionBytes === FORMER_SIZE_LIMIT && !record.areLimitsChosen
  const retentionBytes = isUnset ? NO_SIZE_LIMIT : record.retentionBytes
  try {
    return checkedStreamDefinition({ ...record, retentionBytes, partitions: record.nextOffsets.length })
  } catch (error) {
    throw new BrokerError('INVALID_ARGUMENT', `Cannot restore ${STREAM.describe(record)}: ${errorMessage(error)}`)
  }
}

/**
 * Identifies a stream as one backup has it, in the form of a stream id. The stream's own id would not do: a later backup
 * of the same stream has other messages, and must not count as present.
 */
function originOf({ backup }: RestoreOptions, id: string): string {
  return createHash('sha256').update(`${backup}\0${id}`).digest('hex').slice(0, 12)
}

/**
 * Gives each position the id of the stream that was restored from this backup. A position in a stream that was not
 * restored keeps its id, so its session reads any other stream of that name from the start.
 */
export function withRestoredPositions(
  { records, options }: RestoreStep,
  { catalog }: StreamRestoreParts,
): BackupRecord[] {
  const ids = new Map<string, string>()
  return records.map((record) => {
    if (record.type !== 'subscription' || record.position === undefined) return record
    const { id, offsets } = record.position
    const key = `${record.tenant}/${id}`
    if (!ids.has(key)) {
      const origin = originOf(options, id)
      ids.set(key, catalog.list(record.tenant).find(({ restoredFrom }) => restoredFrom === origin)?.id ?? id)
    }
    return { ...record, position: { id: ids.get(key)!, offsets } }
  })
}

/**
 * A session is backed up after its stream, so its position may lie beyond the stream's end in the backup. The restored
 * stream gives those offsets to new messages, which the session must not skip. The returned function moves it back.
 */
export function clampPositions(): (record: BackupRecord) => BackupRecord {
  const endsById = new Map<string, readonly number[]>()
  return (record) => {
    if (record.type === 'stream') endsById.set(record.id, record.nextOffsets)
    if (record.type !== 'subscription' || record.position === undefined) return record
    const { id, offsets } = record.position
    const ends = endsById.get(id)
    return { ...record, position: { id, offsets: offsets.map((offset, at) => Math.min(offset, ends?.[at] ?? offset)) } }
  }
}

/** Refuses the publishes that a stream would record, from the start of its restore until it has its routes. */
export function barRestoringStreams(catalog: Pick<StreamCatalog, 'restoring' | 'watch'>, barriers: Barriers): void {
  const update = () => barriers.set('streams', catalog.restoring().map(barrierOf))
  update()
  catalog.watch(update)
}

function barrierOf({ tenant, name, filters }: Pick<Stream, 'tenant' | 'name' | 'filters'>): Barrier {
  return {
    kind: 'restore',
    tenants: [tenant],
    filters,
    refusesClients: false,
    cause: `stream "${name}" is being restored`,
    notice: `Stream "${name}" of tenant "${tenant}" is being restored, so matching publishes are refused. If \`flockmq restore\` is no longer running, run it again, or delete the stream`,
  }
}
