/**
 * Converts the times in backup records. A backup holds civil times, because the cluster that restores it has another
 * cluster time.
 */
import { asCivil, toCivil, toCluster } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import { hlcToMs, shiftTimestamp } from '../../base/time/hlc.ts'
import type { BackupRecord } from './format/index.ts'
import type { BackupFormat, BackupStage } from './stage.ts'

export class TimeConverter {
  readonly #format: BackupFormat
  readonly #hooks: NonNullable<BackupStage['onTimeShift']>[]
  readonly #civilMs: (timeMs: number) => number
  readonly #clusterMs: (timeMs: number) => number

  constructor(format: BackupFormat, clock: Clock) {
    this.#format = format
    this.#hooks = format.stages.flatMap(({ onTimeShift }) => onTimeShift ?? [])
    this.#civilMs = (timeMs) => toCivil(clock, timeMs)
    this.#clusterMs = (timeMs) => toCluster(clock, asCivil(timeMs))
  }

  toCivil(record: BackupRecord): BackupRecord {
    return this.#convert(record, this.#civilMs)
  }

  toCluster(record: BackupRecord): BackupRecord {
    return this.#convert(record, this.#clusterMs)
  }

  isTimed(record: BackupRecord): boolean {
    return 'message' in record || this.#format.typeOf(record).withTimes !== undefined
  }

  /** Whether a time of the record falls into a span that this cluster's clock did not count. */
  hasTimeInGap(record: BackupRecord): boolean {
    let isInGap = false
    this.#convert(record, (timeMs) => {
      isInGap ||= this.#civilMs(this.#clusterMs(timeMs)) > timeMs
      return timeMs
    })
    return isInGap
  }

  #convert(given: BackupRecord, convertMs: (timeMs: number) => number): BackupRecord {
    const record = this.#format.typeOf(given).withTimes?.(given, convertMs) ?? given
    if (!('message' in record) || record.message === null) return record
    const { timestamp } = record.message
    const shiftMs = convertMs(hlcToMs(timestamp)) - hlcToMs(timestamp)
    if (shiftMs === 0) return record
    let message = { ...record.message, timestamp: shiftTimestamp(timestamp, shiftMs) }
    for (const hook of this.#hooks) message = hook(message, record)
    return { ...record, message }
  }
}
