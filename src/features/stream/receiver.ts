/**
 * Records messages in streams. A stream stores every QoS, and the publisher's acknowledgement waits for the commit, even
 * if the tenant's durability is `quorum-mem`.
 */
import type { BrokerError } from '../../base/errors.ts'
import type { MatchedStream, TopicEntry } from '../../dist/index.ts'
import type { TenantId } from '../../domain/ids.ts'
import { type Message, messageBytes } from '../../domain/message.ts'
import { MessageOverQuota } from '../../domain/refusals.ts'
import { ceilingRefusal, isStopped } from '../../domain/space-ceiling.ts'
import { streamClientId } from '../../domain/stream-inbox.ts'
import type { Dedup } from '../../inbox/index.ts'
import { type Publication, type PublishCompletion, type Receiver, reportUndelivered } from '../../mqtt/index.ts'
import type { StreamRecorder } from '../../stream/index.ts'
import type { GaugeQuota } from '../../tenant/index.ts'
import type { FeatureContext } from '../descriptor.ts'

type Parts = Pick<FeatureContext, 'quotas' | 'events' | 'ceilings'>

/** An upper bound on a record's framing and index entry, without the tenant and the topic that the entry repeats. */
const RECORD_OVERHEAD_BYTES = 56

export class StreamReceiver implements Receiver {
  readonly isQueue = false
  readonly storage = { quota: 'streamBytes', bytes: this.#storedBytes.bind(this) } as const
  readonly #parts: Parts
  readonly #recorder: StreamRecorder

  constructor(parts: Parts, recorder: StreamRecorder) {
    this.#parts = parts
    this.#recorder = recorder
  }

  /**
   * Returns an error if the publish must be refused because of the tenant's stream quota or its ceiling. A message whose publisher cannot
   * be notified, such as QoS 0 or a will, is never refused: only the streams miss it.
   */
  refusal(
    tenant: TenantId,
    publication: Publication,
    { streams }: TopicEntry,
    completion: PublishCompletion,
  ): BrokerError | null {
    const ceiling = streams.length === 0 ? undefined : this.#parts.ceilings.of(tenant)
    if (ceiling !== undefined && publication.qos > 0 && completion.hasPublisher) {
      const stopped = streams.find(
        (each) => isStopped(ceiling, each.id) && this.#recorder.records(each, publication.topic),
      )
      if (stopped !== undefined) {
        const cause = ceiling.bytes === 0 ? ceiling.largest : ({ kind: 'stream', name: stopped.name } as const)
        return ceilingRefusal(tenant, streamClientId(stopped.name), cause)
      }
    }
    if (
      streams.length === 0 ||
      !isRefusable(publication, completion) ||
      this.#fits(tenant, publication, streams.length, completion)
    )
      return null
    const stream = streams.find((matched) => this.#recorder.records(matched, publication.topic))
    if (stream === undefined) return null
    this.#overQuota(stream, publication)
    return new MessageOverQuota(
      `Cannot record a message in stream "${stream.name}": tenant "${tenant}" has reached its quota streamBytesMax`,
    )
  }

  deliver(tenant: TenantId, publication: Publication, { streams }: TopicEntry, completion: PublishCompletion): void {
    if (streams.length === 0) return
    const { dedup } = completion
    const message = publication.message()
    // A message that `refusal` accepted is recorded, even if events published during its delivery used up the quota.
    const fits = isRefusable(message, completion) || this.#fits(tenant, publication, streams.length, completion)
    const { topic, payload } = message
    const use = this.#parts.quotas.of(tenant)
    const bytes = recordBytes(tenant, message, dedup)
    // At the ceiling, a stream still records a will or a delayed message, because the broker has accepted those.
    const ceiling = message.qos === 0 ? this.#parts.ceilings.of(tenant) : undefined
    for (let i = 0; i < streams.length; i++) {
      const stream = streams[i]!
      if (!this.#recorder.records(stream, topic)) continue
      completion.matched++
      if (fits && !isStopped(ceiling, stream.id)) {
        use.charge(use.rates.persistentFanoutBytesPerSecond, payload.length)
        this.#append(stream, { message, dedup }, use.totals.streamBytes, bytes, completion)
      } else {
        completion.isPartial = true
        this.#overQuota(stream, message)
      }
    }
  }

  #storedBytes(tenant: TenantId, publication: Publication, { streams }: TopicEntry, dedup: Dedup | null): number {
    const copies = streams.filter((stream) => this.#recorder.records(stream, publication.topic)).length
    return copies * recordBytes(tenant, publication.message(), dedup)
  }

  #fits(
    tenant: TenantId,
    { topic, properties, payloadBytes }: Publication,
    copies: number,
    { fits }: PublishCompletion,
  ): boolean {
    const bytes = topic.length + properties.length + payloadBytes
    return fits?.streamBytes ?? this.#parts.quotas.of(tenant).totals.streamBytes.fits(copies * bytes)
  }

  /** Appends one copy, and reserves its `bytes` in the quota until the partition's leader has counted them. */
  #append(
    stream: MatchedStream,
    entry: { message: Message; dedup: Dedup | null },
    quota: GaugeQuota,
    bytes: number,
    completion: PublishCompletion,
  ): void {
    const { message } = entry
    const counts = this.#recorder.countsOf(stream.id)
    const settle = completion.expect()
    const stored = completion.storing(stream.tenant, 1, bytes, quota.reserve(bytes))
    const done = (error: Error | null, outcome: string | null): void => {
      if (outcome === 'absent') return void this.#recorder.absent(stream).then((failure) => done(failure, null))
      quota.reserve(-bytes)
      if (outcome === 'recorded') counts.recorded++
      const publisherWaits = settle(error)
      if (error !== null) {
        counts.failed++
        reportUndelivered(this.#parts.events, stream.tenant, message, error, publisherWaits)
      }
      stored()
    }
    this.#recorder.appends.append(stream, stream.partition, entry, done)
  }

  #overQuota({ tenant, id }: MatchedStream, { publisher, topic, qos }: Publication | Message): void {
    this.#recorder.countsOf(id).overQuota++
    this.#parts.events.drop('quota', tenant, publisher, topic, qos)
  }
}

function isRefusable({ qos }: Publication | Message, completion: PublishCompletion): boolean {
  return qos > 0 && completion.isRefusable
}

function recordBytes(tenant: TenantId, message: Message, dedup: Dedup | null): number {
  const mark = dedup === null ? 0 : markBytes(tenant, dedup)
  return messageBytes(message) + tenant.length + message.topic.length + RECORD_OVERHEAD_BYTES + mark
}

/** Estimates the size of the mark by which a partition recognizes a repeat of the message. */
function markBytes(tenant: TenantId, { publisher }: Dedup): number {
  return tenant.length + publisher.length + RECORD_OVERHEAD_BYTES
}
