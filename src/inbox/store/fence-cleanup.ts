import type { Response } from './command.ts'
import { allNodes, isChanging, writeNode } from './fencing.ts'
import { closeMember } from './group.ts'
import { scanInboxes } from './scan.ts'
import { detachSession } from './session.ts'
import { setSweeping } from './timer-head.ts'
import type { InboxTxn } from './transaction.ts'

/**
 * Maximum number of stored sessions that one command scans when it looks for the sessions of a node whose lease has
 * expired.
 */
const SWEEP_SLICE = 256

/** Marks the sessions of a node whose lease has expired as offline. Each call handles a limited number of sessions. */
export function sweep(txn: InboxTxn): Response {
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
    if (member.connection === '' || member.node !== node || member.nodeIncarnation > fenced) continue
    closeMember(txn, { type: 'member-close', key, member: member.inbox, connection: member.connection })
  }
  const session = inbox.session.get()
  if (!session?.attached || session.node !== node || session.nodeIncarnation > fenced) return false
  // Treat all of the session's queued messages as possibly sent, so that they are redelivered with the DUP flag. The
  // node that served the session lost its lease without reporting which ones it had sent.
  detachSession(txn, inbox, session, { expirySeconds: null, moment: 'abandoned', sentUpTo: Number.MAX_SAFE_INTEGER })
  return true
}
