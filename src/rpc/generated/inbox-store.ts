// Generated from proto/flockmq/inbox/v1/inbox_store.proto by `npm run proto`. Do not edit.

/** The fields of a command that follow its fixed layout (since 0.6.0). */
export interface CommandExtension {
  /** In `declare`: the group requires acknowledgements. */
  requireAcks: boolean
  /** In `member-trim`: how many of its entries were sent at QoS 0. */
  sentAtQos0: number
  /** In `member-timeout`: the client is still connected, and `member-close` will follow when it leaves. */
  staysConnected: boolean
  /** In `member-fail`: a job becomes a dead letter only if it was sent after this partition's pause, and then begins the next. */
  checksPause: boolean
  /** In `member-fail`: the root partition's decision on whether a job may become a dead letter. */
  isPaused: boolean | null
  /** In `member-fail`: the entry stays with its member, unless it becomes a dead letter. */
  keepsAssigned: boolean
  /**
   * In `begin-pause`: how long ago the failed delivery was sent.
   * In `detach`: how much of the delay of a will has passed (since 0.8.0).
   */
  ageMs: number
  /** In `member-fail`: a job that the pause keeps from becoming a dead letter steps aside (since 0.7.0). */
  stepsAside: boolean
  /** In `declare`: the group has no pause between dead letters (since 0.7.0). */
  skipsPause: boolean
  /** In `restore`: a group's jobs take their former places in its queue. */
  keepsPlaces: boolean
  /** In `discard`: a backup that was restored into the group before can be restored again. */
  resetsRestore: boolean
  /** In `discard`: a purge keeps the entries after this one (feature gate `bounded-purge`). */
  purgeUpTo: number | null
  /** In `restore`: the auth provider of the session's user (feature gate `session-providers`). */
  provider: string | null
  /** In `restore`: the entries may be stored in packs (feature gate `packed-queues`). */
  mayPack: boolean
  /** In `receive-digest`: the message's sound digest (since 0.8.0). */
  soundDigest: number | null
  /** In `detach`: the entries after this one were not sent, except for retained messages (since 0.8.0). */
  overtakenAfter: number | null
  /** In `insert`: the size at which the queue stops, because disk space is short (feature gate `space-ceiling`). */
  ceilingBytes: number | null
  /** In `member-decline`: the entry waits for an offline member, however many do (feature gate `offline-members`). */
  keepsDeclined: boolean
  /** In `join`: the group remembers the members that it evicts (feature gate `offline-members`). */
  remembersEvicted: boolean
}

/** The command `lift-expiry` (feature gate `unlimited-queues`). */
export interface LiftExpiry {
  /** The session changes only if it has this expiry interval. */
  expirySeconds: number
}

/** The command `mark-routed` (since 0.8.0). */
export interface MarkRouted {
  /** The publish numbers of the QoS 2 publishes that were routed completely. */
  numbers: readonly number[]
}

/** The fields that follow the fixed layout of a pending subscription (since 0.8.0). */
export interface SubscriptionExtension {
  /** In the command `subscribe`: the Retain Handling of the request. */
  retainHandling: number | null
  /** In the record: the packed options of the SUBSCRIBE whose retained messages are not all sent. Absent if there is none. */
  owedOptions: number | null
  /** The last entry of the session's queue before that SUBSCRIBE. */
  earlierUpTo: number | null
  /** In the response to an attach: when the session's previous connection ended. */
  sentUntilMs: number | null
  /** In the record: as in `FilterProgress`. */
  sentUpTo: string | null
  runs: readonly RetainedRun[]
  qos0SentUpTo: string | null
}

/** The command `note-progress` (since 0.8.0). */
export interface NoteProgress {
  /** The pending subscriptions for which the closing connection has sent retained messages. */
  filters: readonly FilterProgress[]
}

/** How far a connection has come with the retained messages of a subscription. */
export interface FilterProgress {
  /** The subscription's filter. */
  filter: string
  /** Those at QoS 1 and 2 up to this topic need not be read again. "#" stands for all. */
  sentUpTo: string | null
  /** Where those that may be unacknowledged were sent. */
  runs: readonly RetainedRun[]
  /** None at QoS 0 after this topic was sent. It is empty if none was sent at all. */
  qos0SentUpTo: string | null
}

/** The retained messages of one SUBSCRIBE in a session's queue. */
export interface RetainedRun {
  /** They were sent right after this entry of the queue. */
  earlierUpTo: number | null
  /** The entry of the last one. */
  lastSequence: number | null
}

/** The fields of a group's record that follow its fixed layout (since 0.6.0). Each partition has its own. */
export interface GroupExtension {
  /** The group sends every message at QoS 1. */
  requireAcks: boolean
  /** The number of messages that were deleted after a delivery at QoS 0. */
  sentAtQos0: number
  /** When that number last rose. */
  qos0AtMs: number
  /** For each member, its connection if it has timed out and is still connected. Empty if that applies to none. */
  silentConnections: readonly string[]
  /** The length of the latest pause between dead letters. Absent if a job has succeeded since it began. */
  pauseMs: number
  /** The time at which that pause ends, or that of the first success since it began. */
  pausedUntilMs: number
  /** The group has no pause between dead letters. This field and the next two exist since 0.7.0. */
  skipsPause: boolean
  /** The jobs that have stepped aside, in the order of their latest failures. */
  aside: readonly AsideJob[]
  /** When one of them is tried again, if a member is still idle then. */
  probeAtMs: number
  /** The number of jobs that all members have declined, and a lower bound of their sequence numbers. */
  unclaimed: number
  unclaimedFrom: number
  /** For each member, one bit for each bucket of ordering keys in which it lacked a permission. */
  deniedBuckets: readonly number[]
  /** A lower bound of the dead letters' sequence numbers. */
  deadLettersFrom: number
}

/** A job that has used up its attempts during a pause between dead letters (since 0.7.0). */
export interface AsideJob {
  sequence: number
  keyHash: number | null
  /** The job is being tried again, because a member had nothing else to run. */
  isProbe: boolean
  /** The job is being tried again, because another job has succeeded. */
  isReleased: boolean
}

/** The fields that follow the failure record of a dead letter in a dead-letter queue (feature gate `dead-letter-queues`). */
export interface FailureExtension {
  /** Why the message has failed. It does not quote the payload. */
  cause: string
  /** Further text, which may quote the payload. */
  detail: string
  /** What the queue's owner needs for a retry. */
  context: string
}

/** The command `add-dead-letter` (feature gate `dead-letter-queues`). */
export interface AddDeadLetter {
  /** The dead letter, encoded as a queue entry. */
  value: Uint8Array
  /** The queue takes one dead letter with this id. */
  id: string | null
}
