import { FAST_TAKEOVER } from '../kv/lease/index.ts'

/**
 * Feature gate that keeps a QoS 0 message from overtaking a session's queued messages. With it, a QoS 0 message that is
 * forwarded to another node carries the sequence number of the last queued message, which must be delivered first.
 */
export const QOS0_ORDER = 'qos0-order'

/**
 * Feature gate: clients with a clean session receive a shared subscription's messages from its stored queue. See
 * `store/group.ts`.
 */
export const TRANSIENT_MEMBERS = 'transient-members'

/** Feature gate for the queries and commands that back up and restore sessions and retained messages. */
export const BACKUP_GATE = 'backup'

export const INBOX_FEATURES: readonly string[] = [QOS0_ORDER, TRANSIENT_MEMBERS, FAST_TAKEOVER, BACKUP_GATE]
