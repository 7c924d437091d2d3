/** Rebuilds the records that a store keeps for its ranges: descriptors, applied states, client sessions and Raft logs. */

import { subtract } from '../engine/bytes.ts'
import type { Bounds } from '../engine/engine.ts'
import { readFirst } from '../engine/scan.ts'
import { isLazyKeySpace } from '../key-spaces.ts'
import type { Entry as LogEntry } from '../raft/index.ts'
import { KEY_SPACE_NAMES, type KeySpaceName, type RangeDescriptor } from '../range/coprocessor.ts'
import { decodeEntry, type Entry, encodeEntry } from '../range/entry.ts'
import { FIRST_INDEX } from '../range/range.ts'
import { under } from '../range/reconcile.ts'
import {
  answersOf,
  appliedKey,
  configKey,
  decodeApplied,
  decodeDescriptor,
  decodeMark,
  descriptorKey,
  encodeApplied,
  encodeDescriptor,
  keySpacePrefix,
  markKey,
  recordOf,
  uninitializedKey,
} from '../range/schema.ts'
import { recordsPrefix } from '../snapshot/index.ts'
import { FIRST_TERM } from '../store/lifecycle/bootstrap.ts'
import {
  decodeConfig,
  decodeLogEntry,
  decodeState,
  encodeConfig,
  encodeLogEntry,
  encodeState,
  entryKey,
  indexOf,
  logPrefix,
  rangeOfKey,
  stateKey,
  tombstoneKey,
} from '../store/replica/raft-schema.ts'
import { configOf } from '../store/replica/range-log.ts'
import type { Mend } from './mend.ts'

export interface RangeMendOptions {
  storeId: string
  /** The time to use if no applied state is readable. */
  nowMs: number
  /** Returns the descriptors that the running store has in memory. Null while the store is closed. */
  running: ((keySpace: KeySpaceName) => readonly RangeDescriptor[]) | null
  /** For each key space that defers its writes, rewrites a batch of commands so that it is safe after a lost batch. */
  afterLostEntry: Partial<Record<KeySpaceName, (batch: Uint8Array) => Uint8Array>>
}

/** Mends the column families `meta` and `raft`, and sets the ranges and the time of `mend`. */
export function mendRanges(mend: Mend, options: RangeMendOptions): void {
  for (const keySpace of KEY_SPACE_NAMES) {
    for (const range of options.running?.(keySpace) ?? []) {
      mend.restore('meta', descriptorKey(keySpace, range.id), encodeDescriptor(range))
    }
    const ids = new Set<string>()
    for (const { key, value } of mend.rows('meta', under(keySpacePrefix(keySpace)))) {
      const { range, kind } = recordOf(key, keySpace)
      ids.add(range)
      if (kind === 'd') mend.ranges.push(decodeDescriptor(value))
      if (kind === 'a') mend.nowMs = Math.max(mend.nowMs, decodeApplied(value).nowMs)
    }
    if (mend.lost('meta', under(keySpacePrefix(keySpace))).length > 0) rebuildDescriptors(mend, keySpace, ids, options)
  }
  mend.nowMs ||= Math.floor(options.nowMs)
  for (const range of mend.ranges) {
    const { service, id } = range
    const lost = [...mend.lost('meta', under(recordsPrefix(service, id))), ...mend.lost('raft', under(logPrefix(id)))]
    if (lost.length === 0) continue
    mendApplied(mend, range, options)
    mendLog(mend, range, options)
    if (options.running === null) dropLearners(mend, range, options.storeId)
  }
}

