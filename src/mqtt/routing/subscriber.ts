import type { SubscriptionOptions } from '../../dist/index.ts'
import type { GroupKey } from '../../inbox/index.ts'
import type { ProtocolVersion } from '../codec/index.ts'
import type { Traffic } from '../connection/traffic-counters.ts'
import type { Output } from '../connection/write-buffer.ts'
import type { Publication } from './publication.ts'

/** What routing sees of a connection with transient subscriptions. */
export interface Subscriber {
  readonly version: ProtocolVersion
  readonly clientId: string
  readonly output: Output
  /** Of its tenant: all subscribers of a topic have the same. */
  readonly traffic: Traffic
  /** Largest packet the client takes. */
  readonly clientPacketBytesMax: number
  /** Waiting bytes at which QoS 0 is dropped. */
  readonly outputBytesMax: number
  /** True where no two packets are alike: topic aliases are in use towards this client. */
  readonly individual: boolean
  /** True while retained messages are streamed: each live topic is noted, so that none older follows. */
  streaming: boolean
  noteLive(topic: string, timestamp: number): void
  /** Messages were dropped: the client reads too slowly, the packet is too large for it, or its tenant used up a quota. */
  dropped(count: number, reason: 'slow-consumer' | 'too-large' | 'quota', topic: string, qos: number): void
  /** Everything but the plain QoS 0 case. */
  deliver(publication: Publication, target: LocalTarget): void
  /** How much more it takes now: 0 = none. For the choice of a shared group's member. */
  credit(): number
}

/** One subscriber of a topic with its matching subscriptions merged: one copy, highest QoS, every identifier. */
export interface LocalTarget {
  readonly subscriber: Subscriber
  qos: number
  /** True where one of the subscriptions has no-local. */
  noLocal: boolean
  retainAsPublished: boolean
  subscriptionIds: number[]
  /** The subscriptions themselves where more than one matched; else null. */
  overlapping: SubscriptionOptions[] | null
  /** Of which it is a member: the message goes to nobody else unless it leaves. */
  readonly group: GroupKey | null
}

/** Never changed: see `merge` in `fanout.ts`. */
const NO_IDS: number[] = []

/** A subscription as the only one of its subscriber that matches. */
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
