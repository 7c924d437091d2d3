/**
 * A stamp is a record's time in microseconds of cluster time, refined so that no other record of the stream has it. It
 * rises with the offset. MQTT 5 readers get it, as civil time, in the user property `ts`.
 *
 *     stamp = floor(slot / perMs) * 1000 + (slot % perMs) * partitions + partition        (slots: store/slots.ts)
 */
import { MICROS_PER_MS_MIN } from '../base/time/civil-time.ts'
import type { StreamRecord } from './contract.ts'

/** A burst moves stamps ahead of their records' times by about this much at most. Beyond it, they can repeat. */
export const STAMP_LEAD_MS_MAX = 1_000

export function slotsPerMs(partitions: number): number {
  return Math.floor(MICROS_PER_MS_MIN / partitions)
}

/** Returns a record's stamp, or its plain time if it has none. */
export function stampOf(record: StreamRecord): number {
  return record.stamp ?? record.timeMs * 1_000
}

/** Sets the stamps of a page's records. `slots` holds the offset and the slot of each block's first record, in turn. */
export function setStamps(records: readonly StreamRecord[], slots: readonly number[], partitions: number): void {
  const perMs = slotsPerMs(partitions)
  let at = 0
  for (const record of records) {
    while (at + 2 < slots.length && slots[at + 2]! <= record.offset) at += 2
    const slot = slots[at + 1]! + record.offset - slots[at]!
    const rest = slot % perMs
    record.stamp = ((slot - rest) / perMs) * 1_000 + rest * partitions + record.partition
  }
}
