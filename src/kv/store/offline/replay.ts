/** Brings the ranges of a closed store up to date, as a restarted node would: in memory, or in a salvaged copy. */

import { errorMessage } from '../../../base/errors.ts'
import { compareStarts } from '../../engine/bytes.ts'
import type { Engine, Span } from '../../engine/engine.ts'
import type { Scratch } from '../../engine/salvage/scratch.ts'
import { readFirst, rowsOf } from '../../engine/scan.ts'
import { engineReader } from '../../range/boundary.ts'
import type { RangeDescriptor, Reader } from '../../range/coprocessor.ts'
import { decodeEntry } from '../../range/entry.ts'
import { Range } from '../../range/range.ts'
import { demand, under } from '../../range/reconcile.ts'
import {
  type AppliedState,
  appliedKey,
  decodeApplied,
  decodeDescriptor,
  descriptorKey,
  keySpacePrefix,
  recordOf,
} from '../../range/schema.ts'
import type { ErasedCoprocessor, ErasedRange } from '../erased-types.ts'
import { loadStreams, storedMerge } from '../lifecycle/bootstrap.ts'
import { decodeLogEntry, decodeState, entryKey, stateKey } from '../replica/raft-schema.ts'
import { RangeLog } from '../replica/range-log.ts'
import { RESPONSE_CODEC } from '../transport/response-codec.ts'

export interface VerifiedRange {
  descriptor: RangeDescriptor
  applied: AppliedState
}

/**
 * Returns a range's data as a restarted node would have it. After a crash, the latest changes may be only in the Raft
 * log, so its committed commands are applied in memory. Nothing is written.
 */
export function readerWithLog(
  engine: Engine,
  { descriptor, applied }: VerifiedRange,
  coprocessor: ErasedCoprocessor,
): Reader {
  const stored = engineReader(engine, descriptor.service)
  try {
    const log = RangeLog.open(engine, descriptor.id)
    if (log === null || log.firstIndex() > applied.index + 1) return stored
    // An entry on the disk of a range's only replica is committed, whatever the stored commit index says.
    const last = descriptor.replicas.length === 1 ? log.lastIndex() : Math.min(log.hardState.commit, log.lastIndex())
    if (last <= applied.index) return stored
    const range = openRange(engine, { descriptor, applied }, coprocessor)
    for (const { type, data } of log.entries(applied.index + 1, last + 1, Number.POSITIVE_INFINITY)) {
      if (type === 'empty') {
        range.applyNothing()
        continue
      }
      const entry = type === 'command' ? decodeEntry(data, (bytes) => coprocessor.decode(bytes)) : null
      if (entry?.type !== 'commands' || range.halted !== null) break
      range.apply(entry)
    }
    return range.reader
  } catch {
    // The log or the range's metadata is damaged, which their own verifiers report.
    return stored
  }
}

/** Loads the state machine of a stored range. */
function openRange(
  engine: Engine,
  { descriptor, applied }: VerifiedRange,
  coprocessor: ErasedCoprocessor,
): ErasedRange {
  const stored = engineReader(engine, descriptor.service)
  const merge = storedMerge(engine, descriptor)
  const range = new Range({ coprocessor, descriptor, applied, stored, codec: RESPONSE_CODEC, merge })
  loadStreams(engine, range)
  return range
}

/** Returns the ranges of a key space whose descriptor and applied state exist, in key order. */
export function storedRanges(engine: Engine, keySpace: string): VerifiedRange[] {
  const ranges: VerifiedRange[] = []
  for (const { key } of rowsOf(engine.cursor('meta', under(keySpacePrefix(keySpace))))) {
    const { range, kind } = recordOf(key, keySpace)
    const stored = kind === 'd' ? storedRange(engine, keySpace, range) : null
    if (stored !== null) ranges.push(stored)
  }
  return ranges.sort((a, b) => compareStarts(a.descriptor, b.descriptor))
}

function storedRange(engine: Engine, keySpace: string, id: string): VerifiedRange | null {
  const [descriptor, applied] = [descriptorKey, appliedKey].map((keyOf) => engine.get('meta', keyOf(keySpace, id)))
  return descriptor && applied ? { descriptor: decodeDescriptor(descriptor), applied: decodeApplied(applied) } : null
}

/** Returns the keys of the log entries that a range has not applied. */
export function unappliedSpan({ descriptor: { id }, applied }: VerifiedRange): Span {
  return { start: entryKey(id, applied.index + 1), end: entryKey(id, Number.MAX_SAFE_INTEGER) }
}

/**
 * Applies the logs of a key space's ranges to their ends. The stored commit index lags, so an entry beyond it may have been
 * acknowledged.
 */
export async function applyLogs(
  scratch: Scratch,
  coprocessor: ErasedCoprocessor,
  failed: (range: VerifiedRange, reason: string) => void,
): Promise<void> {
  const { engine } = scratch
  // A merge needs the final state of its right range.
  for (const range of storedRanges(engine, coprocessor.service).reverse()) {
    for (let hasMore = true; hasMore; await scratch.flush()) {
      try {
        hasMore = applyBatch(scratch, coprocessor, storedRange(engine, coprocessor.service, range.descriptor.id)!)
      } catch (error) {
        failed(range, errorMessage(error))
        hasMore = false
      }
    }
  }
}

/** Returns false at the end of the log. */
function applyBatch(scratch: Scratch, coprocessor: ErasedCoprocessor, stored: VerifiedRange): boolean {
  const { engine } = scratch
  const { id, service } = stored.descriptor
  const range = openRange(engine, stored, coprocessor)
  while (!scratch.isFull) {
    const index = range.applied.index + 1
    const bytes = engine.get('raft', entryKey(id, index))
    if (bytes === undefined) {
      const state = engine.get('raft', stateKey(id))
      const hasLater = readFirst(engine.cursor('raft', unappliedSpan(range)), () => true)
      demand(
        !hasLater && (state === undefined || decodeState(state).hardState.commit < index),
        `entry ${index} is missing`,
      )
      return false
    }
    const { type, data } = decodeLogEntry(index, bytes)
    const entry = type === 'command' ? decodeEntry(data, (command) => coprocessor.decode(command)) : null
    const right = entry?.type === 'merge-commit' ? storedRange(engine, service, entry.right.id) : null
    const outcome =
      entry === null ? range.applyNothing() : range.apply(entry, false, right && openRange(engine, right, coprocessor))
    demand(range.halted === null, range.halted ?? '')
    for (const write of outcome.writes) scratch.add(service, write)
    for (const write of outcome.metaWrites) scratch.add('meta', write)
    if (outcome.merged !== null) scratch.add('meta', { type: 'delete', key: descriptorKey(service, outcome.merged.id) })
  }
  return true
}
