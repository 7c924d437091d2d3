import { unreachable } from '../../base/assert.ts'
import { asBuffer } from '../../base/bytes/binary.ts'
import type { TenantId } from '../../domain/ids.ts'
import { crossed } from '../../domain/thresholds.ts'
import { compareBytes, keyAfter } from '../../kv/engine/bytes.ts'
import type { Bounds, Write } from '../../kv/engine/engine.ts'
import { readFirst, rowsOf } from '../../kv/engine/scan.ts'
import type { Coprocessor, Mutation, Reader } from '../../kv/range/coprocessor.ts'
import { PendingWritesReader } from '../../kv/range/pending-writes-reader.ts'
import {
  isTenantRemoval,
  type TenantRemoval,
  type TenantRemover,
  withTenantRemoval,
} from '../../kv/range/tenant-removal.ts'
import type { CancelOutcome, DelayedUsage } from '../contract.ts'
import {
  type AddCommand,
  type ClaimCommand,
  type DelayedCommand,
  type DelayedResponse,
  decodeCommands,
  encodeCommands,
} from './codec.ts'
import { FIRST_CIVIL_ID, inDueOrder } from './due-order.ts'
import { type DelayedQuery, type DelayedQueryResult, query } from './queries.ts'
import {
  alignSplitKey,
  CIVIL_DUE,
  createId,
  decodeBatch,
  decodeHead,
  decodeMarks,
  dueMsOf,
  encodeBatch,
  encodeHead,
  encodeMarks,
  formatId,
  type Head,
  marksKey,
  PART,
  parseKey,
  partKey,
  tenantEnd,
  tenantStart,
} from './schema.ts'

/** A publisher's QoS 2 numbers are kept for at least this long after its last delayed publish. */
const MARKS_MS = 24 * 3_600_000
/** Each new QoS 2 publisher makes the store examine this many others, and delete the marks of those that are stale. */
const MARKS_SAMPLE = 4
/** Maximum numbers kept per publisher. A client cannot have more QoS 2 publishes in flight. */
const SEEN_MAX = 65_535

/** A tenant's state after a log entry. */
export interface TenantUpdate extends DelayedUsage {
  tenant: TenantId
  /** A lower bound of its due times, or null if it has no messages. It is `CIVIL_DUE` or more if all are civil times. */
  dueMs: number | null
  /** A lower bound of the due times that are civil times, if there are any. */
  civilDueMs?: number
}

export type DelayedCoprocessor = Coprocessor<
  DelayedCommand,
  DelayedResponse,
  DelayedQuery,
  DelayedQueryResult,
  TenantUpdate
>

type EntryCommand = Exclude<DelayedCommand, TenantRemoval>

/** A range holds all keys of a tenant, so one range deletion removes them. */
const REMOVER: TenantRemover<Extract<DelayedCommand, TenantRemoval>, TenantUpdate> = {
  spanOf: ({ tenant }) => ({ start: tenantStart(tenant), end: tenantEnd(tenant) }),
  remove: (span) => ({
    writes: [{ type: 'deleteRange', ...span }],
    effects: [updateOf(parseKey(span.start).tenant, decodeHead(undefined))],
    stoppedAt: null,
  }),
}

/** The state machine of delayed messages. It has no timed commands, because the leader's publisher paces the claims. */
export const delayedCoprocessor: DelayedCoprocessor = {
  service: 'delayed',
  version: 1,
  encode: encodeCommands,
  decode: decodeCommands,
  grows: (command) => command.type === 'add' || command.type === 'restore',
  erases: isTenantRemoval,
  mutate: withTenantRemoval(
    (commands: readonly EntryCommand[], reader, { nowMs }) => new Entry(reader, nowMs).run(commands),
    REMOVER,
  ),
  query,
  isExport: (request) => request.type === 'export',
  alignSplitKey,
  due: () => [],
  nextDueMs: () => null,
}

export function updateOf(tenant: TenantId, { messages, bytes, from, civilFrom }: Head): TenantUpdate {
  const update: TenantUpdate = { tenant, messages, bytes, dueMs: from === null ? null : dueMsOf(from) }
  if (civilFrom !== undefined) update.civilDueMs = dueMsOf(civilFrom) - CIVIL_DUE
  return update
}

/** Applies the commands of one log entry. */
class Entry {
  readonly #reader: Reader
  readonly #nowMs: number
  readonly #heads = new Map<TenantId, Head>()
  /** The last write to each key, which the reader does not see yet. */
  readonly #writes = new Map<string, Write>()

