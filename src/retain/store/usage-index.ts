import { compareBytes, earlierEnd } from '../../kv/engine/bytes.ts'
import type { Bounds, Write } from '../../kv/engine/engine.ts'
import { readFirst, rowsOf } from '../../kv/engine/scan.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { createEntryReader, createEntryWriter } from '../../kv/range/wire.ts'
import type { RetainStats } from '../contract.ts'
import {
  afterUsageIndex,
  damaged,
  headKey,
  isCounted,
  readSlot,
  slotBytes,
  tenantLength,
  timeKey,
  usageIndexStart,
  usageKey,
} from './schema.ts'

/** A count of retained messages and their total size. */
export type Usage = RetainStats

/** A range's retained message counts and sizes after a log entry was applied, emitted for metrics. */
export interface UsageUpdate {
  /** The retained message count and size, summed over all tenants. */
  total: Usage
  /**
   * The new retained message count and size of each tenant whose usage changed. `tenant` is the tenant's key prefix.
   */
  tenants: readonly (Usage & { tenant: Uint8Array })[]
  /**
   * True if the range's retained message counters were reset. Every tenant that this update does not list then has a
   * usage of zero.
   */
  wasReset: boolean
}

interface Head {
  /**
   * The range's end key at the time when this index of its retained messages was built. The index is valid only while
   * that key is unchanged. Null if the range had no upper bound.
   */
  end: Uint8Array | null
  /**
   * The progress of rebuilding the index of retained messages: only topics before this key are indexed. Null if the
   * index is complete.
   */
  position: Uint8Array | null
  /** The retained message count and size, summed over all tenants. */
  total: Usage
}

interface TenantUsage extends Usage {
  /** The prefix that all retained message keys of the tenant share. */
  tenant: Uint8Array
  changed: boolean
}

const FORMAT = 1
/**
 * Limits of one step in rebuilding the index of retained messages: the number of topics scanned, and the bytes of keys
 * written.
 */
const REBUILD_SLOTS_MAX = 1_000
const REBUILD_BYTES_MAX = 1024 * 1024

/**
 * Indexes the retained messages in one range: their count and size per tenant, and their order of expiry. An instance
 * is used for one Raft log entry.
 *
 * After a split, both ranges rebuild their index gradually while they keep serving. A topic that is not indexed yet is
 * not subject to quotas. Expired messages are never returned, even during a rebuild.
 */
export class UsageIndex {
  /**
   * The key prefix of the range's retained message counters and expiry index. Null if the range's key span is too
   * narrow to contain them, in which case the range holds at most one topic.
   */
  readonly start: Buffer | null
  readonly #reader: Reader
  readonly #boundary: Bounds
  #head: Head
  /**
   * True if the range's index of retained messages must be rebuilt: the range has messages, but no index matches its
   * current key boundaries. The rebuild first clears any old index.
   */
  #isOutdated: boolean
  /**
   * True if the current log entry has deleted the range's index of retained messages. The storage reader still shows
   * the old index until the entry is written.
   */
  #cleared = false
  #changed = false
  /**
   * True if the range had no valid index of its retained messages before the current Raft log entry, so that its
   * counters start from zero.
   */
  readonly #isNew: boolean
  readonly #usages = new Map<string, TenantUsage>()
  #last: TenantUsage | null = null

  constructor(reader: Reader, boundary: Bounds) {
    this.#reader = reader
    this.#boundary = boundary
    this.start = usageIndexStart(boundary)
    const stored = readHead(reader, boundary)
    this.#isNew = stored === null
    this.#isOutdated = stored === null && !isEmpty(reader)
    this.#changed = stored === null && !this.#isOutdated
    this.#head = stored ?? { end: boundary.end ?? null, position: null, total: { topics: 0, bytes: 0 } }
  }

