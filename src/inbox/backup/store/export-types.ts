/** The types of the query that reads sessions and queues for a backup. `export.ts` implements it. */
import type { InboxSubscription } from '../../contract.ts'
import type { QueueLimits, Session } from '../../store/records.ts'

/**
 * What to export: `sessions` for persistent sessions, or `shared` for the queues of shared subscriptions and
 * connectors.
 */
export type ExportKind = 'sessions' | 'shared'

export interface ExportPosition {
  /** The storage key at which this page of the export starts. */
  from: Uint8Array
  /**
   * Where the next backup page continues inside the session or queue named by `from`. Null if the previous page did not
   * end partway through one.
   */
  inside: InboxPosition | null
  /** True if `from` is a partition of the group that was exported last. */
  continuesGroup?: true
}

/**
 * How far a backup has got in exporting one session or queue. Two positions are fixed when its export begins:
 * - `tail`, the end of the queue, so that the export ends even if the queue keeps growing.
 * - `sentUpTo`, the last message sent to the client, so that all messages exported as sent precede the unsent ones.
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
  /**
   * A backup may export one session or queue over several pages. This field holds its state and limits on the first of
   * those pages, and is null on the later ones.
   */
  start: { session: Session | null; limits: QueueLimits; receivedPacketIds: number[] } | null
  subscriptions: InboxSubscription[]
  entries: [sequence: number, packetId: number, member: string, value: Uint8Array][]
}
