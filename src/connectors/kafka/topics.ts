/** The producer's cache of topic metadata. It also decides when a topic counts as missing. */
import { type Clock, within } from '../../base/time/clock.ts'
import type { KafkaClient, TopicMetadata } from './client.ts'
import type { KafkaDefinition } from './definition.ts'

export const UNKNOWN_TOPIC = 'UNKNOWN_TOPIC_OR_PARTITION'
const METADATA_AGE_MS_MAX = 60_000
const CACHED_TOPICS_MAX = 4096
/** Number of Kafka brokers that are queried before a topic counts as missing. */
const CONFIRMING_BROKERS = 3

export interface Topic {
  metadata: TopicMetadata
  loadedMs: number
  /** True once Kafka has contradicted the metadata, which must then be loaded again. */
  isStale: boolean
  /** If the metadata has an error, the time until which the topic may still appear. */
  awaitedUntilMs: number
}

export class TopicCache {
  readonly #client: KafkaClient
  readonly #createTopics: boolean
  readonly #clock: Clock
  readonly #waitMs: number
  readonly #topics = new Map<string, Topic>()

  /** @param waitMs how long to wait for a topic that Kafka may be creating, or that existed until now */
  constructor(client: KafkaClient, { createTopics }: KafkaDefinition, clock: Clock, waitMs: number) {
    this.#client = client
    this.#createTopics = createTopics
    this.#clock = clock
    this.#waitMs = waitMs
  }

  /** Returns the topics by name, after loading those that are unknown, old, stale or had an error. */
  async load(names: readonly string[], nowMs: number): Promise<ReadonlyMap<string, Topic>> {
    if (this.#topics.size > CACHED_TOPICS_MAX) {
      const needed = new Set(names)
      for (const name of this.#topics.keys()) if (!needed.has(name)) this.#topics.delete(name)
    }
    const isOld = ({ loadedMs }: Topic): boolean => nowMs - loadedMs > METADATA_AGE_MS_MAX
    const wanted = names.filter((name) => {
      const topic = this.#topics.get(name)
      return !topic || topic.isStale || topic.metadata.error !== null || isOld(topic)
    })
    if (wanted.length === 0) return this.#topics

    const missing: string[] = []
    for (const metadata of await this.#client.topics(wanted, this.#createTopics)) {
      const known = this.#topics.get(metadata.name)
      let awaitedUntilMs = this.#createTopics || known?.metadata.error === null ? nowMs + this.#waitMs : nowMs
      // Each topic is awaited only once, so that a missing topic does not delay every batch.
      if (known?.metadata.error && !isOld(known)) awaitedUntilMs = known.awaitedUntilMs
      this.#topics.set(metadata.name, { metadata, loadedMs: nowMs, isStale: false, awaitedUntilMs })
      if (metadata.error === UNKNOWN_TOPIC && nowMs >= awaitedUntilMs) missing.push(metadata.name)
    }
    if (missing.length > 0) await this.#queryOtherBrokers(missing)
    return this.#topics
  }

  /** A Kafka broker whose metadata lags reports an existing topic as unknown. Believes any broker that knows it. */
  async #queryOtherBrokers(names: readonly string[]): Promise<void> {
    const { brokers } = this.#client
    if (brokers.length < 2) return
    const found: TopicMetadata[][] = []
    const queries = brokers
      .slice(0, CONFIRMING_BROKERS)
      .map(async (broker) => found.push(await this.#client.topics(names, false, broker)))
    await within(this.#clock, this.#waitMs / 2, Promise.allSettled(queries))
    if (this.#client.failure) throw this.#client.failure
    for (const metadata of found.flat()) {
      const topic = this.#topics.get(metadata.name)
      if (topic && metadata.error === null) topic.metadata = metadata
    }
  }
}

/** True if the topic's metadata has one of the errors that Kafka reports while it is still creating a topic. */
export function mayAppear({ error }: TopicMetadata): boolean {
  return error === UNKNOWN_TOPIC || error === 'LEADER_NOT_AVAILABLE'
}
