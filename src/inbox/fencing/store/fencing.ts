/**
 * Tracks which nodes may serve the persistent sessions stored in a range. A node must keep renewing a lease with the
 * range's leader. If the lease expires, the node is fenced: its clients can no longer open those sessions.
 *
 * Fencing takes one small Raft log entry. The leader then marks the node's sessions as disconnected, a few at a time.
 * The node cannot reopen them, so each will is handled exactly once.
 *
 * Each range decides on its own. A node may therefore be fenced in only some ranges, until it notices and registers a
 * higher incarnation number.
 *
 * A range created by a split rebuilds this state by scanning its sessions. After a merge, a node that was fenced only
 * in the right range is no longer fenced, because it may still serve sessions of the left range.
 */

import { BinaryWriter } from '../../../base/bytes/binary.ts'
import type { Write } from '../../../kv/engine/engine.ts'
import type { Reader } from '../../../kv/range/coprocessor.ts'
import type { Status } from '../../store/command.ts'
import { open as openRecord } from '../../store/records.ts'
import { after, nodeKey, nodesStart, textOf } from '../../store/schema.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import { setSweeping } from '../../timers/store/timer-head.ts'

/**
 * Grants or revokes a node's right to serve the sessions stored in a range. The right belongs to one incarnation, that
 * is, one run of the node. `key` is any key in the range.
 *
 * - `enter`: this incarnation may serve sessions from now on, and earlier ones are barred (fenced).
 * - `fence`: this incarnation may no longer serve sessions.
 * - `exit`: this incarnation has released all its sessions and is stopping.
 * - `routed`: the subscriptions of the barred incarnations have been removed from the routing table.
 * - `swept`: the barred incarnations up to this one have no session left (since 0.3.0).
 */
export interface NodeCommand {
  type: 'enter' | 'fence' | 'exit' | 'routed' | 'swept'
  key: Uint8Array
  node: string
  incarnation: number
}

export interface NodeRecord {
  /**
   * The incarnation of the node that may currently serve the sessions stored in this range, or 0 if none may. A node's
   * incarnation increases at each restart.
   */
  present: number
  /**
   * The node's highest incarnation that may no longer serve sessions, or 0 if there is none. Commands from that
   * incarnation and all earlier ones are rejected.
   */
  fenced: number
  /**
   * Null unless fenced incarnations may still have attached sessions. Otherwise the key at which the command `sweep`
   * continues its scan for them.
   */
  swept: Uint8Array | null
  /**
   * True if the routing table still holds subscriptions of an earlier incarnation of this node. Only the first range of
   * the session store removes them, so that this happens once per cluster.
   */
  owesRoutes: boolean
}

const FROM_START = Buffer.alloc(0)
const VERSION = 1

/**
 * Returns whether this incarnation of a node may serve the sessions stored in this range. A restarted node has a higher
 * incarnation. Once that one is accepted, all earlier incarnations are rejected.
 */
export function admit(txn: InboxTxn, node: string, incarnation: number): boolean {
  if (txn.admitted?.nodeIncarnation === incarnation && txn.admitted.node === node) return true
  const record = readNode(txn, node)
  if (incarnation <= record.fenced || incarnation < record.present) return false
  const before = record.present
  if (incarnation > before) {
    record.present = incarnation
    if (before > 0) beginSweep(txn, record, before)
    writeNode(txn, node, record, before > 0)
  }
  txn.admitted = { node, nodeIncarnation: incarnation }
  return true
}

export function isFenced(txn: InboxTxn, node: string, incarnation: number): boolean {
  return incarnation <= readNode(txn, node).fenced
}

export function enter(txn: InboxTxn, { node, incarnation }: NodeCommand): 'done' | 'fenced' {
  const before = readNode(txn, node)
  if (!admit(txn, node, incarnation)) return 'fenced'
  const record = readNode(txn, node)
  // Schedule the removal of subscriptions that the node's earlier incarnations left in the routing table, as even a
  // clean shutdown can. Only the first range of the session store does this, so that it happens once.
  if (before.present === incarnation || !isFirst(txn) || record.owesRoutes) return 'done'
  record.fenced = Math.max(record.fenced, incarnation - 1)
  record.owesRoutes = true
  writeNode(txn, node, record, false)
  return 'done'
}

export function fence(txn: InboxTxn, { node, incarnation }: NodeCommand): Status {
  const record = readNode(txn, node)
  if (incarnation <= record.fenced) return 'none'
  if (record.present <= incarnation) record.present = 0
  beginSweep(txn, record, incarnation)
  writeNode(txn, node, record, true)
  return 'done'
}

/**
 * Records that a node has shut down cleanly, so that further commands from that incarnation are rejected. No session
 * needs to be marked offline, because the node did that before it stopped.
 */
export function exit(txn: InboxTxn, { node, incarnation }: NodeCommand): Status {
  const record = readNode(txn, node)
  if (record.present !== incarnation) return 'none'
  record.present = 0
  record.fenced = Math.max(record.fenced, incarnation)
  record.owesRoutes ||= isFirst(txn)
  writeNode(txn, node, record, false)
  return 'done'
}

export function routed(txn: InboxTxn, { node, incarnation }: NodeCommand): Status {
  const record = readNode(txn, node)
  if (!record.owesRoutes || record.fenced !== incarnation) return 'none'
  record.owesRoutes = false
  writeNode(txn, node, record, false)
  return 'done'
}

/**
 * Records that a node serves sessions stored in this range. A range created by a split lacks these records, and
 * rebuilds them from its connected sessions and shared subscription members.
 */
