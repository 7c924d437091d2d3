import { civilNow } from '../../base/time/civil-time.ts'
import type { DelayedStoreClient } from '../../delayed/store-client.ts'
import { InvalidDelayedTopic, innerTopic, isDelayedTopic, parseDelayedTopic } from '../../delayed/topic.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import { eventFailureReason } from '../../events/index.ts'
import type { PublishCompletion, Sent, StoringPrefix } from '../../mqtt/index.ts'
import type { Permissions } from '../../plugin/index.ts'
import type { FeatureContext } from '../descriptor.ts'

type Parts = Pick<FeatureContext, 'settings' | 'clock' | 'log' | 'events'>

/** Validates and stores the messages that are published to `$delayed/SECONDS/TOPIC`. */
export class DelayedPrefix implements StoringPrefix {
  readonly kind = 'storing'
  readonly name = '$delayed/'
  readonly innerTopic = innerTopic
  readonly #parts: Parts
  readonly #store: Pick<DelayedStoreClient, 'add'>

  constructor(parts: Parts, store: Pick<DelayedStoreClient, 'add'>) {
    this.#parts = parts
    this.#store = store
  }

  matches(_tenant: TenantId, topic: string): boolean {
    return isDelayedTopic(topic)
  }

  isOn(tenant: TenantId): boolean {
    return this.#parts.settings.of(tenant).delayedPublish
  }

  check(topic: string): InvalidDelayedTopic | null {
    const parsed = parseDelayedTopic(topic, civilNow(this.#parts.clock))
    return parsed instanceof Error ? parsed : null
  }

  invalid(why: string): InvalidDelayedTopic {
    return new InvalidDelayedTopic(why)
  }

  permits(permissions: Permissions, { topic, qos, retain }: Sent): boolean {
    return permissions.delay?.(topic, qos, retain) !== false
  }

  refused(
    tenant: TenantId,
    { topic, qos, publisher }: Pick<Message, 'topic' | 'qos' | 'publisher'>,
    error: Error,
  ): void {
    const { events, log } = this.#parts
    const isOverQuota = eventFailureReason(error) === 'quota'
    const reason = error instanceof InvalidDelayedTopic ? 'invalid-topic' : isOverQuota ? 'quota' : 'unavailable'
    // A QoS 1 or 2 message is not lost to a temporary failure, because its publisher retries.
    if (reason !== 'unavailable' || qos === 0) events.drop(reason, tenant, publisher, topic, qos)
    log.warn({ tenant, clientId: publisher, topic, reason, error: error.message }, 'Delayed publish refused')
  }

  store(tenant: TenantId, message: Message, completion: PublishCompletion): Promise<void> | undefined {
    const { settings, clock } = this.#parts
    const settle = completion.expect()
    const parsed = parseDelayedTopic(message.topic, civilNow(clock))
    if (parsed instanceof Error) return void settle(parsed)
    const stored = completion.storing(tenant, 1, message.payload.length)
    const { dedup } = completion
    const sender = completion.context.sender?.() ?? null
    const { topic, delayMs, atMs } = parsed
    const numbered = dedup && { publisher: dedup.publisher, number: dedup.number, floor: dedup.floor ?? 0 }
    const limits = settings.of(tenant)
    return this.#store
      .add(tenant, { message: { ...message, topic }, sender, delayMs, atMs, limits, dedup: numbered })
      .then(
        () => settle(null),
        (error: Error) => {
          this.refused(tenant, message, error)
          settle(error)
        },
      )
      .then(stored)
  }
}
