import { civilNow } from '../../base/civil-time.ts'
import { type Clock, systemClock } from '../../base/clock.ts'
import type { TenantId } from '../../base/ids.ts'
import type { Logger } from '../../base/logging.ts'
import type { Message } from '../../base/message.ts'
import {
  type DelayedSender,
  type DelayedStoreClient,
  type DelayedTopic,
  InvalidDelayedTopic,
  isDelayedTopic,
  parseDelayedTopic,
} from '../../delayed/index.ts'
import { type EventBus, eventFailureReason, type ReservedTopics } from '../../events/index.ts'
import type { Dedup } from '../../inbox/index.ts'
import type { SettingsSource } from '../../tenant/index.ts'
import { PublishCompletion, type Published, type Source } from './publish-completion.ts'
import type { TenantBackpressure } from './tenant-backpressure.ts'

export interface DelayerParts {
  /** The store of delayed messages. Without it, `$delayed/...` is an ordinary topic. */
  delayed?: Pick<DelayedStoreClient, 'add'>
  settings: SettingsSource
  reservedTopics: ReservedTopics
  clock?: Clock
  log: Logger
  events: Pick<EventBus, 'drop'>
}

/** Validates and stores the messages that are published to `$delayed/SECONDS/TOPIC`. */
export class Delayer {
  readonly #parts: DelayerParts
  readonly #backlog: TenantBackpressure

  constructor(parts: DelayerParts, backlog: TenantBackpressure) {
    this.#parts = parts
    this.#backlog = backlog
  }

  /** Whether a publish to this topic is a delayed publish. */
  handles(tenant: TenantId, topic: string): boolean {
    const { delayed, settings } = this.#parts
    return isDelayedTopic(topic) && delayed !== undefined && settings.of(tenant).delayedPublish
  }

  parse(tenant: TenantId, topic: string): DelayedTopic | InvalidDelayedTopic {
    const { reservedTopics, clock = systemClock } = this.#parts
    const parsed = parseDelayedTopic(topic, civilNow(clock))
    if (parsed instanceof Error || !reservedTopics.has(tenant, parsed.topic)) return parsed
    return new InvalidDelayedTopic('the inner topic is reserved for the broker')
  }

  /** Counts and logs a refused publish, because MQTT 3.x and QoS 0 cannot report the reason to the client. */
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

  /**
   * Stores a message whose topic still has its prefix. A client's QoS 0 publish is `done` immediately. Any other waits
   * for the commit, whatever the tenant's `durability`, because only the commit shows whether the quota allowed it.
   */
  store(
    tenant: TenantId,
    message: Message,
    { sender, dedup, source }: { sender: DelayedSender | null; dedup: Dedup | null; source?: Source | undefined },
    done: Published,
  ): void {
    const { delayed, settings } = this.#parts
    const parsed = this.parse(tenant, message.topic)
    if (parsed instanceof Error) return done(parsed, 0)
    const waiter = new PublishCompletion(message.qos === 0 && sender !== null ? 'none' : 'quorum-sync', done, source)
    waiter.matched = 1
    const settle = waiter.expect()
    const stored = waiter.storing(this.#backlog, tenant, 1, message.payload.length)
    const { topic, delayMs, atMs } = parsed
    const numbered = dedup && { publisher: dedup.publisher, number: dedup.number, floor: dedup.floor ?? 0 }
    const limits = settings.of(tenant)
    void delayed!
      .add(tenant, { message: { ...message, topic }, sender, delayMs, atMs, limits, dedup: numbered })
      .then(
        () => settle(null),
        (error: Error) => {
          this.refused(tenant, message, error)
          settle(error)
        },
      )
      .then(stored)
    waiter.close()
  }
}
