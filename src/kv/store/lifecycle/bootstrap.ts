import { assert } from '../../../base/assert.ts'
import { compareBytes } from '../../engine/bytes.ts'
import type { ReadOptions } from '../../engine/damage.ts'
import type { Engine, Write } from '../../engine/engine.ts'
import { rowsOf } from '../../engine/scan.ts'
import type { ConfState } from '../../raft/index.ts'
import type { RangeChild } from '../../range/apply-result.ts'
import type { ClientSessions } from '../../range/client-sessions.ts'
import { KEY_SPACE_NAMES, type KeySpaceName, type RangeDescriptor } from '../../range/coprocessor.ts'
import { decodeMergeState, type MergeState, NO_MERGE } from '../../range/merge.ts'
import { FIRST_INDEX } from '../../range/range.ts'
import {
  afterPrefix,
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
  mergeKey,
  recordOf,
  streamOf,
} from '../../range/schema.ts'
import { findMarker } from '../../snapshot/index.ts'
import { recordsPrefix } from '../../snapshot/schema.ts'
import {
  decodeConfig,
  decodeTombstone,
  decodeUninitialized,
  LOSS_KEY,
  type ReplicaTombstone,
  tombstoneKey,
  type UninitializedRecord,
} from '../replica/raft-schema.ts'
import { configOf, RangeLog } from '../replica/range-log.ts'

/** The Raft term in which a newly created range starts. */
export const FIRST_TERM = 1

/** How to create a key space's initial ranges if none are stored. */
export interface InitialRanges {
  /** The keys at which the key space is initially split into ranges. */
  splits: readonly Uint8Array[]
  /**
   * The stores on which a new cluster's initial ranges are created, each with a voting replica. All of these stores
   * must be given the same list. If the list is empty, this store creates no ranges and receives its replicas from
   * other stores.
   */
  stores: readonly string[]
}

/** A replica whose stored data cannot be trusted, with the reason. */
export interface Damaged {
  descriptor: RangeDescriptor
  reason: string
}

/** A range as loaded from disk. */
export interface StoredRange {
  descriptor: RangeDescriptor
  applied: RangeChild['applied']
  log: RangeLog
}

/**
 * Loads a key space's replicas from disk. If a replica's Raft log is missing, appends the writes that create the log to
 * `meta` and `raft`.
 */
export function loadRanges(
  engine: Engine,
  keySpace: KeySpaceName,
  storeId: string,
  meta: Write[],
  raft: Write[],
): { ranges: StoredRange[]; uninitialized: UninitializedRecord[]; damaged: Damaged[] } {
  const ranges: StoredRange[] = []
  const uninitialized: UninitializedRecord[] = []
  const damaged: Damaged[] = []
  for (const row of recordsUnder(engine, keySpacePrefix(keySpace))) {
    const { kind, range: id } = recordOf(row.key, keySpace)
    if (kind === 'n') uninitialized.push(decodeUninitialized(new Uint8Array(row.value)))
    // Each descriptor record (kind `d`) describes one range to load. Skip a range whose snapshot install was
    // interrupted, because its data is incomplete.
    if (kind !== 'd' || findMarker(engine, keySpace, id) !== null) continue
    const descriptor = decodeDescriptor(new Uint8Array(row.value))
    try {
      ranges.push(withLog(engine, descriptor, storedApplied(engine, descriptor), meta, raft))
    } catch (error) {
      if (!hasOtherVoters(descriptor, storeId)) throw error
      damaged.push({ descriptor, reason: (error as Error).message })
    }
  }
  return { ranges, uninitialized, damaged }
}

/** Returns the descriptors of all initialized replicas on disk. */
export function storedDescriptors(engine: Engine, options?: ReadOptions): RangeDescriptor[] {
  const descriptors: RangeDescriptor[] = []
  for (const keySpace of KEY_SPACE_NAMES) {
    for (const { key, value } of recordsUnder(engine, keySpacePrefix(keySpace), options)) {
      if (recordOf(key, keySpace).kind === 'd') descriptors.push(decodeDescriptor(new Uint8Array(value)))
    }
  }
  return descriptors
}

/** Whether the range has a voter on another store. If so, the local replica can be dropped and rebuilt from there. */
export function hasOtherVoters({ replicas }: RangeDescriptor, storeId: string): boolean {
  return replicas.some(({ store, role }) => role === 'voter' && store !== storeId)
}

/** Loads one initialized range from disk. */
export function loadRange(engine: Engine, keySpace: KeySpaceName, id: string): StoredRange {
  const descriptor = decodeDescriptor(engine.get('meta', descriptorKey(keySpace, id))!)
  const log = RangeLog.open(engine, id)
  assert(log !== null, `Range "${id}" has no log`)
  return { descriptor, applied: storedApplied(engine, descriptor), log }
}

/** Returns the stored tombstone of the range's destroyed replica, if there is one. */
export function storedTombstone(engine: Engine, range: string): ReplicaTombstone | null {
  const stored = engine.get('raft', tombstoneKey(range))
  return stored === undefined ? null : decodeTombstone(stored)
}