/** Gives each span of keys that no range covers to a range whose descriptor is lost. */
function rebuildDescriptors(mend: Mend, keySpace: KeySpaceName, ids: Set<string>, { storeId }: RangeMendOptions): void {
  for (const { key } of mend.rows('raft', under(Buffer.from(`${keySpace}-`)))) ids.add(rangeOfKey(key))
  if (!isLazyKeySpace(keySpace) || readFirst(mend.reader(keySpace).cursor(), () => true)) ids.add(`${keySpace}-1`)
  const isRemoved = (id: string) => mend.reader('raft').get(tombstoneKey(id)) && !mend.reader('raft').get(stateKey(id))
  const lost = [...ids].filter(
    (id) =>
      mend.mayHaveLost('meta', descriptorKey(keySpace, id)) &&
      !isRemoved(id) &&
      !mend.reader('meta').get(uninitializedKey(keySpace, id)),
  )
  const others = mend.rangesOf(keySpace)
  const gaps = subtract({}, others)
  for (const [at, id] of lost.entries()) {
    const log = logOf(mend, id)
    // Every change of the epoch takes a log entry, so the log's length exceeds all earlier epochs.
    const later = Math.max(...others.map(({ epoch }) => epoch.version), 0) + lastIndexOf(mend, id, log) + 1
    if (lost.length > 1) {
      // It is unknown which keys each of these ranges had, so their logs cannot be applied.
      mend.clear('meta', under(recordsPrefix(keySpace, id)))
      mend.clear('raft', under(logPrefix(id)))
    }
    const gap = gaps[at]
    if (gap === undefined) continue
    // Unapplied entries are rejected unless they have the range's version.
    const index = mend.read('meta', appliedKey(keySpace, id), decodeApplied)?.index ?? 0
    const next = lost.length > 1 ? undefined : log.find((entry) => entry.index > index && entry.type === 'command')
    const replica = mend.read('meta', configKey(keySpace, id), decodeConfig)?.config.voters[0] ?? 1
    const epoch = { version: next === undefined ? later : contentOf(next).epochVersion, confVersion: later }
    const range: RangeDescriptor = {
      id,
      service: keySpace,
      epoch,
      ...gap,
      replicas: [{ store: storeId, replica, role: 'voter' }],
    }
    mend.set('meta', descriptorKey(keySpace, id), encodeDescriptor(range))
    mend.ranges.push(range)
    if (lost.length > 1) mend.recheck(keySpace, gap)
  }
}

function mendApplied(mend: Mend, { service, id }: RangeDescriptor, { afterLostEntry }: RangeMendOptions): void {
  let { nowMs } = mend
  for (const { key, value } of mend.rows('meta', under(recordsPrefix(service, id)))) {
    const { kind, rest } = recordOf(key, service)
    if (kind === 's') nowMs = Math.max(nowMs, decodeMark(value).nowMs)
    if (kind === 'w' && !mend.reader('meta').get(markKey(service, id, answersOf(rest).stream)))
      mend.set('meta', key, null)
  }
  if (mend.reader('meta').get(appliedKey(service, id)) !== undefined) return
  // A single voter stores an entry together with its results, unless it defers them. Then the last commands are applied
  // again, and the client sessions recognize those whose results are stored.
  const log = logOf(mend, id)
  let index = lastIndexOf(mend, id, log)
  if (afterLostEntry[service] !== undefined && !hasLostMarks(mend, service, id)) {
    for (const entry of log.reverse()) {
      if (entry.index !== index || entry.type !== 'command' || contentOf(entry).type !== 'commands') break
      index--
    }
  }
  mend.set('meta', appliedKey(service, id), encodeApplied({ index, nowMs, hash: 0 }))
}

