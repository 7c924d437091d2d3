import type { InboxKey, InboxSubscription } from './contract.ts'
import type { InboxRanges } from './feed/types.ts'
import type { RestoreCommand, RestoreOutcome, RestoreResponse } from './store/command.ts'
import { inboxStart } from './store/schema.ts'

/** Some of the subscriptions and entries of a session, a shared group's queue or a connector's queue. */
export type RestorePart = Omit<RestoreCommand, 'type' | 'key'>

/** Maximum sessions in one query, which blocks the event loop. */
const PREVIEW_KEYS_MAX = 500

/** Writes sessions and queues from a backup. Use it only while the feature gate `backup` is open. */
export class InboxRestorer {
  readonly #ranges: InboxRanges

  constructor(ranges: InboxRanges) {
    this.#ranges = ranges
  }

  /**
   * Stores a part. The calls of one event loop turn share Raft log entries.
   * @param addRoutes is called after a session's last part, before its client may connect
   */
  async restore(
    { tenant, inbox }: InboxKey,
    part: RestorePart,
    addRoutes?: (incarnation: number, subscriptions: readonly InboxSubscription[]) => Promise<unknown>,
  ): Promise<RestoreOutcome> {
    const key = inboxStart(tenant, inbox)
    const response = await this.#ranges.mutate(key, { type: 'restore', key, ...part })
    const { outcome, incarnation, unrouted } = response as RestoreResponse
    if (unrouted.length > 0 && addRoutes !== undefined) {
      await addRoutes(incarnation, unrouted)
      await this.#ranges.mutate(key, { type: 'finish-restore', key, incarnation })
    }
    return outcome
  }

  /** Predicts the outcomes of restoring these sessions without replacing any. */
  async preview(backup: string, sessions: readonly InboxKey[]): Promise<RestoreOutcome[]> {
    const all = sessions.map(({ tenant, inbox }) => inboxStart(tenant, inbox))
    const outcomes: RestoreOutcome[] = []
    while (outcomes.length < all.length) {
      const keys = all.slice(outcomes.length, outcomes.length + PREVIEW_KEYS_MAX)
      const result = await this.#ranges.query(keys[0]!, { type: 'preview-restore', keys, backup })
      outcomes.push(...(result as { outcomes: RestoreOutcome[] }).outcomes)
    }
    return outcomes
  }
}
