/**
 * A range's timer index: the pending timers of its sessions, such as expiries and wills, stored in order of due time.
 *
 * The index is stored at the start of its range, so after a range split it stays with the left half. Timers of sessions
 * that have left the range are discarded when they come due, or when a tenant is deleted. The right half builds its own index from its records, a
 * batch at a time, and the index's header records the progress. Until it is complete, timers may fire late but are
 * never lost.
 *
 * Each due time is also stored in the record that it belongs to. A timer that does not match its record is stale and
 * has no effect.
 */

import { asBuffer } from '../../../base/bytes/binary.ts'
import { hashBytes } from '../../../base/bytes/hash.ts'
import { compareBytes, laterStart, within } from '../../../kv/engine/bytes.ts'
import type { Bounds, Write } from '../../../kv/engine/engine.ts'
import { readFirst, rowsOf } from '../../../kv/engine/scan.ts'
import type { Reader } from '../../../kv/range/coprocessor.ts'
import type { StepResponse } from '../../../kv/range/tenant-removal.ts'
import { mergeNodes, recordHolder } from '../../fencing/store/fencing.ts'
import { GROUP_RECORD, type SharedGroupRecord } from '../../groups/store/group-record.ts'
import { PRESENCE_RECORD } from '../../presence/store/presence-record.ts'
import { SESSION_RECORD, sessionEndMs } from '../../sessions/store/session-record.ts'
import type { Keyed } from '../../store/command.ts'
import { readRecord } from '../../store/records.ts'
import { scanInboxes } from '../../store/scan.ts'
import {
  after,
  KIND_FIRING,
  KIND_INDEX,
  rangeMetadataEnd,
  readTimer,
  readU64,
  TIMERS,
  type Timer,
  type TimerKind,
  timerHeadKey,
  timerKey,
  timersStart,
  withKind,
} from '../../store/schema.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import { decodeWill, WILL_RECORD } from '../../wills/store/will-record.ts'
import { decodeHead, encodeHead, type IndexHead, readHead, writeHead } from './timer-head.ts'

/**
 * Fires a stored timer whose deadline has passed. The timer is checked against the session's current record, so a stale
 * timer has no effect.
 */
export interface DueCommand {
  type: 'due'
  key: Uint8Array
  kind: TimerKind
  dueMs: number
  number: number
}

type TimedCommand = DueCommand | (Keyed & ({ type: 'index' } | { type: 'sweep' }))

/** Number of session or group queues that one command scans while the index of pending timers is being rebuilt. */
const INDEX_SLICE = 256
/** Number of timers that one `prune-timers` compares with their records. */
const PRUNE_SLICE = 256

const NO_KEY = Buffer.alloc(0)

export function arm(txn: InboxTxn, timer: Timer): void {
  txn.put(timerKey(txn.context.boundary.start, timer), NO_KEY)
}

export function disarm(txn: InboxTxn, timer: Timer): void {
  txn.delete(timerKey(txn.context.boundary.start, timer))
}

/**
 * Returns the number that distinguishes a new session from the client's earlier ones (its incarnation). It is higher
 * than all earlier numbers in this range, and at least the current time in units of 1/1024 ms. Using the time keeps it
 * increasing even if the client's previous session was removed or stored in another range.
 */
export function nextIncarnation(txn: InboxTxn): number {
  const head = readHead(txn)
  const incarnation = Math.max(head.incarnation + 1, txn.nowMs * 1_024)
  writeHead(txn, { ...head, incarnation })
  return incarnation
}

/**
 * Whether the session or group queue that a due timer belongs to is still in this range. If a range split has moved it
 * away, the timer is deleted without firing.
 */
export function isHere(txn: InboxTxn, start: Uint8Array): boolean {
  return within(start, txn.context.boundary)
}

/** Adds the timers of the next batch of stored sessions to the timer index that is being rebuilt. */
export function indexSlice(txn: InboxTxn): 'done' {
  const head = readHead(txn)
  if (head.covered === null) return 'done'
  const { start, end } = txn.context.boundary
  let left = INDEX_SLICE
  const covered = scanInboxes(txn.reader, { start: laterStart(head.covered, start), end }, (inbox) => {
    if (left-- === 0) return false
    armAll(txn, inbox)
    return true
  })
  writeHead(txn, { ...readHead(txn), covered })
  return 'done'
}

