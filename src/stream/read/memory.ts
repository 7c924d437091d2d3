import { NO_BYTES } from '../../domain/message.ts'
import type { ReadBudget } from '../../kv/flow/read-budget.ts'
import type { StreamRecord } from '../contract.ts'
import { recordBytes } from '../span.ts'

/** The memory of one more reference to a shared record. */
const REFERENCE_BYTES = 16

/** A live record, shared by the readers that it matches. */
export interface SharedRecord extends StreamRecord {
  readonly bytes: number
  holders: number
}

export interface MemoryHolder {
  /** The value of {@link ReaderMemory.activity} when the holder last consumed a record, or got one that it waited for. */
  readonly lastActive: number
  /** Drops the buffered records. They are read again when they are needed. */
  evict(): void
}

/** Charges the records that readers hold to the read budget, and evicts buffers when they exceed it. */
export class ReaderMemory {
  readonly budget: ReadBudget
  /** The number of partition spans that readers are catching up on. */
  spans = 0
  activity = 0
  readonly #holders: () => Iterable<MemoryHolder>

  constructor(budget: ReadBudget, holders: () => Iterable<MemoryHolder>) {
    this.budget = budget
    this.#holders = holders
  }

  /** The page size at which all spans fit, with two pages each and the overhead of decoded records. */
  get pageBytes(): number {
    return this.budget.streamBytesMax / 4 / this.spans
  }

  hold(record: SharedRecord): void {
    this.budget.streamBytes += REFERENCE_BYTES + (record.holders++ === 0 ? record.bytes : 0)
  }

  release(record: SharedRecord): void {
    this.budget.streamBytes -= REFERENCE_BYTES + (--record.holders === 0 ? record.bytes : 0)
  }

  /** Above the limit, frees a quarter of it, beginning with the readers that have consumed nothing for the longest. */
  trim(): void {
    if (this.budget.streamBytes <= this.budget.streamBytesMax) return
    for (const holder of [...this.#holders()].sort((a, b) => a.lastActive - b.lastActive)) {
      if (this.budget.streamBytes <= 0.75 * this.budget.streamBytesMax) return
      holder.evict()
    }
  }
}

/** Copies a record out of its block. Otherwise a stalled reader would keep a whole block alive for each small record. */
export function share(record: StreamRecord): SharedRecord {
  const { partition, offset, timeMs, stamp } = record
  const { payload, properties } = record.message
  const message = {
    ...record.message,
    payload: new Uint8Array(payload),
    properties: properties.length === 0 ? NO_BYTES : new Uint8Array(properties),
  }
  return { partition, offset, timeMs, stamp, message, bytes: recordBytes(record), holders: 0 }
}

/** Returns a page's records, copied if they keep more than twice their own memory alive. */
export function compact(records: StreamRecord[]): StreamRecord[] {
  let bytes = 0
  let pinnedBytes = 0
  let previous: ArrayBufferLike | null = null
  for (const record of records) {
    bytes += recordBytes(record)
    const { buffer } = record.message.payload
    if (buffer !== previous) pinnedBytes += buffer.byteLength
    previous = buffer
  }
  if (pinnedBytes <= 2 * bytes) return records
  const target = new Uint8Array(
    records.reduce((sum, { message }) => sum + message.payload.length + message.properties.length, 0),
  )
  let at = 0
  const copy = (source: Uint8Array) => {
    if (source.length === 0) return NO_BYTES
    target.set(source, at)
    at += source.length
    return target.subarray(at - source.length, at)
  }
  return records.map(({ partition, offset, timeMs, stamp, message }) => {
    const copied = { ...message, payload: copy(message.payload), properties: copy(message.properties) }
    return { partition, offset, timeMs, stamp, message: copied }
  })
}
