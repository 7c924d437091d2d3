import type { Engine } from '../../engine/engine.ts'
import { engineReader } from '../../range/boundary.ts'
import type { RangeDescriptor, Reader } from '../../range/coprocessor.ts'
import { decodeEntry } from '../../range/entry.ts'
import { Range } from '../../range/range.ts'
import type { AppliedState } from '../../range/schema.ts'
import type { ErasedCoprocessor } from '../erased-types.ts'
import { loadStreams, storedMerge } from '../lifecycle/bootstrap.ts'
import { RangeLog } from '../replica/range-log.ts'
import { RESPONSE_CODEC } from '../transport/response-codec.ts'

/**
 * Returns a range's data as a restarted node would have it. After a crash, the latest changes may be only in the Raft
 * log, so its committed commands are applied in memory. Nothing is written.
 */
export function readerWithLog(
  engine: Engine,
  { descriptor, applied }: { descriptor: RangeDescriptor; applied: AppliedState },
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
export function openRange(
  engine: Engine,
  { descriptor, applied }: { descriptor: RangeDescriptor; applied: AppliedState },
  coprocessor: ErasedCoprocessor,
): Range<unknown, unknown, unknown, unknown, unknown> {
  const stored = engineReader(engine, descriptor.service)
  const merge = storedMerge(engine, descriptor)
  const range = new Range({ coprocessor, descriptor, applied, stored, codec: RESPONSE_CODEC, merge })
  loadStreams(engine, range)
  return range
}