export function recordHolder(txn: InboxTxn, node: string, incarnation: number): void {
  const record = readNode(txn, node)
  if (incarnation <= record.fenced) {
    if (record.swept !== null) return
    beginSweep(txn, record, record.fenced)
  } else if (record.present === 0) record.present = incarnation
  else if (incarnation === record.present) return
  else {
    beginSweep(txn, record, Math.min(incarnation, record.present))
    record.present = Math.max(incarnation, record.present)
  }
  writeNode(txn, node, record, false)
}

/**
 * When two ranges merge, combines their records of which node incarnations may serve sessions. Returns the writes that
 * store the result in the left range.
 */
export function mergeNodes(
  reader: Reader,
  left: Uint8Array | undefined,
  right: Uint8Array | undefined,
): { writes: Write[]; sweeping: boolean } {
  const own = new Map(readNodes(reader, left).map(({ node, record }) => [node, record]))
  const writes: Write[] = []
  let sweeping = false
  for (const { node, record } of readNodes(reader, right)) {
    const value = joined(own.get(node) ?? EMPTY_RECORD, record)
    sweeping ||= value.swept !== null
    writes.push({ type: 'put', key: nodeKey(left, node), value: encodeNode(value) })
  }
  return { writes, sweeping }
}

function joined(left: NodeRecord, right: NodeRecord): NodeRecord {
  const present = Math.max(left.present, right.present)
  const replaced = left.present > 0 && right.present > 0 ? Math.min(left.present, right.present) : 0
  const gone = present === 0 ? right.fenced : Math.min(right.fenced, present - 1)
  const fenced = Math.max(left.fenced, gone, replaced < present ? replaced : 0)
  const isSwept = left.swept === null && right.swept === null && fenced === left.fenced
  return { present, fenced, swept: isSwept ? null : FROM_START, owesRoutes: left.owesRoutes }
}

/**
 * Returns, for each node, the record of which incarnation may serve the sessions stored in this range. These records
 * lock out a node process that was declared failed.
 */
export function readNodes(reader: Reader, rangeStart: Uint8Array | undefined): { node: string; record: NodeRecord }[] {
  const prefix = nodesStart(rangeStart)
  // The reader that `due` gets caches the head of the last scan with both bounds, which must remain the timer index.
  const cursor = reader.cursor({ end: after(prefix) })
  try {
    const nodes: { node: string; record: NodeRecord }[] = []
    for (let found = cursor.seek(prefix); found; found = cursor.next()) {
      nodes.push({ node: textOf(cursor.key, prefix), record: decodeNode(cursor.value) })
    }
    return nodes
  } finally {
    cursor.close()
  }
}

function beginSweep(txn: InboxTxn, record: NodeRecord, incarnation: number): void {
  record.fenced = Math.max(record.fenced, incarnation)
  record.swept = FROM_START
  record.owesRoutes ||= isFirst(txn)
  setSweeping(txn, true)
}

/** Whether this range is the first one in the key space. */
function isFirst(txn: InboxTxn): boolean {
  return txn.context.boundary.start === undefined
}

export function allNodes(txn: InboxTxn): { node: string; record: NodeRecord }[] {
  const prefix = nodesStart(txn.context.boundary.start)
  return txn
    .scan({ start: prefix, end: after(prefix) })
    .map(({ key, value }) => ({ node: textOf(key, prefix), record: decodeNode(value) }))
}

function keyOf(txn: InboxTxn, node: string): Uint8Array {
  return nodeKey(txn.context.boundary.start, node)
}

/**
 * Whether an earlier command in this batch has changed the stored record that lets `node` serve sessions.
 */
export function isChanging(txn: InboxTxn, node: string): boolean {
  return txn.hasWritten(keyOf(txn, node))
}

const EMPTY_RECORD: NodeRecord = { present: 0, fenced: 0, swept: null, owesRoutes: false }

export function readNode(txn: InboxTxn, node: string): NodeRecord {
  const bytes = txn.get(keyOf(txn, node))
  return bytes === undefined ? { ...EMPTY_RECORD } : decodeNode(bytes)
}

export function writeNode(txn: InboxTxn, node: string, record: NodeRecord, isFence: boolean, sessions = 0): void {
  txn.admitted = null
  txn.put(keyOf(txn, node), encodeNode(record))
  reportNode(txn, node, record, isFence, sessions)
}

export function reportNode(txn: InboxTxn, node: string, record: NodeRecord, isFence: boolean, sessions: number): void {
  const { present, fenced, owesRoutes } = record
  txn.effects.push({ type: 'node', node, present, fenced, owesRoutes, isFence, sessions })
}

const SWEEPS = 1
const OWES_ROUTES = 2

export function encodeNode(record: NodeRecord): Uint8Array {
  const writer = new BinaryWriter(32)
  writer.u8(VERSION)
  writer.varint(record.present)
  writer.varint(record.fenced)
  writer.u8((record.swept === null ? 0 : SWEEPS) | (record.owesRoutes ? OWES_ROUTES : 0))
  if (record.swept !== null) writer.bytes(record.swept)
  return writer.finish()
}

export function decodeNode(bytes: Uint8Array): NodeRecord {
  const reading = openRecord(bytes)
  const present = reading.varint()
  const fenced = reading.varint()
  const flags = reading.u8()
  const swept = (flags & SWEEPS) === 0 ? null : Buffer.from(reading.bytes())
  return { present, fenced, swept, owesRoutes: (flags & OWES_ROUTES) !== 0 }
}
