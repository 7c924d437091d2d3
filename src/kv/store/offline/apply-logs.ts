/** Brings the ranges in a salvaged copy of a store up to date, as a restarted node would. */
import { errorMessage } from '../../../base/errors.ts'
import { compareStarts } from '../../engine/bytes.ts'
import type { Engine, Span } from '../../engine/engine.ts'
import type { Scratch } from '../../engine/salvage/scratch.ts'
import { readFirst, rowsOf } from '../../engine/scan.ts'
import { decodeEntry } from '../../range/entry.ts'
import { demand } from '../../range/reconcile.ts'
import {
  afterPrefix,
  appliedKey,
  decodeApplied,
  decodeDescriptor,
  descriptorKey,
  recordOf,
  servicePrefix,
} from '../../range/schema.ts'
import type { ErasedCoprocessor } from '../erased-types.ts'
import { decodeLogEntry, decodeState, entryKey, stateKey } from '../replica/raft-schema.ts'
import { openRange } from './replay.ts'
import type { VerifiedRange } from './verify.ts'

/** Returns the ranges of a service whose descriptor and applied state exist, in key order. */
export function storedRanges(engine: Engine, service: string): VerifiedRange[] {
  const start = servicePrefix(service)
  const ranges: VerifiedRange[] = []
  for (const { key } of rowsOf(engine.cursor('meta', { start, end: afterPrefix(start) }))) {
    const { range, kind } = recordOf(key, service)
    const stored = kind === 'd' ? storedRange(engine, service, range) : null
    if (stored !== null) ranges.push(stored)
  }
  return ranges.sort((a, b) => compareStarts(a.descriptor, b.descriptor))
}

function storedRange(engine: Engine, service: string, id: string): VerifiedRange | null {
  const [descriptor, applied] = [descriptorKey, appliedKey].map((keyOf) => engine.get('meta', keyOf(service, id)))
  return descriptor && applied ? { descriptor: decodeDescriptor(descriptor), applied: decodeApplied(applied) } : null
}

/** Returns the keys of the log entries that a range has not applied. */
export function unappliedSpan({ descriptor: { id }, applied }: VerifiedRange): Span {
  return { start: entryKey(id, applied.index + 1), end: entryKey(id, Number.MAX_SAFE_INTEGER) }
}

/**
 * Applies the logs of a service's ranges to their ends. The stored commit index lags, so an entry beyond it may have been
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