/**
 * Returns the writes that update the index of session timers when this range absorbs the range `right`. The index of
 * `right` is deleted, and its timers are added to this range's index later.
 */
export function mergeIndexes(reader: Reader, { start }: Bounds, right: Bounds): Write[] {
  const [own, other] = [start, right.start].map((each) => {
    const bytes = reader.get(timerHeadKey(each))
    return bytes === undefined ? null : decodeHead(bytes)
  })
  const nodes = mergeNodes(reader, start, right.start)
  if (!own && !other && nodes.writes.length === 0) return []
  const from = right.start ?? NO_KEY
  const known = own ? (own.covered ?? from) : NO_KEY
  const covered = compareBytes(known, from) < 0 ? known : from
  const sweeping = (own?.sweeping ?? false) || nodes.sweeping
  const head = { incarnation: Math.max(own?.incarnation ?? 0, other?.incarnation ?? 0), covered, sweeping }
  return [
    { type: 'deleteRange', start: withKind(Buffer.from(from), KIND_INDEX), end: rangeMetadataEnd(right.start) },
    ...nodes.writes,
    { type: 'put', key: timerHeadKey(start), value: encodeHead(head) },
  ]
}

function armAll(txn: InboxTxn, start: Buffer): void {
  for (const timer of timersOf(txn, start)) arm(txn, timer)
  const session = readRecord(txn, start, SESSION_RECORD)
  if (session?.attached) recordHolder(txn, session.node, session.nodeIncarnation)
  for (const member of readRecord(txn, start, GROUP_RECORD)?.members ?? []) {
    if (member.connection !== '') recordHolder(txn, member.node, member.nodeIncarnation)
  }
}

/** Returns the timers that an inbox's records demand. It misses changes that this batch has made through `txn.inbox`. */
export function timersOf(txn: InboxTxn, start: Uint8Array): Timer[] {
  return TIMERS.flatMap((kind) => timersOfKind(txn, start, kind))
}

function timersOfKind(txn: InboxTxn, start: Uint8Array, kind: TimerKind): Timer[] {
  const at = (dueMs = 0): Timer[] => (dueMs > 0 ? [{ dueMs, kind, number: 0, start }] : [])
  switch (kind) {
    case 'expiry': {
      const session = readRecord(txn, start, SESSION_RECORD)
      const dueMs = session === null ? Number.POSITIVE_INFINITY : sessionEndMs(session)
      return dueMs === Number.POSITIVE_INFINITY ? [] : [{ dueMs, kind, number: 0, start }]
    }
    case 'will':
      return at(readRecord(txn, start, WILL_RECORD)?.dueMs)
    case 'presence':
      return at(readRecord(txn, start, PRESENCE_RECORD)?.dueMs)
    case 'handover':
      return groupTimers(start, readRecord(txn, start, GROUP_RECORD))
    case 'firing': {
      const prefix = withKind(start, KIND_FIRING)
      return txn.scan({ start: prefix, end: after(prefix) }).map(({ key, value }) => ({
        dueMs: decodeWill(value).dueMs,
        kind,
        number: readU64(asBuffer(key), prefix.length),
        start,
      }))
    }
  }
}

/** The number of a group's timer for a probe (`aside-jobs.ts`). No entry has this sequence number. */
export const PROBE_TIMER: number = 2 ** 48

export function groupTimers(start: Uint8Array, group: SharedGroupRecord | null): Timer[] {
  const probe = { dueMs: group?.extension?.probeAtMs ?? 0, sequence: PROBE_TIMER }
  return [{ dueMs: group?.handover?.dueMs ?? 0, sequence: 0 }, probe, ...(group?.pins ?? [])]
    .filter(({ dueMs }) => dueMs > 0)
    .map(({ dueMs, sequence }) => ({ dueMs, kind: 'handover', number: sequence, start }))
}

/**
 * Deletes the stale timers among the next ones. A split leaves them, so the index is scanned only once for each
 * boundary, however many tenants are deleted. The next step is at `key` again, or in the next range.
 */
