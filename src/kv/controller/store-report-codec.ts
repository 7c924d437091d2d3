import type { BinaryReader } from '../../base/bytes/binary.ts'
import {
  BOOLEAN,
  boundedListOf,
  COPIED_BYTES,
  converted,
  STRICT_TEXT,
  struct,
  VARINT,
} from '../../base/bytes/fields.ts'
import type { RangeView } from '../balance/index.ts'
import { COPIED_DESCRIPTOR } from '../range/schema.ts'
import { createEntryReader, createEntryWriter } from '../range/wire.ts'
import type { Pressure } from './pressure-meter.ts'

/**
 * What a range's Raft leader gossips about the range: its descriptor, size, load, possible split keys and replica lag.
 */
export interface RangeLeaderReport
  extends Pick<
    RangeView,
    'descriptor' | 'sizeBytes' | 'writeLoad' | 'queryLoad' | 'splitHint' | 'middleKey' | 'lag' | 'busy'
  > {
  term: number
}

/** A store's report on its own disk and state. */
export interface StoreStateReport {
  freeBytes: number
  /** The total size of the store's disk, or 0 if the report comes from a release that does not send it. */
  diskBytes: number
  full: boolean
  draining: boolean
  /** Absent while a node of 0.8.0 has no cluster metadata. */
  pressure?: Pressure
}

const VERSION = 1
/**
 * Maximum number of replicas that a gossiped report on a range may list. The decoder rejects a report with more as
 * malformed.
 */
const ITEMS_MAX = 256

const ROUNDED = converted(
  VARINT,
  (value: number) => Math.max(0, Math.round(value)),
  (stored) => stored,
)
const KEY_OR_NULL = converted(
  COPIED_BYTES,
  (key: Uint8Array | null) => key ?? new Uint8Array(0),
  (key) => (key.length === 0 ? null : key),
)
const LAG = converted(
  boundedListOf(struct({ store: STRICT_TEXT, entries: VARINT }), ITEMS_MAX, (count) => `it lists ${count} replicas`),
  (lag: RangeView['lag']) => Object.entries(lag).map(([store, entries]) => ({ store, entries })),
  (replicas) => {
    const lag: Record<string, number> = {}
    for (const { store, entries } of replicas) lag[store] = entries
    return lag
  },
)
const RANGE_REPORT = struct<RangeLeaderReport>({
  descriptor: COPIED_DESCRIPTOR,
  term: ROUNDED,
  sizeBytes: ROUNDED,
  writeLoad: ROUNDED,
  queryLoad: ROUNDED,
  splitHint: KEY_OR_NULL,
  middleKey: KEY_OR_NULL,
  busy: BOOLEAN,
  lag: LAG,
})

export function encodeRangeReport(report: RangeLeaderReport): Uint8Array {
  const writer = createEntryWriter(256)
  writer.u8(VERSION)
  RANGE_REPORT.write(writer, report)
  return writer.view()
}

/** Decodes a leader's gossiped report on its range. Returns null if it is malformed or has another format version. */
export function decodeRangeReport(bytes: Uint8Array): RangeLeaderReport | null {
  return attempt(bytes, RANGE_REPORT.read)
}

export function encodeStoreReport({ freeBytes, diskBytes, full, draining, pressure }: StoreStateReport): Uint8Array {
  const writer = createEntryWriter(64)
  writer.u8(VERSION)
  writer.varint(Math.min(Number.MAX_SAFE_INTEGER, Math.floor(freeBytes)))
  writer.u8((full ? 1 : 0) | (draining ? 2 : 0))
  writer.varint(diskBytes)
  if (pressure !== undefined) {
    writer.u8(pressure.cpuPercent)
    writer.u8(pressure.storm ? 1 : 0)
  }
  return writer.view()
}

/**
 * Decodes a store's gossiped report on its disk and state. Returns null if it is malformed or has another format
 * version.
 */
export function decodeStoreReport(bytes: Uint8Array): StoreStateReport | null {
  return attempt(bytes, (reader) => {
    const freeBytes = reader.varint()
    const flags = reader.u8()
    const diskBytes = reader.done ? 0 : reader.varint()
    const report: StoreStateReport = { freeBytes, diskBytes, full: (flags & 1) !== 0, draining: (flags & 2) !== 0 }
    if (!reader.done) report.pressure = { cpuPercent: reader.u8(), storm: (reader.u8() & 1) !== 0 }
    return report
  })
}

/** Decodes a gossiped report with `read`. Returns null if it is malformed or has another format version. */
function attempt<Report>(bytes: Uint8Array, read: (reader: BinaryReader) => Report): Report | null {
  try {
    const reader = createEntryReader(bytes)
    return reader.u8() === VERSION ? read(reader) : null
  } catch {
    return null
  }
}
