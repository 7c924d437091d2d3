/** The types of the query that reads sessions and queues for a backup. `export.ts` implements it. */
import type { InboxSubscription } from '../contract.ts'
import type { QueueLimits, Session } from './records.ts'

/**
 * What to export: `sessions` for persistent sessions, or `shared` for the queues of shared subscriptions and
 * connectors.
 */
export type ExportKind = 'sessions' | 'shared'

export interface ExportPosition {
  /** The storage key at which this page of the export starts. */
  from: Uint8Array
  /**
   * Set if the previous export page ended in the middle of a session or queue: the position within it at which to
   * continue. `from` is then the key prefix of that session or queue.
   */
  inside: InboxPosition | null
}

/**
 * The progress of exporting one session or queue. The end of the queue (`tail`) and the last message sent (`sentUpTo`)
 * are recorded at the first read and not updated. The export therefore ends even if the queue keeps growing, and the
 * messages exported as sent all precede the unsent ones.
 */
export interface InboxPosition {
  incarnation: number
  tail: number
  sentUpTo: number
  /**
   * The topic filter of the next subscription to export, or null once all of the session's subscriptions are exported.
   */
  filter: string | null
  /** The sequence number of the next queued message to export. */
  sequence: number
}

export interface ExportQuery extends ExportPosition {
  type: 'export'
  kind: ExportKind
  /** The storage key at which the export of sessions and queues ends. */
  to: Uint8Array
}

export interface ExportResult {
  type: 'export'
  parts: InboxPart[]
  next: ExportPosition | null
}

/** A backup reads sessions and queues in pages. This is the part of one session or queue that one page contains. */
export interface InboxPart {
  key: Uint8Array
  /** The state and limits of the session or queue. Null if an earlier page already contained them. */
  start: { session: Session | null; limits: QueueLimits; receivedPacketIds: number[] } | null
  subscriptions: InboxSubscription[]
  entries: [sequence: number, packetId: number, member: string, value: Uint8Array][]
}
