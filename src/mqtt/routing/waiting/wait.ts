import type { BackpressureReason } from '../../connection/backpressure.ts'

/**
 * Everything that a queued publish can wait for, in the order in which it meets them, with what an operator is shown. A
 * wait without a label is part of normal work. `Inbound.#mustQueue` sends a client's publish to the queue if one may apply.
 */
const LABELS = {
  // A connection's own state (`ClientPublish`).
  'earlier-connection': 'earlier-connection',
  'subscription-change': null,
  /** The refusals on its topic are being stored. */
  'stored-refusals': null,
  /** A starting node is loading the routes. */
  'first-routes': 'routing-table',
  'qos2-number': null,
  burst: 'burst',
  // A starting node has no rules yet (`CalledPublish`).
  'first-rules': null,
  // Every origin (`QueuedPublish`).
  'match-lease': 'routing-table',
  'storage-rate': 'tenant-rate',
  'heavy-turn': 'heavy-publish',
  'time-slice': null,
  // The publish stage has deferred it, because only that finds its receivers.
  broadcast: 'broadcast',
  /** Close to a quota, the size of the retained value that it replaces is read first. */
  'retained-read': 'storage-quota',
  'full-receiver': 'queue-full',
} as const satisfies Record<string, BackpressureReason | null>

export type WaitKind = keyof typeof LABELS

/** Why the first entry of a publisher's queue cannot be handled yet. */
export class Wait {
  readonly kind: WaitKind
  /** Calls `resume` once, when another attempt is worthwhile. It may return a function that cancels that. */
  readonly until: (resume: () => void) => unknown
  /** The name of the full queue, which is shown with the label. */
  readonly queue: string | undefined

  constructor(kind: WaitKind, until: Wait['until'], queue?: string) {
    this.kind = kind
    this.until = until
    this.queue = queue
  }

  /** @param promise must not reject */
  static for(kind: WaitKind, promise: Promise<unknown>): Wait {
    return new Wait(kind, (resume) => promise.then(resume))
  }

  get label(): BackpressureReason | null {
    return LABELS[this.kind]
  }
}
