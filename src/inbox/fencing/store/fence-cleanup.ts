import { closeMember } from '../../groups/store/group.ts'
import { detachSession } from '../../sessions/store/session.ts'
import type { Keyed, Status } from '../../store/command.ts'
import { scanInboxes } from '../../store/scan.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import { setSweeping } from '../../timers/store/timer-head.ts'
import { isHere } from '../../timers/store/timers.ts'
import { allNodes, isChanging, type NodeCommand, readNode, recordHolder, reportNode, writeNode } from './fencing.ts'
import { hasHolder } from './holders.ts'

/** Maximum number of stored sessions that one step of a sweep handles. */
export const SWEEP_SLICE = 256

/**
 * Detaches an inbox from the fenced nodes that serve it, and records the other nodes as present. The leader takes the
 * key from its holder index, which may be outdated, so only the stored records decide.
 */
export function sweepInbox(txn: InboxTxn, { key }: Keyed): Status {
  if (!isHere(txn, key)) return 'none'
  const inbox = txn.inbox(key)
  inbox.reportsHolders = true
  for (const { node, nodeIncarnation } of inbox.holders()) {
    recordHolder(txn, node, nodeIncarnation)
    const record = readNode(txn, node)
    if (detachFenced(txn, key, node, record.fenced)) reportNode(txn, node, record, false, 1)
  }
  return 'done'
}

/**
 * Ends the sweep of a node, unless its fence is not the one that the leader had seen. In that case the record is only
 * reported, so that the leader sees it.
 */
export function swept(txn: InboxTxn, { node, incarnation }: NodeCommand): Status {
  const record = readNode(txn, node)
  if (record.swept === null) return 'none'
  if (record.fenced === incarnation) record.swept = null
  writeNode(txn, node, record, false)
  if (allNodes(txn).every((each) => each.record.swept === null)) setSweeping(txn, false)
  return record.swept === null ? 'done' : 'none'
}

/**
 * Scans the next stored sessions, and detaches those of a fenced node. Only logs from before 0.3.0 have such a scan, and
 * what it writes must not change. Leaders now propose this only to end a sweep.
 */
export function sweep(txn: InboxTxn): Status {
  const nodes = allNodes(txn)
  const next = nodes.find(({ record }) => record.swept !== null)
  if (next === undefined) {
    setSweeping(txn, false)
    return 'none'
  }
  // Postpone the search for the sessions of a node whose lease expired if this batch has changed that node's lease
  // record. The search reads only stored data, so it would miss this batch's writes.
  if (isChanging(txn, next.node)) return 'none'
  const { node, record } = next
  const { start, end } = txn.context.boundary
  let left = SWEEP_SLICE
  let sessions = 0
  const from = record.swept!.length === 0 ? start : record.swept!
  record.swept = scanInboxes(txn.reader, { start: from, end }, (key, cursor) => {
    if (left-- === 0) return false
    txn.inbox(key).session.preload(cursor)
    if (detachFenced(txn, key, node, record.fenced)) sessions++
    return true
  })
  writeNode(txn, node, record, false, sessions)
  if (nodes.every((each) => each.record.swept === null)) setSweeping(txn, false)
  return 'done'
}

function detachFenced(txn: InboxTxn, key: Uint8Array, node: string, fenced: number): boolean {
  const inbox = txn.inbox(key)
  const group = inbox.isGroup ? inbox.group.get() : null
  for (const member of [...(group?.members ?? [])]) {
    if (!hasHolder(member) || member.node !== node || member.nodeIncarnation > fenced) continue
    closeMember(txn, { type: 'member-close', key, member: member.inbox, connection: member.connection })
  }
  const session = inbox.session.get()
  if (!session?.attached || session.node !== node || session.nodeIncarnation > fenced) return false
  // Treat all of the session's queued messages as possibly sent, so that they are redelivered with the DUP flag. The
  // node that served the session lost its lease without reporting which ones it had sent.
  detachSession(txn, inbox, session, { expirySeconds: null, moment: 'abandoned', sentUpTo: Number.MAX_SAFE_INTEGER })
  return true
}