  constructor(reader: Reader, nowMs: number) {
    this.#reader = reader
    this.#nowMs = nowMs
  }

  run(commands: readonly EntryCommand[]): Mutation<DelayedResponse, TenantUpdate> {
    const responses = commands.map((command) => this.#apply(command))
    const effects: TenantUpdate[] = []
    for (const [tenant, head] of this.#heads) {
      if (head.lastNumber === 0 && head.messages === 0 && this.#get(partKey(tenant, PART.head)) === undefined) continue
      if (head.messages === 0) Object.assign(head, { from: null, civilFrom: undefined })
      this.#put(partKey(tenant, PART.head), encodeHead(head))
      effects.push(updateOf(tenant, head))
    }
    return { writes: [...this.#writes.values()], responses, effects }
  }

  #apply(command: EntryCommand): DelayedResponse {
    const { tenant } = command
    switch (command.type) {
      case 'add':
        return this.#add(command)
      case 'restore':
        if (this.#get(partKey(tenant, PART.message, command.id))) return { type: 'restore', outcome: 'present' }
        this.#insert(tenant, command.id, command.record)
        return { type: 'restore', outcome: 'restored' }
      case 'cancel':
        return { type: 'cancel', outcomes: this.#cancel(tenant, command.ids) }
      case 'claim':
        return this.#claim(command)
      case 'finish':
        this.#finish(tenant, command.firstNumber)
        return { type: 'finish' }
      default:
        return unreachable(command)
    }
  }

  #add({ tenant, record, delayMs, notBeforeMs, messagesMax, bytesMax, dedup }: AddCommand): DelayedResponse {
    const head = this.#head(tenant)
    if (dedup !== null && this.#isDuplicate(tenant, dedup)) return { type: 'add', outcome: 'duplicate' }
    if (head.messages >= messagesMax) return { type: 'add', outcome: 'delayedMessagesMax' }
    if (head.bytes + record.length > bytesMax) return { type: 'add', outcome: 'delayedBytesMax' }
    if (dedup !== null) this.#remember(tenant, dedup)
    // The time of log entries never goes back, so messages with one delay keep their order, whichever node took them.
    const dueMs = Math.max(Math.ceil(this.#nowMs) + delayMs, notBeforeMs)
    this.#insert(tenant, createId(dueMs, this.#takeNumbers(head, 1), record), record)
    return { type: 'add', outcome: 'stored' }
  }

  #cancel(tenant: TenantId, ids: readonly Uint8Array[]): CancelOutcome[] {
    const claimed = new Set(decodeBatch(this.#get(partKey(tenant, PART.batch)))?.ids.map(formatId))
    return ids.map((id) => {
      if (claimed.has(formatId(id))) return 'publishing'
      return this.#remove(tenant, id) ? 'cancelled' : 'absent'
    })
  }

  #claim({ tenant, messagesMax, bytesMax, now }: ClaimCommand): DelayedResponse {
    const batchKey = partKey(tenant, PART.batch)
    const unfinished = decodeBatch(this.#get(batchKey))
    if (unfinished !== null) return { type: 'claim', outcome: 'unfinished', firstNumber: unfinished.firstNumber }
    const head = this.#head(tenant)
    const ids: Uint8Array[] = []
    let bytes = 0
    this.#raiseBounds(tenant)
    const runs = now ? head : { ...head, civilFrom: undefined }
    for (const { id, value } of inDueOrder(this.#pending(), tenant, runs, now ? now.civilMs - now.clusterMs : 0)) {
      bytes += value.length
      const dueMs = dueMsOf(id)
      const isDue = dueMs < CIVIL_DUE ? dueMs <= this.#nowMs : dueMs - CIVIL_DUE <= now!.civilMs
      if (!isDue || ids.length === messagesMax) break
      if (ids.length > 0 && bytes > bytesMax) {
        crossed('delayedBatchBytesMax')
        break
      }
      ids.push(id)
    }
    if (ids.length === 0) return { type: 'claim', outcome: 'none-due', firstNumber: 0 }
    const firstNumber = this.#takeNumbers(head, ids.length)
    this.#put(batchKey, encodeBatch({ firstNumber, ids }))
    return { type: 'claim', outcome: 'claimed', firstNumber }
  }

  #finish(tenant: TenantId, firstNumber: number): void {
    const batchKey = partKey(tenant, PART.batch)
    const batch = decodeBatch(this.#get(batchKey))
    if (batch?.firstNumber !== firstNumber) return
    for (const id of batch.ids) this.#remove(tenant, id)
    this.#delete(batchKey)
    this.#raiseBounds(tenant)
  }

  /** Moves the head's lower bounds past the keys of deleted messages. */
  #raiseBounds(tenant: TenantId): void {
    const head = this.#head(tenant)
    const reader = this.#pending()
    const firstId = (from: Uint8Array, end: Uint8Array) =>
      readFirst(reader.cursor({ start: partKey(tenant, PART.message, from), end }), ({ key }) => parseKey(key).suffix)
    if (head.civilFrom) head.civilFrom = firstId(head.civilFrom, partKey(tenant, PART.message + 1)) ?? undefined
    const hasClusterRun = head.from !== null && dueMsOf(head.from) < CIVIL_DUE
    const first = hasClusterRun ? firstId(head.from!, partKey(tenant, PART.message, FIRST_CIVIL_ID)) : null
    head.from = first ?? head.civilFrom ?? null
  }

  /** Returns the first of `count` new numbers. They follow the time, so they also rise after the loss of a range. */
  #takeNumbers(head: Head, count: number): number {
    const first = Math.max(head.lastNumber + 1, Math.floor(this.#nowMs) * 1024)
    head.lastNumber = first + count - 1
    return first
  }

  #insert(tenant: TenantId, id: Uint8Array, record: Uint8Array): void {
    const head = this.#head(tenant)
    head.messages++
    head.bytes += record.length
    if (head.from === null || compareBytes(id, head.from) < 0) head.from = id
    if (dueMsOf(id) >= CIVIL_DUE && compareBytes(id, head.civilFrom ?? id) <= 0) head.civilFrom = id
    this.#put(partKey(tenant, PART.message, id), record)
  }

  #remove(tenant: TenantId, id: Uint8Array): boolean {
    const key = partKey(tenant, PART.message, id)
    const bytes = this.#get(key)?.length
    if (bytes === undefined) return false
    const head = this.#head(tenant)
    head.messages--
    head.bytes -= bytes
    this.#delete(key)
    return true
  }

  #isDuplicate(tenant: TenantId, { publisher, number }: NonNullable<AddCommand['dedup']>): boolean {
    const stored = this.#get(marksKey(tenant, publisher))
    if (stored === undefined) return false
    const { floor, seen } = decodeMarks(stored)
    return number < floor || seen.includes(number)
  }

  #remember(tenant: TenantId, dedup: NonNullable<AddCommand['dedup']>): void {
    const key = marksKey(tenant, dedup.publisher)
    const stored = this.#get(key)
    if (stored === undefined) this.#forgetStale({ start: keyAfter(key), end: partKey(tenant, PART.marks + 1) })
    const known = stored === undefined ? { floor: 0, seen: [] } : decodeMarks(stored)
    const floor = Math.max(known.floor, dedup.floor)
    const seen = [...known.seen, dedup.number].filter((number) => number >= floor).slice(-SEEN_MAX)
    this.#put(key, encodeMarks({ floor, lastMs: Math.floor(this.#nowMs), seen }))
  }

  /** The keys of marks begin with a hash, so those that follow a new one are a random sample. */
  #forgetStale(bounds: Bounds): void {
    const sample: Uint8Array[] = []
    for (const { key } of rowsOf(this.#reader.cursor(bounds))) {
      if (sample.push(new Uint8Array(key)) === MARKS_SAMPLE) break
    }
    for (const key of sample) {
      const stored = this.#get(key)
      if (stored !== undefined && this.#nowMs - decodeMarks(stored).lastMs > MARKS_MS) this.#delete(key)
    }
  }

  /** Returns a reader that also sees the writes of this entry. */
  #pending(): Reader {
    const overlay = new PendingWritesReader(this.#reader)
    overlay.add(0, [...this.#writes.values()])
    return overlay
  }

  #head(tenant: TenantId): Head {
    const head = this.#heads.get(tenant) ?? decodeHead(this.#reader.get(partKey(tenant, PART.head)))
    this.#heads.set(tenant, head)
    return head
  }

  #get(key: Uint8Array): Uint8Array | undefined {
    const write = this.#writes.get(nameOf(key))
    if (write === undefined) return this.#reader.get(key)
    return write.type === 'put' ? write.value : undefined
  }

  #put(key: Uint8Array, value: Uint8Array): void {
    this.#writes.set(nameOf(key), { type: 'put', key, value })
  }

  #delete(key: Uint8Array): void {
    this.#writes.set(nameOf(key), { type: 'delete', key })
  }
}

function nameOf(key: Uint8Array): string {
  return asBuffer(key).toString('latin1')
}
