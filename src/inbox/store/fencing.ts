/**
 * Tracks which nodes may have sessions attached in a range of the session store. A node that loses its lease is fenced:
 * the range no longer lets it attach sessions.
 *
 * A fence is one small log entry. The range's leader then detaches the node's sessions, a few at a time. Since the node
 * cannot attach them again, each session is detached once and its will is handled once.
 *
 * Each range keeps its own records. A node may therefore be fenced in only some ranges, until it notices and returns
 * with a new incarnation.
 *
 * After a split, the new right range has no node records. It recreates them while it builds its timer index. A merge
 * lifts a fence that only the right range had, because the node may still hold sessions in the left range.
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
   * A node gets a new incarnation number each time it restarts. This is the incarnation that may currently attach
   * sessions in this range, or 0 if none may.
   */
  present: number
  /**
   * This range treats the node's processes with this incarnation number or a lower one as failed, and rejects their
   * commands. 0 if there are none.
   */
  fenced: number
  /**
   * When a node is treated as failed, a scan detaches its sessions in key order. This is the key at which that scan
   * continues, or null once the scan is complete.
   */
  swept: Uint8Array | null
  /**
   * True if the routing table may still contain subscriptions that an earlier process of this node left behind. Only
   * one range removes them: of the ranges that store sessions, the first in key order.
   */
  owesRoutes: boolean
}

const FROM_START = Buffer.alloc(0)
const VERSION = 1

/**
 * Returns whether a node's process, identified by its incarnation number, may hold sessions in this range. A higher
 * number than before is accepted and recorded. From then on, the range rejects the previous number.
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
  // The node's earlier processes may have left subscriptions in the routing table, even after a clean shutdown.
  // Schedule their removal. Only the first range in key order does this, on behalf of all ranges.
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
 * Records in this range that a node's process, identified by its incarnation number, has shut down cleanly. The range
 * rejects any further commands from that process. No sessions need to be detached, because the process holds none.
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
 * Records that a node holds sessions in this range. A new range, such as after a split, has no such records. They are
 * recreated by the scan that rebuilds its timer index, which calls this for each connected session and shared
 * subscription member.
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
 * Each range has one record per node, which says whether that node's process may hold sessions in the range. When two
 * ranges merge, this returns the writes that combine their records in the left-hand range.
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
 * Returns a range's node records. Each says which process of a node, identified by its incarnation number, may hold
 * sessions in the range.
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
 * Whether an earlier command in the current batch has changed this range's record for `node`. The record says which of
 * the node's processes may hold sessions in the range.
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
