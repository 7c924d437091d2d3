/** The types of the query that reads sessions and queues for a backup. `export.ts` implements it. */
import type { InboxSubscription } from '../contract.ts'
import type { QueueLimits, Session } from './records.ts'

/**
 * What to export: `sessions` for persistent sessions, or `shared` for the queues of shared subscriptions and
 * connectors.
 */
export type ExportKind = 'sessions' | 'shared'

export interface ExportPosition {
  /** The key at which the page starts. */
  from: Uint8Array
  /**
   * Where to continue within a session or queue that the previous page contained only in part. `from` is then its key
   * prefix. Null otherwise.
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
  /** The next subscription's filter, or null once all subscriptions have been read. */
  filter: string | null
  /** The sequence number of the next queued message to export. */
  sequence: number
}

export interface ExportQuery extends ExportPosition {
  type: 'export'
  kind: ExportKind
  /** The key at which the export ends. */
  to: Uint8Array
}

export interface ExportResult {
  type: 'export'
  parts: InboxPart[]
  next: ExportPosition | null
}

/** The part of one session or queue that a page of the export contains. */
export interface InboxPart {
  key: Uint8Array
  /** The state and limits of the session or queue. Null if an earlier page already contained them. */
  start: { session: Session | null; limits: QueueLimits; receivedPacketIds: number[] } | null
  subscriptions: InboxSubscription[]
  entries: [sequence: number, packetId: number, member: string, value: Uint8Array][]
}
