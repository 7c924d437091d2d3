import type { TenantId } from '../domain/ids.ts'
import type { Message } from '../domain/message.ts'
import type { RetainRanges } from './ranges.ts'
import type { RestoreOutcome } from './store/codec.ts'
import { messageSlot, slotDigest, topicKey } from './store/schema.ts'

type Retained = { tenant: TenantId; message: Message }

/**
 * Maximum number of topics that a dry run of a restore looks up in one query. It is limited because the query blocks
 * the event loop.
 */
const PREVIEW_KEYS_MAX = 1_000

/**
 * Restores retained messages from a backup, ignoring the tenants' quotas.
 */
export class RetainRestorer {
  readonly #ranges: RetainRanges

  constructor(ranges: RetainRanges) {
    this.#ranges = ranges
  }

  /**
   * Restores retained messages from a backup, and resolves with the outcome for each.
   * @param replace whether to overwrite a topic's existing retained message if it differs, even if it is newer
   */
  restore(messages: readonly Retained[], replace: boolean): Promise<RestoreOutcome[]> {
    return new Promise((resolve, reject) => {
      const outcomes = new Array<RestoreOutcome>(messages.length)
      let pending = messages.length
      if (pending === 0) resolve(outcomes)
      const done = (error: Error | null, response: unknown, at: number) => {
        if (error !== null) return reject(error)
        outcomes[at] = (response as { outcome: RestoreOutcome }).outcome
        if (--pending === 0) resolve(outcomes)
      }
      for (const [at, { tenant, message }] of messages.entries()) {
        const key = topicKey(tenant, message.topic)
        this.#ranges.mutateWith(key, { type: 'restore', key, slot: messageSlot(message), replace }, done, undefined, at)
      }
    })
  }

  /**
   * Predicts what restoring each retained message would do, assuming that the restore does not overwrite existing
   * messages. Used for a dry run. The caller must leave out expired messages.
   */
  async preview(messages: readonly Retained[]): Promise<RestoreOutcome[]> {
    const keys = messages.map(({ tenant, message }) => topicKey(tenant, message.topic))
    const outcomes: RestoreOutcome[] = []
    while (outcomes.length < keys.length) {
      const some = keys.slice(outcomes.length, outcomes.length + PREVIEW_KEYS_MAX)
      const result = await this.#ranges.query(some[0]!, { type: 'digests', keys: some })
      for (const digest of (result as { digests: (string | null)[] }).digests) {
        if (digest === null) outcomes.push('restored')
        else
          outcomes.push(digest === slotDigest(messageSlot(messages[outcomes.length]!.message)) ? 'present' : 'skipped')
      }
    }
    return outcomes
  }
}
