import type { Response } from './command.ts'
import { allNodes, isChanging, writeNode } from './fencing.ts'
import { closeMember } from './group.ts'
import { scanInboxes } from './scan.ts'
import { detachSession } from './session.ts'
import { setSweeping } from './timer-head.ts'
import type { InboxTxn } from './transaction.ts'

/**
 * When a node loses its right to serve sessions (its lease), cleanup commands search the stored sessions for those of
 * that node. One command scans at most this many.
 */
const SWEEP_SLICE = 256

/**
 * Cleans up after a node whose right to serve sessions (its lease) has expired, by marking its sessions as offline.
 * Each call handles a limited number of sessions.
 */
export function sweep(txn: InboxTxn): Response {
  const nodes = allNodes(txn)
  const next = nodes.find(({ record }) => record.swept !== null)
  if (next === undefined) {
    setSweeping(txn, false)
    return 'none'
  }
  // The scan below finds the sessions of the node whose lease has expired. It reads only stored data, so it would miss
  // writes made earlier in this batch of commands. If this batch has changed that node's lease record, postpone the
  // scan to a later batch.
  if (isChanging(txn, next.node)) return 'none'
  const { node, record } = next
  const { start, end } = txn.context.boundary
  let left = SWEEP_SLICE
  let sessions = 0
  const from = record.swept!.length === 0 ? start : record.swept!
  record.swept = scanInboxes(txn.reader, { start: from, end }, (key) => {
    if (left-- === 0) return false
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
  // The node that served this session lost its lease (its right to serve it), and never reported which queued messages
  // it had sent to the client. Treat all of them as possibly sent, so that they carry the DUP flag when they are
  // delivered again.
  detachSession(txn, inbox, session, { expirySeconds: null, moment: 'abandoned', sentUpTo: Number.MAX_SAFE_INTEGER })
  return true
}
