/** The request and response of the query in `export.ts`. */
import type { InboxSubscription } from '../contract.ts'
import type { QueueLimits, Session } from './records.ts'

/** `shared` selects the queues of shared groups and connectors. */
export type ExportKind = 'sessions' | 'shared'

export interface ExportPosition {
  /** The key at which the page starts. */
  from: Uint8Array
  /** Set if the previous page ended inside the inbox whose key prefix is `from`. */
  inside: InboxPosition | null
}

/**
 * A position within one inbox. `tail` and `sentUpTo` are fixed when the inbox is first read. The export of a growing
 * queue therefore ends, and the entries that it reports as sent are at the front.
 */
export interface InboxPosition {
  incarnation: number
  tail: number
  sentUpTo: number
  /** The next subscription's filter, or null once all subscriptions have been read. */
  filter: string | null
  /** The next entry's sequence number. */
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

/** What one page contains of an inbox. */
export interface InboxPart {
  key: Uint8Array
  /** Null if an earlier page contained the beginning of the inbox. */
  start: { session: Session | null; limits: QueueLimits; receivedPacketIds: number[] } | null
  subscriptions: InboxSubscription[]
  entries: [sequence: number, packetId: number, member: string, value: Uint8Array][]
}