/** Whether this disk has ever lost writes, which may have included whole replicas. */
export function hasLostWrites(engine: Engine): boolean {
  return engine.get('raft', LOSS_KEY) !== undefined
}

/**
 * Whether this node has ever destroyed a replica of one of the ranges created at cluster bootstrap. If so, it must not
 * bootstrap them again, because the reused replica id could vote twice in one term.
 */
export function hadInitialRanges(engine: Engine, keySpace: KeySpaceName, count: number): boolean {
  return Array.from({ length: count }, (_, i) => firstName(keySpace, i)).some(
    (id) => storedTombstone(engine, id) !== null,
  )
}

const firstName = (keySpace: KeySpaceName, i: number): string => `${keySpace}-${i + 1}`

/** Loads the range's stored progress in a merge with a neighbouring range. */
export function storedMerge(engine: Engine, { service, id }: RangeDescriptor): MergeState {
  const stored = engine.get('meta', mergeKey(service, id))
  return stored === undefined ? NO_MERGE : decodeMergeState(stored)
}

/** Loads a range's Raft configuration (its voters and learners) and the id to give to its next new replica. */
export function storedConfig(engine: Engine, descriptor: RangeDescriptor): { config: ConfState; next: number } {
  const { service, id, replicas } = descriptor
  const stored = engine.get('meta', configKey(service, id))
  if (stored !== undefined) return decodeConfig(stored)
  return { config: configOf(replicas), next: Math.max(...replicas.map(({ replica }) => replica)) + 1 }
}

export function loadStreams(engine: Engine, range: { descriptor: RangeDescriptor; streams: ClientSessions }): void {
  const { id, service } = range.descriptor
  for (const row of recordsUnder(engine, recordsPrefix(service, id))) {
    const { kind, rest } = recordOf(row.key, service)
    if (kind === 's') range.streams.load(streamOf(rest), decodeMark(row.value))
    if (kind !== 'w') continue
    const { stream, first } = answersOf(rest)
    range.streams.loadAnswers(stream, first, row.value)
  }
}

function recordsUnder(engine: Engine, prefix: Uint8Array, options?: ReadOptions): ReturnType<typeof rowsOf> {
  return rowsOf(engine.cursor('meta', { start: prefix, end: afterPrefix(prefix) }, options))
}

/**
 * Opens the range's Raft log. Data written by a version without Raft logs gets an empty log that starts at the applied
 * index.
 */
function withLog(
  engine: Engine,
  descriptor: RangeDescriptor,
  stored: RangeChild['applied'],
  meta: Write[],
  raft: Write[],
): StoredRange {
  const { id, service } = descriptor
  const log = RangeLog.open(engine, id)
  if (log !== null) return { descriptor, applied: stored, log }
  // A replica with peers always had a log. With a new one, it would forget its votes.
  assert(descriptor.replicas.length === 1, `Range "${id}" has no log`)
  const applied = { ...stored, index: Math.max(FIRST_INDEX, stored.index) }
  meta.push({ type: 'put', key: appliedKey(service, id), value: encodeApplied(applied) })
  const begun = RangeLog.begin(engine, id, applied.index, FIRST_TERM)
  raft.push(...begun.writes)
  return { descriptor, applied, log: begun.log }
}

export function storedApplied(engine: Engine, { service, id }: RangeDescriptor): RangeChild['applied'] {
  const applied = engine.get('meta', appliedKey(service, id))
  assert(applied !== undefined, `Range "${id}" has no applied state`)
  return decodeApplied(applied)
}

/** Returns the descriptors of a key space's initial ranges, with a voter on each of `stores`. */
export function initialDescriptors(keySpace: KeySpaceName, { splits, stores }: InitialRanges): RangeDescriptor[] {
  if (stores.length === 0) return []
  const keys = [...splits].sort(compareBytes)
  return Array.from({ length: keys.length + 1 }, (_, i) => ({
    id: firstName(keySpace, i),
    service: keySpace,
    epoch: { version: 1, confVersion: 1 },
    start: keys[i - 1],
    end: keys[i],
    replicas: stores.map((store, at) => ({ store, replica: at + 1, role: 'voter' })),
  }))
}

/** Creates this store's replicas of a key space's initial ranges. */
export function beginRanges(
  engine: Engine,
  keySpace: KeySpaceName,
  beginning: InitialRanges,
  meta: Write[],
  raft: Write[],
): StoredRange[] {
  const applied = { index: FIRST_INDEX, nowMs: 0, hash: 0 }
  return initialDescriptors(keySpace, beginning).map((descriptor) => {
    meta.push({ type: 'put', key: descriptorKey(keySpace, descriptor.id), value: encodeDescriptor(descriptor) })
    meta.push({ type: 'put', key: appliedKey(keySpace, descriptor.id), value: encodeApplied(applied) })
    const { log, writes } = RangeLog.begin(engine, descriptor.id, FIRST_INDEX, FIRST_TERM)
    raft.push(...writes)
    return { descriptor, applied, log }
  })
}
