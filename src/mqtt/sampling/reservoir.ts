import type { Random } from '../../base/time/clock.ts'
import { topicMatches } from '../../domain/topic.ts'
import type { PublicationSource } from '../routing/publication.ts'
import { type Excerpt, excerptOf } from './excerpt.ts'

/** Maximum messages in one sample. */
export const SAMPLE_MESSAGES_MAX = 50
/** When a message is sampled, its payload is truncated to this many bytes. */
export const SAMPLE_PAYLOAD_BYTES = 16 * 1024
const PROPERTY_BYTES_MAX = 4 * 1024

/**
 * Keeps a uniform random sample of the messages that match a filter. Only the messages that enter the sample are copied:
 * about k (1 + ln(n / k)) of n, for a sample of k.
 *
 * Source: Vitter, "Random sampling with a reservoir" (1985), Algorithm R.
 */
export class Reservoir {
  readonly #filter: string
  readonly #random: Random
  #kept: Excerpt[] = []
  #matched = 0

  constructor(filter: string, random: Random) {
    this.#filter = filter
    this.#random = random
  }

  offer(topic: string, source: PublicationSource): void {
    if (!topicMatches(this.#filter, topic)) return
    const at = ++this.#matched <= SAMPLE_MESSAGES_MAX ? this.#kept.length : this.#random.below(this.#matched)
    if (at >= SAMPLE_MESSAGES_MAX) return
    // Remove the evicted message and append the new one at the end, so that the sample stays in the order of
    // publication.
    this.#kept.splice(at, 1)
    this.#kept.push(excerptOf(source, SAMPLE_PAYLOAD_BYTES, PROPERTY_BYTES_MAX))
  }

  /**
   * Returns the randomly sampled messages and the total number of messages that matched. Then starts a new, empty
   * sample.
   */
  take(): { excerpts: Excerpt[]; matched: number } {
    const sample = { excerpts: this.#kept, matched: this.#matched }
    this.#kept = []
    this.#matched = 0
    return sample
  }
}
