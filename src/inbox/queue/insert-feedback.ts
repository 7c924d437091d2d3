import type { TenantId } from '../../domain/ids.ts'
import { messageBytes } from '../../domain/message.ts'
import type { Insert, InsertResult } from '../contract.ts'
import type { FullQueues } from './full-queues.ts'
import type { InsertDone, InsertResponse } from './insert.ts'
import type { LimitReviews } from './limit-reviews.ts'
import type { QueueCredit } from './queue-credit.ts'

/** Maximum full queues that one message makes this node watch. One stops its topic, and a broadcast may find a million. */
const WATCHED_MAX = 16
const NO_CREDITS: readonly QueueCredit[] = []

/** Charges admitted messages to their queues' credit, and acts on what the queues report. Hot path (bench: `insert`). */
export class InsertFeedback {
  readonly #fullQueues: FullQueues
  readonly #reviews: LimitReviews

  constructor(fullQueues: FullQueues, reviews: LimitReviews) {
    this.#fullQueues = fullQueues
    this.#reviews = reviews
  }

  /** Returns the callback for an insert that is about to be sent. It passes plain results to `done`. */
  track(tenant: TenantId, insert: Insert, done: InsertDone): InsertDone {
    const credits = this.#fullQueues.watches(tenant) ? this.#creditsOf(tenant, insert) : NO_CREDITS
    const bytes = credits.length === 0 ? 0 : messageBytes(insert.message)
    for (const credit of credits) credit.sent(bytes)
    return (error, responses) => {
      for (const credit of credits) credit.settled(bytes)
      done(error, responses && this.#resultsOf(tenant, insert, responses))
    }
  }

  #creditsOf(tenant: TenantId, { targets }: Insert): QueueCredit[] {
    return targets.flatMap(({ inbox, qos }) => (qos > 0 && this.#fullQueues.creditOf({ tenant, inbox })) || [])
  }

  #resultsOf(tenant: TenantId, { targets, limits, isSlice }: Insert, responses: InsertResponse[]): InsertResult[] {
    let full = isSlice ? this.#fullQueues.watched(tenant).length : 0
    for (let i = 0; i < responses.length; i++) {
      const response = responses[i]!
      if (typeof response === 'string') continue
      const { result, space, offline } = response
      const key = { tenant, inbox: targets[i]!.inbox }
      if (offline !== undefined && limits !== undefined) this.#reviews.request(key, offline, limits)
      if (space !== undefined && ((space.messages > 0 && space.bytes > 0) || full++ < WATCHED_MAX))
        this.#fullQueues.report(key, space, limits)
      responses[i] = result
    }
    return responses as InsertResult[]
  }
}
