/** The rows that features add to the publish stage: topic prefixes, rules and kinds of receivers. */
import type { BrokerError } from '../../base/errors.ts'
import type { TopicEntry } from '../../dist/index.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import type { Permissions } from '../../plugin/index.ts'
import type { OriginName } from './origins.ts'
import type { Publication } from './publication.ts'
import type { DedupKey, PublishCompletion, PublishContext, StorageQuota } from './publish-completion.ts'
import type { Problem, Ruling } from './rules/ruling.ts'

export type { HeldOutputs, Output, Problem, Ruling } from './rules/ruling.ts'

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
  /** Restricts the prefix to the outputs of built-in rules. No origin may publish there. */
  builtInRules?: true
}

/** Topics that wrap an inner topic. A feature stores such a message, and later publishes it to the inner topic. */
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
  /** Stores a message whose topic still has the prefix, and registers the write with `completion`. Resolves when that has ended. */
  store(tenant: TenantId, message: Message, completion: PublishCompletion): Promise<void> | undefined
}

/** The step that changes, refuses or drops a message, and adds further ones. It is synchronous, and never throws. */
export interface RulesRow {
  /** Whether a rule applies to the topic. The result is cached until `Topics.invalidate` is called. */
  matches(tenant: TenantId, topic: string): boolean
  /** Runs the rules on a message whose topic {@link matches}. Each new or changed message must pass `check`. */
  apply(tenant: TenantId, message: Message, context: PublishContext, check: MessageCheck): Ruling
  /** Returns the messages that {@link apply} would have routed, without counting or remembering anything. */
  preview(tenant: TenantId, message: Message, user: string): Message[]
  /** Returns the effect of the rules on a topic that {@link matches}, if it is a move, and otherwise null. */
  move(tenant: TenantId, topic: string): Move | null
  /** Resolves when the held outputs of a publisher that has disconnected are routed. Returns null if it has none. */
  flushed(tenant: TenantId, publisher: string): Promise<void> | null
}

/** The effect of rules that change nothing but the topic, and in the same way for every message on it. */
export interface Move {
  topic: string
  /** Counts one message for each of those rules. */
  count(): void
}

/** Returns why the tenant may not publish a message that a rule has made, or null if it may. */
export type MessageCheck = (tenant: TenantId, message: Message, isBuiltIn: boolean) => Problem | null

/**
 * A kind of receiver that stores messages. It is called for every message that has any stored receiver, and finds its
 * own in `entry`. `publication` is valid only during the call.
 */
export interface Receiver {
  /** True if the tenant's fan-out limits count these receivers, so that a message over a limit skips them. */
  readonly isQueue: boolean
  /** The tenant's quota against which the stored copies count, and the bytes that a message adds to it. */
  readonly storage?: {
    quota: StorageQuota
    bytes(tenant: TenantId, publication: Publication, entry: TopicEntry, dedup: DedupKey): number
  }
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
