import { compareUtf16 } from '../../base/collections/top-k.ts'
import type { TenantId } from '../../domain/ids.ts'

export const QUEUE_KINDS = ['session', 'group', 'dead-letters'] as const
export type QueueKind = (typeof QUEUE_KINDS)[number]
export const QUEUE_SORTS = ['messages', 'bytes', 'fill', 'age', 'dropped'] as const
export type QueueSort = (typeof QUEUE_SORTS)[number]

/** A group or a connected session is stuck once its messages have waited this long without any acknowledgement. */
export const STUCK_SECONDS = 60
/** A queue is listed as a problem for this long after it has dropped a message, or has sent one at QoS 0. */
const LOSS_WARNING_MS = 24 * 3_600_000
/** Maximum queues in a list of the largest. */
export const LARGEST_MAX = 3
/** Maximum queues in a list of problems. */
export const PROBLEMS_MAX = 20

export interface QueueSelection {
  kind: QueueKind | null
  sort: QueueSort
  limit: number
}

/** Reads a tenant's queues that are furthest behind in one range, or one queue with its members. */
export type QueuesQuery = QueueSelection & { tenant: string }

export interface ProblemsResult {
  type: 'problems'
  queues: { tenant: TenantId; report: QueueReport }[]
  /** The queues that store the most bytes. A leader of release 0.8.0 reports none. */
  largest?: ProblemsResult['queues']
  more: boolean
}

export interface BacklogResult {
  type: 'queues'
  queues: QueueReport[]
  /** True if the range has further queues that match. */
  more: boolean
  /** True while the index is being filled, so that deep queues may be missing. */
  indexing: boolean
  /** The end of the range, or null for the last one. */
  end: Uint8Array | null
}

/** Messages per second. */
export interface QueueRates {
  inPerSecond: number
  outPerSecond: number
  droppedPerSecond: number
}

/** The conditions for which a queue needs an operator. */
export interface QueueProblems {
  stuck: boolean
  /** True while the queue refuses publishers, because it is full or at its ceiling. */
  refusing: boolean
  /** True while disk space is short, and the queue has reached its tenant's ceiling. */
  atCeiling: boolean
  deadLetters: number
  /** True if a group has recently sent a queued message at QoS 0, and still does not require acknowledgements. */
  usesQos0: boolean
  /** True if the queue was full and has recently dropped a message. */
  overflowed: boolean
  /** True if an offline session has a large backlog that still grows. */
  growing: boolean
  /** True if an offline session has a backlog, and will soon expire. */
  expiring: boolean
}

export function isRecentLoss(atMs: number, nowMs: number): boolean {
  return atMs > 0 && nowMs - atMs < LOSS_WARNING_MS
}

/** A leader of an earlier release reports no problems. */
export interface QueueReport extends QueueRates, Partial<QueueProblems> {
  /** The client id, the shared subscription as clients write it, or the name of a dead-letter queue. */
  name: string
  kind: QueueKind
  incarnation: number
  /** The number of messages that were ever appended. */
  appended: number
  /** No message has a lower sequence number. */
  firstSequence: number
  messages: number
  messagesMax: number
  bytes: number
  /** Dead letters count against the limits, but are not part of `messages` and `bytes`. */
  deadLetterBytes?: number
  /** Set if dead letters do not count against the limits. */
  hasJobRules?: true
  /** Set if such a queue has the policy `refuse`. */
  refuses?: true
  bytesMax: number
  fill: number
  oldestAgeSeconds: number
  dropped: number
  /** The messages that have left a group without an acknowledgement, because they were sent at QoS 0. */
  sentAtQos0?: number
  /** Set only for a declared group. */
  ackTimeoutSeconds?: number
  /** The end of a declared group's pause between dead letters, while one is running. */
  pausedUntilMs?: number
  /** Set only for an offline session. */
  offlineSeconds?: number
  /** Set only for an offline session that has an expiry. */
  expiresInSeconds?: number
  /** The number of connected consumers. */
  consumers: number
  /** The messages that are assigned to a group's members. Null for a session, whose node alone knows what it has sent. */
  unacknowledged: number | null
  members: QueueMember[]
  /** Set in the report of one partition of a divided queue. Its limits are those of the whole group. */
  division?: { partition: number; children: number[]; share: number; messagesMax: number; bytesMax: number }
}

/** A whole queue, with the reports of its partitions in their order. An undivided queue has one. */
export interface WholeQueue extends Omit<QueueReport, 'division' | keyof QueueProblems>, QueueProblems {
  partitions: QueueReport[]
}

export interface QueueMember {
  client: string
  persistent: boolean
  /** Null while the member is offline. */
  node: string | null
  unacknowledged: number | null
}

/** Puts connected members first, and of these the ones with the most unacknowledged messages. */
export function liveFirst(a: QueueMember, b: QueueMember): number {
  return Number(a.node === null) - Number(b.node === null) || (b.unacknowledged ?? 0) - (a.unacknowledged ?? 0)
}

const SORT_FIELDS = {
  messages: 'messages',
  bytes: 'bytes',
  fill: 'fill',
  age: 'oldestAgeSeconds',
  dropped: 'dropped',
} as const
type Sortable = { name: string; messages: number; deadLetterBytes?: number | null } & Record<
  (typeof SORT_FIELDS)[QueueSort],
  number | null
>

/** Returns a comparator that puts the queue that is furthest behind first. */
export function furthestBehind(sort: QueueSort): (a: Sortable, b: Sortable) => number {
  const field = SORT_FIELDS[sort]
  const measure = (queue: Sortable): number =>
    (queue[field] ?? 0) + (sort === 'bytes' ? (queue.deadLetterBytes ?? 0) : 0)
  return (a, b) => measure(b) - measure(a) || b.messages - a.messages || compareUtf16(a.name, b.name)
}