export function pruneTimers(txn: InboxTxn, { key }: Keyed): StepResponse {
  const { start, end = null } = txn.context.boundary
  const prefix = timersStart(start)
  const head = readHead(txn)
  const endHash = end === null ? 0 : hashBytes(end, 0, end.length) >>> 0
  const from = head.pruned?.endHash === endHash ? head.pruned.next : prefix
  if (from.length === 0) return { type: 'step', next: end }
  const rows = txn.scan({ start: from, end: after(prefix) }, PRUNE_SLICE + 1)
  for (const row of rows.slice(0, PRUNE_SLICE)) {
    // The record of a timer that this batch has armed is not written yet.
    if (txn.hasWritten(row.key)) continue
    const timer = readTimer(row.key, prefix)
    const demanded = isHere(txn, timer.start) ? timersOfKind(txn, timer.start, timer.kind) : []
    if (!demanded.some((each) => timerKey(start, each).equals(row.key))) txn.delete(row.key)
  }
  const next = rows[PRUNE_SLICE]?.key
  writeHead(txn, { ...head, pruned: { endHash, next: next ?? NO_KEY } })
  return { type: 'step', next: next === undefined ? end : key }
}

/**
 * Returns the commands that the range leader must propose now, such as those for session expiries and wills that are
 * due. Implements `Coprocessor.due`.
 */
export function dueCommands(reader: Reader, nowMs: number, limit: number, boundary: Bounds): TimedCommand[] {
  const index = findIndex(reader, boundary)
  if (index === null) return []
  const commands: TimedCommand[] = []
  if (index.head === null || index.head.covered !== null) commands.push({ type: 'index', key: index.rangeStart })
  if (index.head === null) return commands
  if (index.head.sweeping) commands.push({ type: 'sweep', key: index.rangeStart })
  const prefix = timersStart(index.rangeStart)
  for (const { key } of rowsOf(reader.cursor(timerBounds(prefix)))) {
    if (commands.length >= limit) break
    const { dueMs, kind, number, start } = readTimer(Buffer.from(key), prefix)
    if (dueMs > nowMs) break
    commands.push({ type: 'due', key: start, kind, dueMs, number })
  }
  return commands
}

/** Returns the commands that retry the unconfirmed wills due before `untilMs`. Reads at most `limit` timers. */
export function willRetries(reader: Reader, boundary: Bounds, untilMs: number, limit: number): TimedCommand[] {
  const prefix = timersStart(boundary.start ?? NO_KEY)
  const commands: TimedCommand[] = []
  let left = limit
  for (const { key } of rowsOf(reader.cursor(timerBounds(prefix)))) {
    const { dueMs, kind, number, start } = readTimer(Buffer.from(key), prefix)
    if (dueMs >= untilMs || left-- === 0) break
    if (kind === 'firing') commands.push({ type: 'due', key: start, kind, dueMs, number })
  }
  return commands
}

export function nextDue(reader: Reader, boundary: Bounds): number | null {
  const index = findIndex(reader, boundary)
  if (index === null) return null
  if (index.head === null || index.head.covered !== null || index.head.sweeping) return 0
  const prefix = timersStart(index.rangeStart)
  return readFirst(reader.cursor(timerBounds(prefix)), ({ key }) => readTimer(key, prefix).dueMs)
}

/**
 * Locates a range's index of session timers, such as expiries and will delays. Returns the range's start key and the
 * index's header, which is null if the index does not exist yet. Returns null if the range is empty.
 */
function findIndex(reader: Reader, { start }: Bounds): { rangeStart: Uint8Array; head: IndexHead | null } | null {
  // First try to read the header of the timer index directly by its key, because that read is cached. Opening a cursor
  // would cost 0.1 ms, and under load this function runs 50 times per second.
  const known = reader.get(timerHeadKey(start))
  if (known !== undefined) return { rangeStart: start ?? NO_KEY, head: decodeHead(known) }
  return readFirst(reader.cursor(), () => ({ rangeStart: start ?? NO_KEY, head: null }))
}

function timerBounds(prefix: Uint8Array): Bounds {
  return { start: prefix, end: after(prefix) }
}
