import type { SubscriptionOptions } from '../../../dist/index.ts'
import type { GroupKey } from '../../../inbox/index.ts'
import type { ProtocolVersion } from '../../codec/index.ts'
import type { WriteBuffer } from '../../connection/write-buffer.ts'
import type { TrafficCounters } from '../../metrics/traffic-counters.ts'
import type { Publication } from '../publication.ts'

/** The part of a clean-session connection that the message router needs in order to deliver to it. */
export interface Subscriber {
  readonly version: ProtocolVersion
  readonly clientId: string
  readonly output: WriteBuffer
  /** The QoS 1 and 2 messages that an MQTT client's connection holds. */
  readonly outbound?: { readonly inFlight: number; readonly queuedMessages: number }
  /**
   * The traffic counters of the subscriber's tenant. A topic belongs to one tenant, so all its subscribers share this
   * object.
   */
  readonly traffic: TrafficCounters
  /** The client's maximum packet size. */
  readonly clientPacketBytesMax: number
  /** Maximum bytes buffered for sending to the client. Above it, QoS 0 messages are dropped. */
  readonly outputBytesMax: number
  /** True if packets must be encoded individually for this subscriber, for example because it uses topic aliases. */
  readonly individual: boolean
  /** True from a SUBSCRIBE until its retained messages are sent. Nothing may then be written to `output` directly. */
  streaming: boolean
  /** The number of the last broadcast that it has seen: see `clean-broadcasts.ts`. Initially 0. */
  lastBroadcast: number
  /**
   * False if the subscriber's ACL denies a topic that its subscription matches. The result is cached with the topic's
   * list of subscribers. If the method is absent, the subscriber receives every topic.
   */
  mayReceive?(topic: string, isShared?: boolean): boolean
  /** Names the rule by which {@link mayReceive} is false. */
  whyWithheld?(topic: string): string
  /** Shows in the subscriber's trace that {@link mayReceive} has kept a message from it. */
  reportWithheld?(topic: string, qos: number): void
  /** Takes the place of `sendQos0` while {@link streaming} is true. The packets are valid only during the call. */
  deliverPackets(packets: Buffer, count: number, topic: string, timestamp: number, publisher: string): 0 | 1
  /**
   * Counts dropped messages: the client reads too slowly, the packet is too large for it, or its tenant exceeded a
   * quota.
   */
  dropped(count: number, reason: 'slow-consumer' | 'too-large' | 'quota', topic: string, qos: number): void
  /**
   * Delivers a message to this subscriber. It is not called for QoS 0 messages that need no per-subscriber encoding,
   * because the caller writes those directly to `output`.
   */
  deliver(publication: Publication, target: LocalTarget): void
  /** Called when the cluster has removed this node's routes, so that the subscriber may have missed QoS 1 and 2 messages. */
  onRoutesLost?(): void
  /** How many more messages the subscriber can take now. Used to choose a shared group's member. */
  credit(): number
  /** The messages that a group's member has not acknowledged, whether or not they were sent. */
  readonly backlog?: number
  /** Absent until a group's member has been sent a QoS 1 or 2 message. */
  readonly load?: MemberLoad | undefined
}

/** How a member of a shared subscription without a queue acknowledges. */
export interface MemberLoad {
  readonly isStalled: boolean
  readonly isBatching: boolean
  readonly sentSinceAck: number
}

/**
 * A subscriber with its matching subscriptions merged: it gets one copy, at the highest QoS, with all subscription
 * identifiers.
 */
export interface LocalTarget {
  readonly subscriber: Subscriber
  qos: number
  /** True if at least one of the client's matching subscriptions has the MQTT 5 No Local option. */
  noLocal: boolean
  retainAsPublished: boolean
  subscriptionIds: number[]
  /** If several of the client's subscriptions match the topic, the options of each. Null if only one matches. */
  overlapping: SubscriptionOptions[] | null
  /** The shared group through which the subscriber gets the message, or null for a normal subscription. */
  readonly group: GroupKey | null
}

/** The empty list of subscription identifiers, shared by all subscribers that have none. It must never be modified. */
const NO_IDS: number[] = []

/** Creates the delivery target for a local subscriber that has exactly one subscription matching the topic. */
export function toTarget(
  subscriber: Subscriber,
  options: SubscriptionOptions,
  group: GroupKey | null = null,
): LocalTarget {
  return {
    subscriber,
    qos: options.qos,
    noLocal: options.noLocal,
    retainAsPublished: options.retainAsPublished,
    subscriptionIds: options.subscriptionId === 0 ? NO_IDS : [options.subscriptionId],
    overlapping: null,
    group,
  }
}
