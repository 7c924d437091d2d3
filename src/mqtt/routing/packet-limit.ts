/** Checks a group's message against a member's Maximum Packet Size before that member is chosen (MQTT 5.0 3.1.2.11.4). */
import type { SubscriptionOptions } from '../../dist/index.ts'
import type { FeedOptions } from '../../inbox/index.ts'
import { publishSize } from '../codec/index.ts'
import { packetBytes, type Publication } from './publication.ts'
import type { LocalTarget, Subscriber } from './subscriber.ts'

/** The size in bytes of the largest packet that MQTT can encode. It is the limit of a client that states none. */
const NO_LIMIT = 268_435_460

export function fitsMember(publication: Publication, { subscriber, qos, subscriptionIds }: LocalTarget): boolean {
  if (subscriber.clientPacketBytesMax >= NO_LIMIT) return true
  const out = publication.prepare(subscriber.version)
  out.qos = Math.min(qos, publication.qos)
  out.subscriptionIds = subscriptionIds
  return publishSize(out) <= subscriber.clientPacketBytesMax
}

/** Returns the same check for a member's feed. Only an MQTT 5 client has a limit. */
export function packetLimitOf(
  { clientPacketBytesMax: bytesMax }: Pick<Subscriber, 'clientPacketBytesMax'>,
  subscription: () => SubscriptionOptions | undefined,
): FeedOptions['packetLimit'] {
  if (bytesMax >= NO_LIMIT) return undefined
  return { bytesMax, fits: (message, qos) => packetBytes(message, qos, subscription()?.subscriptionId) <= bytesMax }
}
