import type { OrderKey } from './group-order.ts'

/** The settings of a declared group. They take the place of the tenant's settings. */
export interface GroupSettings {
  /** For these two, 0 means no limit (feature gate `lifted-limits`). */
  messagesMax: number
  bytesMax: number
  dropPolicy: 'oldest' | 'newest' | 'refuse'
  orderKey: OrderKey
  /** Maximum unacknowledged messages of one member. */
  window: number
  /** 0 means no limit. */
  ackTimeoutSeconds: number
  /** 0 means no limit. */
  attemptsMax: number
  /** Whether the group refuses subscriptions at QoS 0, and sends every message at QoS 1 (since 0.6.0). */
  requireAcks: boolean
  /** Whether a dead letter begins a pause, as it always does in data before 0.7.0. */
  deadLetterPause: boolean
}
