import type { BackpressureReason } from '../../connection/backpressure.ts'

/** Why the first entry of a publisher's queue cannot be handled yet. */
export class Wait {
  /** What an operator is shown. Null for a wait that is part of normal work. */
  readonly reason: BackpressureReason | null
  /** Calls `resume` once, when another attempt is worthwhile. It may return a function that cancels that. */
  readonly until: (resume: () => void) => unknown
  /** The name of the full queue, if there is one. */
  readonly queue: string | undefined

  constructor(reason: Wait['reason'], until: Wait['until'], queue?: string) {
    this.reason = reason
    this.until = until
    this.queue = queue
  }

  /** @param promise must not reject */
  static for(reason: Wait['reason'], promise: Promise<unknown>): Wait {
    return new Wait(reason, (resume) => promise.then(resume))
  }
}
