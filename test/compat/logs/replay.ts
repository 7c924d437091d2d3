/** Applies recorded logs with the current state machines. */
import { inspect } from 'node:util'
import { delayedCoprocessor } from '../../../src/delayed/store/coprocessor.ts'
import { routeCoprocessor } from '../../../src/dist/store/coprocessor.ts'
import { inboxCoprocessor } from '../../../src/inbox/store/coprocessor.ts'
import { MemoryEngine } from '../../../src/kv/engine/memory/engine.ts'
import { metaCoprocessor } from '../../../src/kv/meta/index.ts'
import type { RangeChild } from '../../../src/kv/range/apply-result.ts'
import { engineReader } from '../../../src/kv/range/boundary.ts'
import { decodeEntry } from '../../../src/kv/range/entry.ts'
import { FIRST_INDEX, Range } from '../../../src/kv/range/range.ts'
import { decodeDescriptor } from '../../../src/kv/range/schema.ts'
import type { ErasedCoprocessor, ErasedRange, ErasedResult } from '../../../src/kv/store/erased-types.ts'
import { retainCoprocessor } from '../../../src/retain/store/coprocessor.ts'
import { streamCoprocessor } from '../../../src/stream/store/coprocessor.ts'
import type { Step } from './log.ts'

export const COPROCESSORS: ReadonlyMap<string, ErasedCoprocessor> = new Map(
  [metaCoprocessor, routeCoprocessor, inboxCoprocessor, retainCoprocessor, delayedCoprocessor, streamCoprocessor].map(
    (coprocessor) => [coprocessor.service, coprocessor],
  ),
)

/** Returns the first difference from the recorded checksums, or null if there is none. */
export function replay(steps: readonly Step[], coprocessors = COPROCESSORS): string | null {
  const engine = new MemoryEngine()
  const ranges = new Map<string, ErasedRange>()
  const open = ({ descriptor, applied, streams }: Omit<RangeChild, 'streams'> & Partial<RangeChild>) => {
    const { id, service } = descriptor
    const stored = engineReader(engine, service)
    ranges.set(
      id,
      new Range({ coprocessor: coprocessors.get(service)!, descriptor, applied, stored, codec: null }, streams),
    )
  }

  for (const [id, kind, hex, checksum] of steps) {
    const bytes = Uint8Array.fromHex(hex)
    if (kind === 'bootstrap') {
      open({ descriptor: decodeDescriptor(bytes), applied: { index: FIRST_INDEX, nowMs: 0, hash: checksum } })
      continue
    }
    const range = ranges.get(id)!
    const family = range.latest.service
    let result: ErasedResult
    let commands: readonly unknown[] = []
    if (kind === 'empty') result = range.applyNothing()
    else if (kind === 'replicas') result = range.applyReplicas(decodeDescriptor(bytes).replicas)
    else {
      const entry = decodeEntry(bytes, (encoded) => coprocessors.get(family)!.decode(encoded))
      if (entry.type === 'commands') commands = entry.commands
      result = range.apply(entry, false, entry.type === 'merge-commit' ? ranges.get(entry.right.id)! : null)
    }
    if (range.halted !== null) return `Range ${id} has halted: ${range.halted}`
    if (range.applied.hash !== checksum)
      return `Entry ${result.index} of range ${id} writes other bytes. Its commands: ${inspect(commands, { depth: 3 })}`
    engine.apply({ writes: result.writes.map((write) => ({ family, write })), sync: false })
    range.persisted(result.index)
    if (result.child !== null) open(result.child)
  }
  return null
}
