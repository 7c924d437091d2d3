/**
 * Records messages in streams. A stream stores every QoS, and the publisher's acknowledgement waits for the commit, even
 * if the tenant's durability is `quorum-mem`.
 */
import { type BrokerError, MessageOverQuota } from '../../base/errors.ts'
import type { TenantId } from '../../base/ids.ts'
import { type Message, messageBytes } from '../../base/message.ts'
import type { MatchedStream } from '../../dist/index.ts'
import { type EventBus, eventFailureReason } from '../../events/index.ts'
import type { Dedup } from '../../inbox/index.ts'
import type { StreamRecorder } from '../../stream/index.ts'
import type { GaugeQuota } from '../../tenant/index.ts'
import type { LocalTable } from './local-table.ts'
import type { Publication } from './publication.ts'
import type { PublishCompletion } from './publish-completion.ts'
import type { TenantBackpressure } from './tenant-backpressure.ts'

interface Parts {
  table: Pick<LocalTable, 'quotas'>
  events: Pick<EventBus, 'drop' | 'report'>
}

/** An upper bound on a record's framing and index entry, without the tenant and the topic that the entry repeats. */
const RECORD_OVERHEAD_BYTES = 56

export class StreamDelivery {
  readonly #parts: Parts
  readonly #recorder: StreamRecorder
  readonly #backlog: TenantBackpressure

  constructor(parts: Parts, recorder: StreamRecorder, backlog: TenantBackpressure) {
    this.#parts = parts
    this.#recorder = recorder
    this.#backlog = backlog
  }

  /**
   * Returns an error if the publish must be refused because of the tenant's stream quota. A message whose publisher cannot
   * be notified, such as QoS 0 or a will, is never refused: only the streams miss it.
   */
  refusal(
    tenant: TenantId,
    publication: Publication,
    streams: readonly MatchedStream[],
    waiter: PublishCompletion,
  ): BrokerError | null {
    if (!isRefusable(publication, waiter) || this.#fits(tenant, publication, streams.length)) return null
    const stream = streams.find((matched) => this.#recorder.records(matched, publication.topic))
    if (stream === undefined) return null
    this.#overQuota(stream, publication)
    return new MessageOverQuota(
      `Cannot record a message in stream "${stream.name}": tenant "${tenant}" has reached its quota streamBytesMax`,
    )
  }

  deliver(
    tenant: TenantId,
    publication: Publication,
    streams: readonly MatchedStream[],
    dedup: Dedup | null,
    waiter: PublishCompletion,
  ): void {
    // Reporting a drop can publish an event, which reuses the publication.
    const message = publication.message()
    // A publish that `refusal` has let pass is recorded, even if its delivery has caused others that used up the quota.
    const fits = isRefusable(message, waiter) || this.#fits(tenant, publication, streams.length)
    const { topic, payload } = message
    const use = this.#parts.table.quotas.of(tenant)
    const bytes =
      messageBytes(message) +
      tenant.length +
      topic.length +
      RECORD_OVERHEAD_BYTES +
      (dedup === null ? 0 : markBytes(tenant, dedup))
    for (let i = 0; i < streams.length; i++) {
      const stream = streams[i]!
      if (!this.#recorder.records(stream, topic)) continue
      waiter.matched++
      if (fits) {
        use.charge(use.rates.persistentFanoutBytesPerSecond, payload.length)
        this.#append(stream, { message, dedup }, use.totals.streamBytes, bytes, waiter)
      } else this.#overQuota(stream, message)
    }
  }

  #fits(tenant: TenantId, { topic, properties, payloadBytes }: Publication, copies: number): boolean {
    const bytes = topic.length + properties.length + payloadBytes
    return this.#parts.table.quotas.of(tenant).totals.streamBytes.fits(copies * bytes)
  }

  /** Appends one copy, and reserves its `bytes` in the quota until the partition's leader has counted them. */
  #append(
    stream: MatchedStream,
    entry: { message: Message; dedup: Dedup | null },
    quota: GaugeQuota,
    bytes: number,
    waiter: PublishCompletion,
  ): void {
    const { message } = entry
    const counts = this.#recorder.countsOf(stream.id)
    const settle = waiter.expect()
    const stored = waiter.storing(this.#backlog, stream.tenant, 1, bytes, quota.reserve(bytes))
    const done = (error: Error | null, outcome: string | null): void => {
      if (outcome === 'absent') return void this.#recorder.absent(stream).then((failure) => done(failure, null))
      quota.reserve(-bytes)
      if (outcome === 'recorded') counts.recorded++
      const publisherWaits = settle(error)
      if (error !== null) {
        counts.failed++
        this.#failed(stream.tenant, message, publisherWaits, error)
      }
      stored()
    }
    this.#recorder.appends.append(stream, stream.partition, entry, done)
  }

  #overQuota({ tenant, id }: MatchedStream, { publisher, topic, qos }: Publication | Message): void {
    this.#recorder.countsOf(id).overQuota++
    this.#parts.events.drop('quota', tenant, publisher, topic, qos)
  }

  #failed(tenant: TenantId, { topic, qos, publisher }: Message, publisherWaits: boolean, error: Error): void {
    const { events } = this.#parts
    const detail = { reason: eventFailureReason(error), topic, qos, count: 1, message: error.message }
    events.report('deliver.failed', tenant, publisher, 0, detail)
    if (!publisherWaits) events.drop('unavailable', tenant, publisher, topic, qos)
  }
}

function isRefusable({ qos }: Publication | Message, waiter: PublishCompletion): boolean {
  return qos > 0 && waiter.waits && waiter.refusable
}

/** Estimates the size of the mark by which a partition recognizes a repeat of the message. */
function markBytes(tenant: TenantId, { publisher }: Dedup): number {
  return tenant.length + publisher.length + RECORD_OVERHEAD_BYTES
}
