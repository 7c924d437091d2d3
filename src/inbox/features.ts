/**
 * Feature gate that keeps a QoS 0 message from overtaking the messages in a session's stored queue. Once it is enabled,
 * a forwarded QoS 0 message carries the sequence number of the last message in that queue. The receiving node delivers
 * the queue up to that number first.
 */
export const QOS0_ORDER = 'qos0-order'

/**
 * Feature gate that lets clients with clean sessions receive the messages that are queued on disk for a shared
 * subscription.
 */
export const TRANSIENT_MEMBERS = 'transient-members'

/** Feature gate for the queries and commands that back up and restore sessions and retained messages. */
export const BACKUP_GATE = 'backup'

/**
 * Feature gate that lets a queue keep the deduplication state of all its recent publishers, instead of at most 1,024.
 * It adds a flag to the command `insert`, and changes which state that command evicts.
 */
export const RECENT_PUBLISHERS = 'recent-publishers'

/** Feature gate that stores the name of a listener with a will. It extends the command `attach` and the will's record. */
export const WILL_LISTENER = 'will-listener'

/** Feature gate that stores the user name with a will. It adds a flag to the command `attach`, and extends the will's record. */
export const WILL_SENDER = 'will-sender'

/**
 * Feature gate that lets a leader name the sessions of a fenced node, so that no replica scans for them. It adds the
 * commands `sweep-inbox` and `swept`.
 */
export const INDEXED_SWEEP = 'indexed-sweep'

/**
 * Feature gate that lets feeds follow their consumers' speed. It extends the commands `attach`, `trim`,
 * `member-open` and `member-trim`, the responses to `trim` and `insert`, a queue's state and a group's record.
 */
export const DELIVERY_WINDOWS = 'delivery-windows'

/**
 * Feature gate for `flockmq queues`. It adds the queries `queues` and `report`, the command `discard`, the feed update
 * `edited`, and a flag of `insert` with which a queue stores its number of drops.
 */
export const QUEUE_ADMIN = 'queue-admin'

/** Feature gate for the query `stored`, which looks up the sessions of many connecting clients. */
export const SESSION_LOOKUPS = 'session-lookups'

/**
 * Feature gate for the tenant settings `orderedGroups` and `overlappingSubscriptions`. It extends the commands
 * `member-open` and `insert`, and a group's record.
 */
export const SUBSCRIPTION_SETTINGS = 'subscription-settings'

/**
 * Feature gate that stores with a session whether its user owns the client id. It adds a flag to the commands `attach` and
 * `restore`, and to the session's record. It also lets the tenant setting `sessionOwner` be stored.
 */
export const SESSION_OWNERS = 'session-owners'

/** Feature gate for the query `filling`, which names the clients that admission control prefers. */
export const FILLING_QUEUES = 'filling-queues'

/**
 * Feature gate that divides a busy group's queue. It adds the commands `divide` and `set-share`, a depth to `insert`, the
 * feed update `divided`, and a part of a group's record.
 */
export const GROUP_PARTITIONS = 'group-partitions'

/**
 * Feature gate for the tenant setting `groupOrderKeys`, and for passing on what a member may not receive. It adds the
 * command `member-decline`, and extends `member-open` and a group's record.
 */
export const GROUP_SELECTION = 'group-selection'

/** Feature gate for declared groups. It adds the commands `declare` and `undeclare`, and a part of a group's record. */
export const DECLARED_GROUPS = 'declared-groups'

/**
 * Feature gate with which offline sessions follow changed limits, full queues delete expired messages first, and queues
 * with backpressure slow their publishers. It adds the commands `review-limits` and `drop-expired`, and extends `insert`,
 * `attach`, `set-limits`, a session's record and a queue's state.
 */
export const QUEUE_UPKEEP = 'queue-upkeep'

/**
 * Feature gate that moves an ordering key only when its entries are acknowledged. It adds the command `member-timeout` and
 * the timer `handover`, and extends `member-open`, `member-decline`, a group's record and a QoS 2 assignment. It also gives
 * an ordered group of clean members a queue, through a `join` without a member.
 */
export const KEY_HANDOVER = 'key-handover'

/** Feature gate for the pause between dead letters, their own bound, and declared groups that require acknowledgements. */
export const JOB_RULES = 'job-rules'
