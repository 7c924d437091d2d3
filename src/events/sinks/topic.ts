import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { TokenBucket } from '../../base/scheduling/token-bucket.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import { encodeDisallowed, topicMatches } from '../../domain/topic.ts'
import type { BrokerEvent, EventPlugin } from '../contract.ts'
import { EventFilter } from './filter.ts'
import { SinkCounts } from './metrics.ts'
import type { SinkOptions } from './options.ts'

/** The part of the running broker that a topic sink needs. */
interface Publisher {
  /** Publishes a QoS 0 message. Resolves with the number of receivers. */
  publish(tenant: TenantId, topic: string, payload: Uint8Array): Promise<number>
}

/**
 * Publishes events as QoS 0 messages with a JSON payload. For example, `client.connected` goes to
 * `$events/client/connected`.
 *
 * These messages can cause events themselves. To avoid a feedback loop, it skips events that occur while it is
 * publishing, events about one of its own topics, and `message.dropped` events that name no topic.
 */
export class TopicSink implements EventPlugin, MetricSource {
  readonly name: string
  readonly types: EventPlugin['types']
  readonly #options: SinkOptions
  readonly #clock: Clock
  readonly #filter: EventFilter
  readonly #rate: TokenBucket
  readonly #counts = new SinkCounts()
  #broker: Publisher | null = null
  #publishing = false

  constructor(name: string, options: SinkOptions, clock: Clock) {
    this.name = name
    this.#options = { ...options, topic: encodeDisallowed(options.topic) }
    this.#clock = clock
    this.#filter = new EventFilter(options)
    this.#rate = new TokenBucket(options.perSecondMax, 0)
    this.types = this.#filter.types
  }

  /** Starts publishing events to MQTT topics. Events emitted before this call are counted as lost. */
  serve(broker: Publisher): void {
    this.#broker = broker
  }

  report(event: BrokerEvent): void {
    if (this.#publishing || this.#isOwn(event) || !this.#filter.accepts(event)) return
    if (this.#broker === null || !this.#rate.tryTake(this.#clock.monotonic())) {
      this.#counts.lost++
      return
    }
    const tenant = (this.#options.tenant ?? event.tenant) as TenantId
    // Skip events that have no tenant, such as that of a refused client. An event is published only within its own
    // tenant.
    if (tenant === '') return
    const topic = `${this.#options.topic}/${event.type.replaceAll('.', '/')}`
    this.#publishing = true
    this.#broker.publish(tenant, topic, Buffer.from(JSON.stringify(event))).then(
      () => this.#counts.taken++,
      () => this.#counts.lost++,
    )
    this.#publishing = false
  }

  /** True if this sink publishes to this topic in this tenant. */
  publishesTo(tenant: TenantId, topic: string): boolean {
    const publishesThere =
      this.#options.tenant === null ? this.#filter.concerns(tenant) : this.#options.tenant === tenant
    return publishesThere && topicMatches(`${this.#options.topic}/#`, topic)
  }

  collect(sink: MetricSink): void {
    this.#counts.collect(sink, this.name)
  }

  #isOwn({ type, detail }: BrokerEvent): boolean {
    const { topic } = detail
    if (topic === undefined || topic === '') return type === 'message.dropped'
    return String(topic).startsWith(`${this.#options.topic}/`)
  }
}
