import { demand, type Pass } from '../../range/reconcile.ts'
import {
  decodeLogEntry,
  decodeState,
  decodeTombstone,
  indexOf,
  type LogState,
  rangeOfKey,
  stateKey,
  tombstoneKey,
} from '../replica/raft-schema.ts'

/** A summary of one range's Raft log records, collected while scanning the column family `raft`. */
interface LogRecords {
  state: LogState | null
  /** The last log entry scanned so far, or null before the first one. */
  last: { index: number; term: number } | null
  first: number | null
  /**
   * The id of the range's local replica if it was destroyed, and otherwise null. A destroyed replica needs no Raft log.
   */
  gone: number | null
}

/**
 * Verifies all Raft logs: entries must be contiguous from the compaction point, terms must not decrease, and the log
 * must reach the applied index.
 *
 * @param applied the applied index of each initialized range
 * @param uninitialized the ranges whose replicas have no state yet
 */
export function verifyLogs(pass: Pass, applied: ReadonlyMap<string, number>, uninitialized: ReadonlySet<string>): void {
  const logs = new Map<string, LogRecords>()
  pass.visit({}, (key, value) => {
    const range = rangeOfKey(key)
    const log = logs.getOrInsert(range, { state: null, last: null, first: null, gone: null })
    const index = indexOf(key)
    if (index !== null) readEntry(log, index, value)
    else if (key.equals(tombstoneKey(range))) log.gone = decodeTombstone(value).replica
    else {
      demand(key.equals(stateKey(range)), 'Unknown kind of Raft log record')
      log.state = decodeState(value)
    }
  })
  for (const [range, log] of logs) {
    pass.check(stateKey(range), () => {
      if (uninitialized.has(range) || (log.gone !== null && log.state === null && log.last === null)) return
      const index = applied.get(range)
      demand(index !== undefined, `Found a log for range "${range}", which does not exist`)
      checkLog(log, index)
    })
  }
  for (const range of applied.keys()) {
    if (logs.has(range)) continue
    // This range has no Raft log. Report that as damage only if other ranges have one, because early FlockMQ versions
    // wrote no Raft logs at all.
    if (logs.size > 0) pass.report.damage(stateKey(range), `Range "${range}" has no log`)
  }
}

function readEntry(log: LogRecords, index: number, value: Uint8Array): void {
  const { last } = log
  const { term } = decodeLogEntry(index, value)
  log.first ??= index
  log.last = { index, term }
  if (last === null) return
  demand(index === last.index + 1, `Entry ${index} follows entry ${last.index}`)
  demand(term >= last.term, `The entry's term ${term} is lower than the previous entry's term ${last.term}`)
}

function checkLog({ state, last, first }: LogRecords, applied: number): void {
  demand(state !== null, 'The Raft log has entries but no hard state (term, vote and commit index)')
  const { hardState, compacted } = state
  const end = last ?? compacted
  demand(
    first === null || first === compacted.index + 1,
    `The log starts at entry ${first}, but was compacted up to ${compacted.index}`,
  )
  demand(end.term <= hardState.term, `The last entry's term ${end.term} exceeds the replica's term ${hardState.term}`)
  demand(hardState.commit <= end.index, `The commit index ${hardState.commit} is past the last log index ${end.index}`)
  demand(applied <= end.index, `The applied index ${applied} is past the last log index ${end.index}`)
  demand(applied >= compacted.index, `The applied index ${applied} is before the compaction point ${compacted.index}`)
}
