import { createHash } from 'node:crypto'
import { BrokerError } from '../../base/errors.ts'
import { readPartitions } from '../partitions/reports.ts'
import { partitionStart } from '../partitions/store/partitions.ts'
import { decodeEntry, isReleased } from '../queue/store/queue-entry-codec.ts'
import { type InboxRanges, queryAt } from '../ranges.ts'
import type { RestoredEntry } from './store/types.ts'

const PAGE = { limit: 2_000, bytesMax: 1024 * 1024 }
/** Maximum messages that are compared with a backup. The digest of each takes about 70 bytes of memory. */
const MESSAGES_MAX = 10_000_000
const DIGEST_BYTES = 16

/**
 * The messages and dead letters that a queue had when its restore began. They are recognized by their content and
 * timestamp, because a retry or an earlier restore may have changed their sequence numbers.
 */
export class StoredMessages {
  /** By digest, the number of copies that no entry of the backup has matched yet. */
  readonly #unmatched = new Map<string, number>()
  /** The backup's sequence numbers that have matched, so that a repeated request gets the same result. */
  readonly #matched = new Set<number>()

  /** Reads all partitions. Dead letters come last, so that a job that fails in the meantime is not missed. */
  static async read(ranges: Pick<InboxRanges, 'query'>, root: Uint8Array): Promise<StoredMessages> {
    const stored = new StoredMessages()
    for (const { division, incarnation, appended: to, deadLetters } of await readPartitions(ranges, root)) {
      const key = partitionStart(root, division?.partition ?? 0)
      for (const part of deadLetters === undefined ? [{}] : [{}, { isDead: true } as const]) {
        for (let from = 1; from <= to;) {
          const page = await queryAt(ranges, { type: 'entries', key, incarnation, from, to, ...PAGE, ...part })
          for (const value of page.values) if (!isReleased(value)) stored.#add(digestOf(value))
          from = page.examined + 1
        }
      }
    }
    return stored
  }

  /** Returns true if the queue has this entry of the backup. Each stored message matches one entry at most. */
  match({ sequence, value }: RestoredEntry): boolean {
    if (this.#matched.has(sequence)) return true
    if (this.#unmatched.size === 0 || isReleased(value)) return false
    const digest = digestOf(value)
    const copies = this.#unmatched.get(digest)
    if (copies === undefined) return false
    if (copies === 1) this.#unmatched.delete(digest)
    else this.#unmatched.set(digest, copies - 1)
    this.#matched.add(sequence)
    return true
  }

  #add(digest: string): void {
    if (this.#unmatched.size >= MESSAGES_MAX) {
      const problem = `Cannot restore into a queue that has more than ${MESSAGES_MAX} messages: drain or purge it first`
      throw new BrokerError('CONFLICT', problem)
    }
    this.#unmatched.set(digest, (this.#unmatched.get(digest) ?? 0) + 1)
  }
}

function digestOf(value: Uint8Array): string {
  const { timestamp, publisher, topic, payload } = decodeEntry(0, 0, false, value).message!
  const hash = createHash('sha256').update(`${timestamp}\0${publisher}\0${topic}\0`).update(payload)
  return hash.digest().toString('latin1', 0, DIGEST_BYTES)
}
