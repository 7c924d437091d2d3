/**
 * Converts the times in backup records. A backup holds civil times, because the cluster that restores it has another
 * cluster time. While the feature gate is closed it holds cluster times, which an earlier release expects.
 */
import { asCivil, toCivil, toCluster } from '../../base/civil-time.ts'
import type { Clock } from '../../base/clock.ts'
import { hlcToMs, shiftTimestamp } from '../../base/hlc.ts'
import { encodePresence, presenceStateOf } from '../../base/presence.ts'
import { civilDueTime } from '../../delayed/index.ts'
import type { BackupRecord } from './format/index.ts'

export function withCivilTimes(record: BackupRecord, clock: Clock): BackupRecord {
  const converted = convert(record, (timeMs) => toCivil(clock, timeMs))
  return converted.type === 'delayed' ? { ...converted, dueMs: civilDueTime(clock, converted) } : converted
}

/** Leaves the due time of a delayed message to `restoreDelayed`, because it is part of the message's id. */
export function withClusterTimes(record: BackupRecord, clock: Clock): BackupRecord {
  return convert(record, (timeMs) => toCluster(clock, asCivil(timeMs)))
}

export function isTimed(record: BackupRecord): boolean {
  return record.type === 'session' || 'message' in record
}

/** Whether a time of the record falls into a span that this cluster's clock did not count. */
export function hasTimeInGap(record: BackupRecord, clock: Clock): boolean {
  let isInGap = false
  convert(record, (timeMs) => {
    isInGap ||= toCivil(clock, toCluster(clock, asCivil(timeMs))) > timeMs
    return timeMs
  })
  return isInGap
}

function convert(record: BackupRecord, convertMs: (timeMs: number) => number): BackupRecord {
  if (record.type === 'session' && record.disconnectedAtMs !== null) {
    return { ...record, disconnectedAtMs: Math.max(0, convertMs(record.disconnectedAtMs)) }
  }
  if (!('message' in record) || record.message === null) return record
  const { timestamp } = record.message
  const shiftMs = convertMs(hlcToMs(timestamp)) - hlcToMs(timestamp)
  const message = shiftMs === 0 ? record.message : { ...record.message, timestamp: shiftTimestamp(timestamp, shiftMs) }
  if (record.type === 'streamMessage') return { ...record, message, timeMs: Math.max(0, convertMs(record.timeMs)) }
  // The timestamp of a presence state is also its version, which its payload repeats.
  const state = shiftMs === 0 ? null : presenceStateOf(record.message)
  if (state?.version === timestamp) message.payload = encodePresence({ ...state, version: message.timestamp })
  return { ...record, message }
}
