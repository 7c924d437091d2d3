import type { Message } from '../../raft/index.ts'
import type { Replica } from '../replica/replica.ts'
import type { ReplicaFinding } from './repair-port.ts'

/** Returns a finding if a message from the leader proves that a disk has forgotten entries which it had acknowledged. */
export function findRollback({ id, group, range }: Replica, message: Message): ReplicaFinding | null {
  if (message.to !== group.replica || message.term < group.term || range.halted !== null) return null
  if (message.type === 'heartbeat') {
    // A heartbeat's commit index never exceeds what its recipient has acknowledged.
    if (message.commit <= group.log.lastIndex() || message.commit <= group.status().lastIndex) return null
    return { kind: 'rollback', range: id, detail: `it has lost entry ${message.commit}, which it had acknowledged` }
  }
  const { index } = range.applied
  if (message.type !== 'append' || message.previousIndex > index) return null
  // A current leader has every committed entry, and terms never decrease along a log.
  const shared = Math.min(message.entries.length, index - message.previousIndex)
  const term = shared === 0 ? message.previousTerm : message.entries[shared - 1]!.term
  if (term <= (group.log.term(index) ?? term)) return null
  const detail = `the other voters have lost committed entries up to ${index}, because a disk of theirs was rolled back`
  return { kind: 'witness', range: id, detail }
}
