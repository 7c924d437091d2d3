import { setBounded } from '../../base/collections/bounded-map.ts'
import { UnfinishedError } from '../../base/errors.ts'
import type { InboxKey, InboxSubscription } from '../contract.ts'
import { RELEASED_VALUE } from '../queue/store/queue-entry-codec.ts'
import type { InboxRanges } from '../ranges.ts'
import { inboxStart, ownerNameOf } from '../store/schema.ts'
import type { RestoreCommand, RestoreOutcome, RestoreResponse } from './store/types.ts'
import { StoredMessages } from './stored-messages.ts'

/**
 * One part of a session or queue that is being restored: some of its subscriptions and queued messages. A queue may
 * belong to a shared subscription or a connector.
 */
export type RestorePart = Omit<RestoreCommand, 'type' | 'key'>

type AddRoutes = (incarnation: number, subscriptions: readonly InboxSubscription[]) => Promise<unknown>

/** Maximum sessions in one query, which blocks the event loop. */
const PREVIEW_KEYS_MAX = 500
/** Maximum queues that are being merged, including those of abandoned restores. It exceeds the records of one request. */
const MERGING_MAX = 16_384

/**
 * Restores sessions and queues from a backup.
 */
export class InboxRestorer {
  readonly #ranges: InboxRanges
  /**
   * The last parts of multi-part sessions that are in flight. Adding the routes of a large session can outlast the
   * request. Its retry joins the first attempt, because each attempt holds all of the subscriptions in memory.
   */
  readonly #finishing = new Map<string, Promise<RestoreOutcome>>()
  /** What the queues had before their restore began, until their last part is merged. */
  readonly #merging = new Map<string, StoredMessages>()

  constructor(ranges: InboxRanges) {
    this.#ranges = ranges
  }

  /**
   * Restores a session or queue from a backup, one part of its data per call. Calls in the same event loop turn are
   * batched into shared Raft log entries.
   * @param addRoutes adds the session's subscriptions to the routing table. It is called after the last part, before
   * the client may connect.
   */
  restore(key: InboxKey, part: RestorePart, addRoutes?: AddRoutes): Promise<RestoreOutcome> {
    if (part.isFirst || !part.isLast || addRoutes === undefined) return this.#restore(key, part, addRoutes)
    const id = JSON.stringify([part.backup, part.replace, key.tenant, key.inbox])
    const pending =
      this.#finishing.get(id) ?? this.#restore(key, part, addRoutes).finally(() => this.#finishing.delete(id))
    this.#finishing.set(id, pending)
    return pending
  }

  /**
   * Indexes the messages that a group's or connector's queue has, for {@link merge}. A request with several queues must
   * do this for all before it merges any, so that its repetitions do not begin with a finished queue again.
   * @throws UnfinishedError if the queue is too long for one call
   */
  async prepareMerge({ tenant, inbox }: InboxKey, part: RestorePart): Promise<StoredMessages> {
    const id = mergeId({ tenant, inbox }, part)
    let stored = this.#merging.get(id)
    if (stored === undefined || (part.isFirst && stored.isUsed)) {
      stored = new StoredMessages(this.#ranges, inboxStart(tenant, inbox))
      setBounded(this.#merging, id, stored, MERGING_MAX)
    }
    const isEmpty = part.isFirst && part.isLast && part.entries.length === 0
    if (isEmpty || (await stored.index())) return stored
    const queue = JSON.stringify(ownerNameOf(inbox))
    throw new UnfinishedError(`Comparing the backup with the queue ${queue}: ${stored.indexed} messages read so far`)
  }

  /**
   * Restores one part of a group's or connector's queue, without the messages that the queue still has. Since 0.4.0.
   * @returns the outcome, and the number of messages that were left out
   */
  async merge(key: InboxKey, part: RestorePart): Promise<{ outcome: RestoreOutcome; present: number }> {
    const present = await (await this.prepareMerge(key, part)).match(part.entries)
    // An entry without a message only advances the restore mark, so a later run skips it even after its delivery.
    const entries = part.entries.map((entry) =>
      present.has(entry.sequence)
        ? { sequence: entry.sequence, packetId: 0, member: '', value: RELEASED_VALUE }
        : entry,
    )
    const outcome = await this.#restore(key, { ...part, isFirst: false, entries })
    if (part.isLast) this.#merging.delete(mergeId(key, part))
    return { outcome, present: present.size }
  }

  async #restore({ tenant, inbox }: InboxKey, part: RestorePart, addRoutes?: AddRoutes): Promise<RestoreOutcome> {
    const key = inboxStart(tenant, inbox)
    const response = await this.#ranges.mutate(key, { type: 'restore', key, ...part })
    const { outcome, incarnation, unrouted } = response as RestoreResponse
    if (unrouted.length > 0 && addRoutes !== undefined) {
      await addRoutes(incarnation, unrouted)
      await this.#ranges.mutate(key, { type: 'finish-restore', key, incarnation })
    }
    return outcome
  }

  /**
   * Returns the outcome that restoring each of these sessions would have, assuming that existing sessions are not
   * replaced. Writes nothing.
   */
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

function mergeId({ tenant, inbox }: InboxKey, { backup }: RestorePart): string {
  return JSON.stringify([backup, tenant, inbox])
}
