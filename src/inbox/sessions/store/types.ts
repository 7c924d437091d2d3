import type { OfflineReason } from '../../../domain/presence.ts'
import type { InboxLimits, InboxSubscription, Will } from '../../contract.ts'
import type { Fenced, Keyed } from '../../store/command.ts'

export interface AttachCommand {
  type: 'attach'
  key: Uint8Array
  connection: string
  node: string
  /**
   * Identifies the current run of the node that the client is connecting to. The command is rejected if that run has
   * lost the right to serve sessions.
   */
  nodeIncarnation: number
  cleanStart: boolean
  expirySeconds: number
  will: Will | null
  user: string
  /** Set if the user owns the client id (since 0.4.0). */
  ownsClientId?: true
  address: string
  protocol: 3 | 4 | 5
  limits: InboxLimits
  /** Set if the connection's presence is recorded. */
  presenceRetentionSeconds?: number
  /** Set only by earlier releases: see `released-grace.ts`. */
  reportsLag?: true
}

export interface AttachResponse {
  type: 'attached'
  incarnation: number
  attachment: number
  sessionPresent: boolean
  subscriptions: InboxSubscription[]
  received: { packetId: number; number: number }[]
  ended: { incarnation: number; subscriptions: InboxSubscription[] } | null
  previous: { connection: string; node: string } | null
  /** The sequence number of the last entry in the session's queue. Nodes of earlier releases do not send it. */
  tail?: number
  /**
   * Set if the will message of this client's earlier connection is still being published. Nodes that run an older
   * release never set it.
   */
  willPending?: true
  /** Set if the resumed session was last used by another user. */
  isInherited?: true
}

/**
 * Records in a stored session that its connection has ended. `incarnation` may be 0 to match any session of the client
 * id, because the connection id already identifies the session.
 */
export interface DetachCommand extends Fenced, Keyed {
  type: 'detach'
  expirySeconds: number | null
  discardWill: boolean
  /**
   * Set if another node is marking the session offline because the client's node has died. The client's permission to
   * publish its will must then still be checked, since the dead node could not do so.
   */
  abandoned?: true
  /** Set only if the connection's presence is recorded. */
  reason?: OfflineReason
  sentUpTo: number
}
