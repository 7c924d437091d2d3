/** The record types of streams in a backup. */

import type { Message } from '../../../domain/message.ts'
import { CLUSTER_LIMITS } from '../../../kv/catalog/cluster-limits.ts'
import type * as proto from '../../../rpc/generated/backup.ts'
import {
  type BackupRecord,
  backupMessage,
  messageOf,
  named,
  ownTenant,
  type RecordType,
  type Typed,
} from '../../backup/format/index.ts'
import { isName, isTime, isWhole, messageProblem } from '../../backup/format/validation.ts'

export type StreamDefinitionRecord = Typed<'stream', proto.Stream>
export type StreamMessageRecord = Typed<'streamMessage', proto.StreamMessage, { message: Message }>

declare module '../../backup/format/records.ts' {
  interface BackupRecords {
    stream: StreamDefinitionRecord
    streamMessage: StreamMessageRecord
  }
}

/** Bounds the lists in a stream or a position. A restore applies the stricter limits of a stream's definition. */
const STREAM_LIST_MAX = 1_024

export const STREAM: RecordType<StreamDefinitionRecord> = {
  name: 'stream',
  field: 11,
  schema: backupMessage('Stream'),
  label: 'streams',
  describe: ({ name, tenant }) => named('stream', name, tenant),
  problemOf({ name, filters, id, nextOffsets }) {
    if (!isName(name) || filters.length > STREAM_LIST_MAX) return 'an invalid name or too many filters'
    return areOffsets(id, nextOffsets) ? null : 'an invalid id or invalid offsets'
  },
  tenantOf: ownTenant,
  precheck: 'always',
  batchMax: 10,
  // A restore keeps the end offsets of each stream. A backup also has those that were deleted while it ran.
  countMax: 2 * CLUSTER_LIMITS.streamsMax.max,
}

export const STREAM_MESSAGE: RecordType<StreamMessageRecord> = {
  name: 'streamMessage',
  field: 12,
  schema: backupMessage('StreamMessage'),
  decode({ partition, offset, timeMs, message }: proto.StreamMessage) {
    return { type: 'streamMessage', partition, offset, timeMs, message: messageOf('streamMessage', message) }
  },
  label: 'stream messages',
  progressLabel: 'in streams',
  describe: () => 'a stream message',
  problemOf: ({ offset, timeMs, message }) =>
    isWhole(offset) && isTime(timeMs) ? messageProblem(message) : 'an invalid offset or time',
  orderProblem({ partition, offset, timeMs }, { parent, sibling }) {
    if (parent?.type !== 'stream') return 'a stream message is not preceded by its stream'
    if (offset >= (parent.nextOffsets[partition] ?? 0)) {
      return 'a stream message has a partition or offset that does not fit its stream'
    }
    const follows =
      sibling?.type !== 'streamMessage' ||
      partition > sibling.partition ||
      (partition === sibling.partition && offset > sibling.offset && timeMs >= sibling.timeMs)
    return follows ? null : 'the messages of a stream are out of order'
  },
  withTimes(record, convertMs) {
    const timeMs = Math.max(0, convertMs(record.timeMs))
    return timeMs === record.timeMs ? record : { ...record, timeMs }
  },
  precheck: 'never',
}

/** Checks the position of a session's subscription to a stream. */
export function positionProblem(record: BackupRecord): string | null {
  if (record.type !== 'subscription' || record.position === undefined) return null
  const { id, offsets } = record.position
  return record.filter.startsWith('$stream/') && areOffsets(id, offsets) ? null : 'an invalid position'
}

function areOffsets(streamId: string, offsets: readonly number[]): boolean {
  return (
    /^[0-9a-z]{1,64}$/.test(streamId) &&
    offsets.length > 0 &&
    offsets.length <= STREAM_LIST_MAX &&
    offsets.every(isWhole)
  )
}
