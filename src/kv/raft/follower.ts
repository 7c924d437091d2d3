import { Membership } from './conf-change.ts'
import type { AppendMessage, HeartbeatMessage, SnapshotMessage } from './contract.ts'
import { reportFloor } from './election.ts'
import type { RaftState } from './state.ts'

/** Handles an append from the leader. The acknowledgement is sent once the entries are on disk. */
export function handleAppend(replica: RaftState, message: AppendMessage): void {
  const { log } = replica
  const { previousIndex, previousTerm, entries } = message
  if (!inSequence(message)) return
  let last = log.commit
  if (previousIndex >= log.commit) {
    if (!log.matches(previousIndex, previousTerm)) return refuse(replica, message)
    last = log.extend(previousIndex, entries)
    log.commitTo(Math.min(message.commit, last))
  }
  if (message.answer === 'none') return
  const { id: from, term, out } = replica
  if (message.answer === 'received') out.send({ type: 'received', from, to: message.from, term, index: last })
  respond(replica, message.from, true, last)
}

/**
 * Handles a heartbeat from the leader. The response needs no disk write and is sent immediately. A follower that goes
 * idle (quiesces) on this heartbeat sends none.
 */
export function handleHeartbeat(replica: RaftState, message: HeartbeatMessage): void {
  const { log, id, term } = replica
  if (message.commit <= log.lastIndex) log.commitTo(message.commit)
  else answerEmpty(replica, message)
  replica.quiescent = message.quiesce && log.commit === message.commit && log.lastIndex === message.commit
  if (replica.quiescent) return
  replica.out.send({ type: 'heartbeat-answer', from: id, to: message.from, term, round: message.round })
}

/**
 * Handles a snapshot from the leader, once its data has been received. The snapshot is installed only if this
 * follower's log lacks the snapshot's last entry.
 */
export function handleSnapshot(replica: RaftState, message: SnapshotMessage): void {
  const { log, floor } = replica
  const { snapshot } = message
  if (snapshot.index < floor.index) return
  if (snapshot.index > log.commit) {
    if (log.matches(snapshot.index, snapshot.term)) log.commitTo(snapshot.index)
    else {
      log.restore(snapshot)
      replica.membership = new Membership(snapshot.config)
    }
  }
  respond(replica, message.from, true, log.commit)
}

/** Rejects a message from an earlier term, so that the sender learns the current term. */
export function rejectStaleTerm(replica: RaftState, to: number): void {
  respond(replica, to, false, 0)
}

/** Sends an append response, once the writes that are in flight are on disk. */
function respond(
  { id: from, term, out }: RaftState,
  to: number,
  accepted: boolean,
  index: number,
  hintIndex = 0,
  hintTerm = 0,
): void {
  out.sendAfterPersist({ type: 'append-answer', from, to, term, accepted, index, hintIndex, hintTerm })
}

/**
 * Responds to a heartbeat with a rejection if this follower's log is empty, as it is after the follower has deleted it
 * to install a snapshot. The leader thus learns that the entries which this follower once acknowledged are gone.
 */
function answerEmpty(replica: RaftState, { from: to, commit: index }: HeartbeatMessage): void {
  if (replica.log.lastIndex === 0) respond(replica, to, false, index)
}

/**
 * Rejects an append, with a hint that lets the leader skip a whole term of conflicting entries. Source: Raft paper, end
 * of 5.3.
 */
function refuse(replica: RaftState, message: AppendMessage): void {
  const { log, floor } = replica
  if (floor.index > Math.max(message.commit, log.commit)) reportFloor(replica, message.from)
  const hint = log.lastNotAbove(message.previousIndex, message.previousTerm)
  respond(replica, message.from, false, message.previousIndex, hint.index, hint.term)
}

/**
 * Whether the entries have consecutive indexes and valid terms. This is network input, so a bad append is dropped
 * rather than asserted.
 */
function inSequence({ previousIndex, previousTerm, term, entries }: AppendMessage): boolean {
  let before = previousTerm
  for (let at = 0; at < entries.length; at++) {
    const entry = entries[at]!
    if (entry.index !== previousIndex + 1 + at || entry.term < before || entry.term > term) return false
    before = entry.term
  }
  return true
}
