/**
 * Tracks which nodes are allowed to serve the sessions in a range of the session store. A node must keep renewing that
 * right (its lease) with the range's leader. If the lease expires, the node is fenced: the range no longer lets it
 * attach clients to sessions.
 *
 * Fencing a node takes one small Raft log entry. The range's leader then marks the node's sessions as disconnected, a
 * few at a time. The node cannot attach them again, so each session is detached once and its will is handled once.
 *
 * Each range keeps its own record about each node. A node may therefore be fenced in only some ranges, until it notices
 * and registers again with a higher incarnation number.
 *
 * After a split, the new right range has no node records. It recreates them while it scans its sessions to build its
 * timer index. In a merge, a node that was fenced only in the right range is no longer fenced, because it may still be
 * serving sessions of the left range.
 */

import { BinaryWriter } from '../../base/binary.ts'
import type { Write } from '../../kv/engine/engine.ts'
import { rowsOf } from '../../kv/engine/scan.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import type { NodeCommand, Response } from './command.ts'
import { open as openRecord } from './records.ts'
import { after, nodeKey, nodesStart, textOf } from './schema.ts'
import { setSweeping } from './timer-head.ts'
import type { InboxTxn } from './transaction.ts'

export interface NodeRecord {
  /**
   * The run of the node that is currently allowed to serve this range's sessions, or 0 if none is. A run is identified
   * by its incarnation number, which increases each time the node restarts.
   */
  present: number
  /**
   * The incarnation number of the node's latest run that is treated as failed, or 0 if there is none. The range rejects
   * commands from that run and from all earlier ones.
   */
  fenced: number
  /**
   * When a node fails, the range scans its sessions in key order and marks those connected through that node as
   * disconnected. This is the key at which the scan continues, or null once it is complete.
   */
  swept: Uint8Array | null
  /**
   * True if subscriptions from an earlier run of this node still have to be removed from the routing table. That must
   * happen only once for the whole cluster, so only the session store's first range in key order is responsible for it.
   */
  owesRoutes: boolean
}

const FROM_START = Buffer.alloc(0)
const VERSION = 1

/**
 * Returns whether this run of a node is allowed to serve the range's sessions. Each restart gives a node a higher
 * incarnation number. A higher number than the recorded one is accepted and replaces it, and the earlier run is
 * rejected from then on.
 */
export function admit(txn: InboxTxn, node: string, incarnation: number): boolean {
  const record = readNode(txn, node)
  if (incarnation <= record.fenced || incarnation < record.present) return false
  if (incarnation === record.present) return true
  const before = record.present
  record.present = incarnation
  if (before > 0) beginSweep(txn, record, before)
  writeNode(txn, node, record, before > 0)
  return true
}

export function isFenced(txn: InboxTxn, node: string, incarnation: number): boolean {
  return incarnation <= readNode(txn, node).fenced
}

export function enter(txn: InboxTxn, { node, incarnation }: NodeCommand): Response {
  const before = readNode(txn, node)
  if (!admit(txn, node, incarnation)) return 'fenced'
  const record = readNode(txn, node)
  // Earlier runs of the node may have left subscriptions in the routing table, even after a clean shutdown, so schedule
  // their removal. That is needed only once, so only the session store's first range in key order does it.
  if (before.present === incarnation || !isFirst(txn) || record.owesRoutes) return 'done'
  record.fenced = Math.max(record.fenced, incarnation - 1)
  record.owesRoutes = true
  writeNode(txn, node, record, false)
  return 'done'
}

export function fence(txn: InboxTxn, { node, incarnation }: NodeCommand): Response {
  const record = readNode(txn, node)
  if (incarnation <= record.fenced) return 'none'
  if (record.present <= incarnation) record.present = 0
  beginSweep(txn, record, incarnation)
  writeNode(txn, node, record, true)
  return 'done'
}

/**
 * Records that a node has shut down cleanly. The range rejects any further commands from that run of the node (its
 * incarnation). A clean shutdown leaves no sessions attached, so the range has none to detach.
 */
export function exit(txn: InboxTxn, { node, incarnation }: NodeCommand): Response {
  const record = readNode(txn, node)
  if (record.present !== incarnation) return 'none'
  record.present = 0
  record.fenced = Math.max(record.fenced, incarnation)
  record.owesRoutes ||= isFirst(txn)
  writeNode(txn, node, record, false)
  return 'done'
}

export function routed(txn: InboxTxn, { node, incarnation }: NodeCommand): Response {
  const record = readNode(txn, node)
  if (!record.owesRoutes || record.fenced !== incarnation) return 'none'
  record.owesRoutes = false
  writeNode(txn, node, record, false)
  return 'done'
}

/**
 * Records that a node is serving sessions of this range. A range that a split has just created has no such records. It
 * rebuilds them by scanning its data, and calls this for each connected session and shared subscription member.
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
 * Returns the writes that combine the node records of two merging ranges, and store them in the left range. A node
 * record says which run of a node is allowed to serve the range's sessions.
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
 * Returns the records that a range of the session store keeps about nodes, one per node. A record says which run of the
 * node (its incarnation) is allowed to serve the range's sessions, so that a failed run can be locked out.
 */
export function readNodes(reader: Reader, rangeStart: Uint8Array | undefined): { node: string; record: NodeRecord }[] {
  const prefix = nodesStart(rangeStart)
  const cursor = reader.cursor({ start: prefix, end: after(prefix) })
  return Array.from(rowsOf(cursor), ({ key, value }) => ({ node: textOf(key, prefix), record: decodeNode(value) }))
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
 * Whether an earlier command in the current batch has changed the range's record about `node`. That record says which
 * run of the node is allowed to serve the range's sessions.
 */
export function isChanging(txn: InboxTxn, node: string): boolean {
  return txn.hasWritten(keyOf(txn, node))
}

const EMPTY_RECORD: NodeRecord = { present: 0, fenced: 0, swept: null, owesRoutes: false }

function readNode(txn: InboxTxn, node: string): NodeRecord {
  const bytes = txn.get(keyOf(txn, node))
  return bytes === undefined ? { ...EMPTY_RECORD } : decodeNode(bytes)
}

export function writeNode(txn: InboxTxn, node: string, record: NodeRecord, isFence: boolean, sessions = 0): void {
  txn.put(keyOf(txn, node), encodeNode(record))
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
