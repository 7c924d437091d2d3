/** Checks a group's message against a member's Maximum Packet Size before that member is chosen (MQTT 5.0 3.1.2.11.4). */
import type { SubscriptionOptions } from '../../../dist/index.ts'
import type { FeedOptions } from '../../../inbox/index.ts'
import { publishSize } from '../../codec/index.ts'
import { PACKET_BYTES_CEILING } from '../../session/negotiate.ts'
import type { LocalTarget, Subscriber } from '../clean/subscriber.ts'
import { type Publication, packetBytes } from '../publication.ts'

export function fitsMember(publication: Publication, { subscriber, qos, subscriptionIds }: LocalTarget): boolean {
  if (subscriber.clientPacketBytesMax >= PACKET_BYTES_CEILING) return true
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
  if (bytesMax >= PACKET_BYTES_CEILING) return undefined
  return { bytesMax, fits: (message, qos) => packetBytes(message, qos, subscription()?.subscriptionId) <= bytesMax }
}