/** Replaces each lost entry by an empty one, and rebuilds the hard state. */
function mendLog(mend: Mend, { service, id }: RangeDescriptor, { afterLostEntry }: RangeMendOptions): void {
  const applied = mend.read('meta', appliedKey(service, id), decodeApplied)!.index
  const log = logOf(mend, id)
  const state = mend.read('raft', stateKey(id), decodeState) ?? {
    // No range has had more than one election per second, so this term exceeds the lost one.
    hardState: { term: Math.max(log.at(-1)?.term ?? 0, Math.ceil(mend.nowMs / 1_000)), vote: null, commit: applied },
    compacted: { index: Math.min(applied, (log[0]?.index ?? Infinity) - 1), term: log[0]?.term ?? FIRST_TERM },
  }
  mend.set('raft', stateKey(id), encodeState(state))
  const entries = new Map(log.map((entry) => [entry.index, entry]))
  const lostIndexes = mend.lost('raft', entryBounds(id)).map(({ key }) => (key && indexOf(key)) ?? 0)
  let last = Math.max(applied, lastIndexOf(mend, id, log))
  while (lostIndexes.includes(last + 1)) last++
  const lacksMarks = hasLostMarks(mend, service, id)
  let { term } = state.compacted
  let isAfterLoss = false
  for (let index = state.compacted.index + 1; index <= last; index++) {
    let entry = entries.get(index)
    if (entry === undefined) {
      entry = { index, term, type: 'empty', data: new Uint8Array(0), change: null }
      isAfterLoss ||= index > applied
    } else if (index > applied && entry.type === 'command' && (isAfterLoss || lacksMarks)) {
      entry = withoutPredecessors(entry, isAfterLoss ? afterLostEntry[service] : undefined)
    }
    term = entry.term
    if (entry !== entries.get(index)) mend.set('raft', entryKey(id, index), encodeLogEntry(entry))
  }
}

/** Rewrites an entry so that the range does not reject its commands for a gap in their sequence numbers. */
function withoutPredecessors(entry: LogEntry, rewrite = (batch: Uint8Array): Uint8Array => batch): LogEntry {
  const content = contentOf(entry)
  if (content.type !== 'commands') return entry
  const runs = content.runs.map((run) => ({ ...run, previous: 0 }))
  return { ...entry, data: encodeEntry({ ...content, runs }, () => rewrite(content.commands[0]!)) }
}

/** Learners may have entries that the rebuilt log lacks. The balancer adds them again, and they get a snapshot. */
function dropLearners(mend: Mend, range: RangeDescriptor, storeId: string): void {
  const { service, id, epoch } = range
  const replicas = range.replicas.filter(({ store }) => store === storeId)
  const stored = mend.read('meta', configKey(service, id), decodeConfig)
  const next = stored?.next ?? Math.max(...range.replicas.map(({ replica }) => replica)) + epoch.confVersion
  const changed = { ...range, replicas, epoch: { ...epoch, confVersion: epoch.confVersion + 1 } }
  mend.set('meta', descriptorKey(service, id), encodeDescriptor(changed))
  mend.set('meta', configKey(service, id), encodeConfig(configOf(replicas), next))
}

function hasLostMarks(mend: Mend, keySpace: KeySpaceName, id: string): boolean {
  return mend.lost('meta', under(markKey(keySpace, id, ''))).length > 0
}

function entryBounds(id: string): Bounds {
  return { start: entryKey(id, 0), end: entryKey(id, Number.MAX_SAFE_INTEGER) }
}

function logOf(mend: Mend, id: string): LogEntry[] {
  return Array.from(mend.rows('raft', entryBounds(id)), ({ key, value }) => decodeLogEntry(indexOf(key)!, value))
}

function lastIndexOf(mend: Mend, id: string, log: readonly LogEntry[]): number {
  const state = mend.read('raft', stateKey(id), decodeState)
  return Math.max(FIRST_INDEX, log.at(-1)?.index ?? 0, state?.compacted.index ?? 0, state?.hardState.commit ?? 0)
}

/** Decodes an entry, whose only command is then the encoded batch. */
function contentOf({ data }: LogEntry): Entry<Uint8Array> {
  return decodeEntry(data, (batch) => [batch])
}

const RECORD_NAMES: Record<string, string> = {
  d: 'descriptor',
  a: 'applied state',
  c: 'Raft configuration',
  s: 'client session',
  w: 'cached responses',
  m: 'merge state',
}

export function nameRangeRecord(key: Uint8Array): string {
  const { range, kind } = recordOf(key, rangeOfKey(key))
  return `${RECORD_NAMES[kind] ?? 'record'} of range ${JSON.stringify(range)}`
}

export function nameLogRecord(key: Uint8Array): string {
  const index = indexOf(key)
  return `${index === null ? 'Raft state' : `Raft log entry ${index}`} of range ${JSON.stringify(rangeOfKey(key))}`
}
