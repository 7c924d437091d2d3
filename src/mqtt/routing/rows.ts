/** The rows that services add to the publish stage: topic prefixes and kinds of receivers. */
import type { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../base/ids.ts'
import type { Message } from '../../base/message.ts'
import type { TopicEntry } from '../../dist/index.ts'
import type { Permissions } from '../../plugin/index.ts'
import type { OriginName } from './origins.ts'
import type { Publication } from './publication.ts'
import type { PublishCompletion } from './publish-completion.ts'

/** The fields of a message on which its authorization depends. */
export type Sent = Pick<Message, 'topic' | 'qos' | 'retain'>

export type TopicPrefix = ReservedPrefix | StoringPrefix

interface Prefix {
  /** Whether the topic has this prefix. The result is cached, so it must not depend on anything that changes. */
  matches(tenant: TenantId, topic: string): boolean
  /** Whether the tenant's settings turn the prefix on. Otherwise its topics are ordinary ones. */
  isOn(tenant: TenantId): boolean
}

/** Topics to which only the broker publishes, whatever a client's permissions are. */
export interface ReservedPrefix extends Prefix {
  kind: 'reserved'
  /** Explains a refusal to the publisher. */
  reason: string
  /**
   * Restricts the prefix to one origin. That origin retains its messages itself, and their timestamps are versions that
   * the stage must not change. `wrote` recognizes such a message by its timestamp.
   */
  owner?: { origin: OriginName; wrote(message: Message): boolean }
}

/** Topics that wrap an inner topic. A service stores such a message, and later publishes it to the inner topic. */
export interface StoringPrefix extends Prefix {
  kind: 'storing'
  /** The prefix as error messages show it. */
  name: string
  /** Returns the inner topic, or '' if it is missing. */
  innerTopic(topic: string): string
  /** Returns an error if the topic is malformed, and otherwise null. */
  check(topic: string): BrokerError | null
  /** Creates the error for a topic that cannot be used. */
  invalid(why: string): BrokerError
  /** Whether a client may use the prefix. It also needs the permission to publish to the inner topic. */
  permits(permissions: Permissions, sent: Sent): boolean
  /** Counts and logs a refused publish, because MQTT 3.x and QoS 0 cannot report the reason to the client. */
  refused(tenant: TenantId, message: Pick<Message, 'topic' | 'qos' | 'publisher'>, error: Error): void
  /** Stores a message whose topic still has the prefix, and registers the write with `completion`. */
  store(tenant: TenantId, message: Message, completion: PublishCompletion): void
}

/**
 * A kind of receiver that stores messages. It is called for every message that has any stored receiver, and finds its
 * own in `entry`. `publication` is valid only during the call.
 */
export interface Receiver {
  /** True if the tenant's fan-out limits count these receivers, so that a message over a limit skips them. */
  readonly isQueue: boolean
  /** Returns an error if the publish must be refused. It is called before any subscriber has received the message. */
  refusal(
    tenant: TenantId,
    publication: Publication,
    entry: TopicEntry,
    completion: PublishCompletion,
  ): BrokerError | null
  /** Stores the message, and registers each write with `completion`. */
  deliver(tenant: TenantId, publication: Publication, entry: TopicEntry, completion: PublishCompletion): void
}
