import type { TenantId } from '../domain/ids.ts'
import type { Message } from '../domain/message.ts'

/** The client that published a delayed message. It is authorized again when the message is due. */
export interface DelayedSender {
  user: string
  /** Selects the auth provider that accepted the client: see `ClientAuth.storedListener`. */
  listener: string
  /** The client's IP address, or '' if it has none. */
  address: string
  /** The fingerprint of the client's certificate, or '' if it has none. */
  fingerprint: string
}

/** A message that waits for its due time. */
export interface DelayedMessage {
  tenant: TenantId
  /** 36 hexadecimal digits. A restore keeps them, unless it must move the due time to another cluster's clock. */
  id: string
  /** The due time as the id has it. `civilDueTime` converts it. */
  dueMs: number
  /** The message with its inner topic. `timestamp` is the time of the publish, and `publisher` the client id. */
  message: Message
  /** Null if the message came from the API or a plugin. */
  sender: DelayedSender | null
}

/** A delayed message without its payload and properties. */
export interface DelayedSummary extends Omit<DelayedMessage, 'message'> {
  message: Omit<Message, 'payload' | 'properties'>
  payloadBytes: number
}

export interface DelayedScan {
  /** A topic or topic filter that the inner topic must match. Null selects all, including topics that begin with `$`. */
  filter: string | null
  /** The `next` of the previous page, or null for the first page. */
  after: string | null
  /** Maximum number of matches. One call examines at most 1,000 messages, so a page may be empty and have a `next`. */
  limit: number
}

export interface DelayedUsage {
  messages: number
  bytes: number
}

/** `publishing` means that the cancellation came too late: the message is being delivered. */
export type CancelOutcome = 'cancelled' | 'publishing' | 'absent'

export type DelayedRestoreOutcome = 'restored' | 'present'
