import type { Message } from '../../domain/message.ts'
import type { InboxKey } from '../keys.ts'

export interface WillCalls {
  /**
   * Pauses a client whose attach has found a pending will, whenever its messages could overtake that will. Resolves when
   * no will is pending or the client has left. Never rejects.
   */
  keepBehindWills(key: InboxKey, client: ReturningClient): Promise<void>
  /** Returns a client's will, or null if it has none. `dueMs` is 0 while its connection is open. */
  will(key: InboxKey): Promise<(Will & { dueMs: number }) | null>
}

export interface ReturningClient {
  reads: { pause(): void; resume(): void }
  isConnected(): boolean
  /** Resolves when the publishes of its earlier connections are routed. The wills follow those, so the pause begins then. */
  earlier?: Promise<void> | null
}

export interface Will {
  message: Message
  /** Will delay interval in seconds. The will is published earlier if the session ends first. */
  delaySeconds: number
  /** Selects the auth provider that authorizes the will when it is due: see `ClientAuth.storedListener`. */
  listener?: string
  /** The user of the connection that set the will. The session store adds it, because a retry can outlast the session. */
  sender?: string
}

/** Identifies the client that set a will message. */
export interface WillOwner extends InboxKey {
  /**
   * The user whose permission must be checked before the will is published. Null if no check is needed, either because
   * it was just made when the client disconnected, or because this is a retry of publishing the will.
   */
  user: string | null
  /** The user name that rules see. A retry may lack it if the will was stored without {@link Will.sender}. */
  sender?: string
  /** See {@link Will.listener}. */
  listener?: string | undefined
}