  /**
   * True if the topic at `key` is included in its tenant's retained message counters, and so is subject to quotas.
   * False only if a rebuild of the counters has not reached it yet.
   */
  knows(key: Uint8Array): boolean {
    if (this.start === null || this.#isOutdated) return false
    const { position } = this.#head
    return position === null || compareBytes(key, position) < 0
  }

  /** Returns the retained message usage, in this range, of the tenant that owns the topic at `key`. */
  usage(key: Uint8Array): Usage {
    return this.#usageOf(key)
  }

  /**
   * Updates the retained message count and size when a topic's stored record changes (undefined means absent). Updates
   * of the expiry index are appended to `writes`.
   */
  change(key: Uint8Array, from: Uint8Array | undefined, to: Uint8Array | undefined, writes: Write[]): void {
    if (this.start === null) return
    const before = from === undefined ? null : readSlot(from)
    const after = to === undefined ? null : readSlot(to)
    if (before?.deadlineMs !== after?.deadlineMs) {
      if (before !== null && before.deadlineMs !== Infinity) {
        writes.push({ type: 'delete', key: timeKey(this.start, before.deadlineMs, key) })
      }
      if (after !== null) this.#index(key, after.deadlineMs, writes)
    }
    if (!this.knows(key)) return
    const topics = (isCounted(to) ? 1 : 0) - (isCounted(from) ? 1 : 0)
    const bytes = (isCounted(to) ? slotBytes(key, to!) : 0) - (isCounted(from) ? slotBytes(key, from!) : 0)
    this.#count(key, topics, bytes)
  }

  /**
   * Rebuilds the next part of the range's retained message counters and expiry index. Also deletes indexes left behind
   * by ranges that no longer exist.
   * @param reader must see the writes that the current Raft log entry has made so far
   */
  rebuild(reader: Reader, writes: Write[]): void {
    if (this.start === null) return
    if (this.#isOutdated) this.#clear(writes)
    const { position } = this.#head
    if (position === null) return
    this.#changed = true
    const cursor = reader.cursor({ start: position })
    try {
      let bytes = 0
      let slots = 0
      for (let found = cursor.seek(position); found;) {
        const { key } = cursor
        if (slots >= REBUILD_SLOTS_MAX || bytes >= REBUILD_BYTES_MAX) {
          this.#head.position = key.slice()
          return
        }
        const behind = afterUsageIndex(key)
        slots++
        if (behind !== null) {
          if (!startsWith(key, this.start)) writes.push(this.#removeIndex(key, behind))
          found = cursor.seek(behind)
          continue
        }
        const slot = readSlot(cursor.value)
        bytes += key.length
        this.#index(key, slot.deadlineMs, writes)
        if (isCounted(cursor.value)) this.#count(key, 1, slotBytes(key, cursor.value))
        found = cursor.next()
      }
      this.#head.position = null
    } finally {
      cursor.close()
    }
  }

  /**
   * Appends to `writes` the retained message counters that the current log entry changed. Returns their new values, or
   * null if nothing changed.
   */
  finish(writes: Write[]): UsageUpdate | null {
    if (this.start === null) return null
    const tenants = [...this.#usages.values()].filter(({ changed }) => changed)
    for (const { tenant, topics, bytes } of tenants) {
      const key = usageKey(this.start, tenant)
      writes.push(topics === 0 ? { type: 'delete', key } : { type: 'put', key, value: encodeUsage({ topics, bytes }) })
    }
    if (this.#changed) writes.push({ type: 'put', key: headKey(this.start), value: encodeHead(this.#head) })
    return this.#changed ? { total: { ...this.#head.total }, tenants, wasReset: this.#isNew } : null
  }

  #clear(writes: Write[]): void {
    const start = this.start!
    const end = Buffer.from(start)
    end[end.length - 1] = 1
    writes.push({ type: 'deleteRange', start, end })
    this.#isOutdated = false
    this.#cleared = true
    this.#usages.clear()
    this.#last = null
    const { end: rangeEnd = null, start: rangeStart = new Uint8Array(0) } = this.#boundary
    this.#head = { end: rangeEnd, position: rangeStart, total: { topics: 0, bytes: 0 } }
  }

  /**
   * Deletes an index of retained messages that a range merge or split has made obsolete. That happens when the index's
   * range is absorbed, or when a split cuts through the index's own keys.
   */
  #removeIndex(key: Uint8Array, behind: Buffer): Write {
    return { type: 'deleteRange', start: key.slice(), end: earlierEnd(behind, this.#boundary.end)! }
  }

  #index(key: Uint8Array, deadlineMs: number, writes: Write[]): void {
    if (deadlineMs === Infinity) return
    writes.push({ type: 'put', key: timeKey(this.start!, deadlineMs, key), value: new Uint8Array(0) })
  }

  #count(key: Uint8Array, topics: number, bytes: number): void {
    if (topics === 0 && bytes === 0) return
    const usage = this.#usageOf(key)
    usage.topics += topics
    usage.bytes += bytes
    usage.changed = true
    this.#head.total.topics += topics
    this.#head.total.bytes += bytes
    this.#changed = true
  }

  #usageOf(key: Uint8Array): TenantUsage {
    // Fast path: reuse the previous tenant's counters, because consecutive retained messages usually belong to the same
    // tenant.
    if (this.#last !== null && startsWith(key, this.#last.tenant)) return this.#last
    const tenant = key.slice(0, tenantLength(key))
    const name = Buffer.from(tenant).toString('latin1')
    let usage = this.#usages.get(name)
    if (usage === undefined) {
      const known = this.start !== null && !this.#isOutdated && !this.#cleared
      const stored = known ? this.#reader.get(usageKey(this.start!, tenant)) : undefined
      usage = { tenant, changed: false, ...(stored === undefined ? { topics: 0, bytes: 0 } : decodeUsage(stored)) }
      this.#usages.set(name, usage)
    }
    this.#last = usage
    return usage
  }
}

/**
 * Returns the header record of the range's index of retained messages, or null if no index was built for these key
 * boundaries.
 */
export function readHead(reader: Reader, boundary: Bounds): Head | null {
  const start = usageIndexStart(boundary)
  const stored = start === null ? undefined : reader.get(headKey(start))
  if (stored === undefined) return null
  const head = decodeHead(stored)
  const { end } = boundary
  if (end === undefined) return head.end === null ? head : null
  return head.end !== null && compareBytes(head.end, end) === 0 ? head : null
}

/**
 * Returns true if the range holds retained messages that its per-tenant counters do not include yet, so that the
 * counters must be rebuilt.
 */
export function needsRebuild(reader: Reader, boundary: Bounds): boolean {
  if (usageIndexStart(boundary) === null) return false
  const head = readHead(reader, boundary)
  return head === null ? !isEmpty(reader) : head.position !== null
}

/**
 * Reads one tenant's retained message count and size in a range.
 * @param tenant the tenant's key prefix, including its terminator
 */
export function readUsage(reader: Reader, boundary: Bounds, tenant: Uint8Array): Usage {
  const start = usageIndexStart(boundary)
  const known = start !== null && readHead(reader, boundary) !== null
  const stored = known ? reader.get(usageKey(start, tenant)) : undefined
  return stored === undefined ? { topics: 0, bytes: 0 } : decodeUsage(stored)
}

/**
 * Reads every tenant's retained message count and size, with one cursor step per tenant. Returns null if the range has
 * no valid index of these counters.
 */
export function readAllUsage(reader: Reader, boundary: Bounds): UsageUpdate | null {
  const head = readHead(reader, boundary)
  if (head === null) return null
  const prefix = usageKey(usageIndexStart(boundary)!, new Uint8Array(0))
  const tenants: UsageUpdate['tenants'][number][] = []
  for (const { key, value } of rowsOf(reader.cursor({ start: prefix }))) {
    if (!startsWith(key, prefix)) break
    tenants.push({ tenant: Uint8Array.from(key.subarray(prefix.length)), ...decodeUsage(value) })
  }
  return { total: head.total, tenants, wasReset: true }
}

function isEmpty(reader: Reader): boolean {
  return readFirst(reader.cursor(), () => true) === null
}

function startsWith(key: Uint8Array, prefix: Uint8Array): boolean {
  if (key.length < prefix.length) return false
  for (let i = 0; i < prefix.length; i++) if (key[i] !== prefix[i]) return false
  return true
}

export function encodeUsage({ topics, bytes }: Usage): Uint8Array {
  const writer = createEntryWriter()
  writer.varint(topics)
  writer.varint(bytes)
  return writer.view().slice()
}

export function decodeUsage(value: Uint8Array): Usage {
  const reader = createEntryReader(value)
  return { topics: reader.varint(), bytes: reader.varint() }
}

export function encodeHead({ end, position, total }: Head): Uint8Array {
  const writer = createEntryWriter()
  writer.u8(FORMAT)
  writer.u8((end === null ? 0 : 1) | (position === null ? 0 : 2))
  writer.varint(total.topics)
  writer.varint(total.bytes)
  if (end !== null) writer.bytes(end)
  if (position !== null) writer.bytes(position)
  return writer.view().slice()
}

export function decodeHead(value: Uint8Array): Head {
  const reader = createEntryReader(value)
  const format = reader.u8()
  if (format !== FORMAT) throw damaged(`the index of retained message counts has unknown format ${format}`)
  const flags = reader.u8()
  const total = { topics: reader.varint(), bytes: reader.varint() }
  const end = (flags & 1) === 0 ? null : reader.bytes().slice()
  const position = (flags & 2) === 0 ? null : reader.bytes().slice()
  return { end, position, total }
}
