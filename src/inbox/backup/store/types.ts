import type { InboxLimits, InboxSubscription } from '../../contract.ts'
import type { QueueLimits } from '../../queue/store/queue-record.ts'
import type { Session } from '../../sessions/store/session-record.ts'
import type { CommandExtension } from '../../store/extensions.ts'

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

/** Restores a session or queue from a backup. A large one is split into parts, with one command for each. */
export interface RestoreCommand {
  type: 'restore'
  extension?: CommandExtension
  key: Uint8Array
  /** The id of the backup. */
  backup: string
  /**
   * True if restoring the backup may overwrite a session that the cluster already has for this client id. A session
   * that was restored from this same backup does not count as such a conflict.
   */
  replace: boolean
  isFirst: boolean
  isLast: boolean
  /**
   * The state of the session to restore, or null if the command restores the queue of a shared subscription or a
   * connector.
   */
  session: RestoredSession | null
  subscriptions: readonly InboxSubscription[]
  entries: readonly RestoredEntry[]
}

export interface RestoredSession {
  user: string
  /** Set if the user owns the client id (since 0.4.0). */
  ownsClientId?: true
  address: string
  protocol: 3 | 4 | 5
  expirySeconds: number
  /** When the session's client disconnected, or null if it was still connected when the backup was taken. */
  disconnectedAtMs: number | null
  limits: InboxLimits
  receivedPacketIds: readonly number[]
}

export interface RestoredEntry {
  /** The entry's sequence number in the backup. */
  sequence: number
  /**
   * If this queued message was possibly sent to a client before the backup was taken, the packet id that it had.
   * Otherwise 0.
   */
  packetId: number
  /**
   * For a message in a shared subscription's queue: the member to which it was possibly sent, with `packetId`, before
   * the backup was taken. Unused for other queues.
   */
  member: string
  /** The encoded queue entry. */
  value: Uint8Array
}

/**
 * The result of restoring a session or queue. `present` means that it was already restored from this backup. `skipped`
 * means that a different one with the same name exists in the cluster.
 */
export type RestoreOutcome = 'restored' | 'replaced' | 'present' | 'skipped' | 'expired'

export interface RestoreResponse {
  type: 'restored'
  outcome: RestoreOutcome
  incarnation: number
  /**
   * The subscriptions that the caller must add to the routing table. They are returned once the last part of a session
   * has been restored.
   */
  unrouted: InboxSubscription[]
}
