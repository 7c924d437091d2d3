import { compareBytes } from '../../engine/bytes.ts'
import type { Entry, Message } from '../../raft/index.ts'
import type { RangeLog } from '../replica/range-log.ts'
import type { Replica } from '../replica/replica.ts'
import type { ReplicaFinding } from './repair-port.ts'

/** Returns a finding if a message from the leader proves that a disk has forgotten entries which it had acknowledged. */
export function findRollback({ id, group, range }: Replica, message: Message): ReplicaFinding | null {
  if (message.to !== group.replica || message.term < group.term) return null
  if (message.type === 'heartbeat') {
    if (range.halted !== null) return null
    // A heartbeat's commit index never exceeds what its recipient has acknowledged.
    if (message.commit <= group.log.lastIndex() || message.commit <= group.status().lastIndex) return null
    return { kind: 'rollback', range: id, detail: `it has lost entry ${message.commit}, which it had acknowledged` }
  }
  const { index } = range.applied
  if (message.type !== 'append' || message.previousIndex > index) return null
  // A current leader has every committed entry, and terms never decrease along a log.
  const shared = Math.min(message.entries.length, index - message.previousIndex)
  const last = shared === 0 ? undefined : message.entries[shared - 1]
  const term = last?.term ?? message.previousTerm
  if (term <= (group.log.term(index) ?? term) && (last === undefined || !contradicts(group.log, last))) return null
  const detail = `the other voters have lost committed entries up to ${index}, because a disk of theirs was rolled back`
  return { kind: 'witness', range: id, detail }
}

/** A voter that has forgotten its vote can elect a second leader in one term, so equal terms prove nothing. */
function contradicts(log: RangeLog, { index, data }: Entry): boolean {
  if (index < log.firstIndex() || index > log.lastIndex()) return false
  try {
    const [own] = log.entries(index, index + 1, 0)
    return own !== undefined && compareBytes(own.data, data) !== 0
  } catch {
    // The engine or the scrub reports an entry that cannot be read.
    return false
  }
}
