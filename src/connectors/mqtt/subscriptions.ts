import { BrokerError } from '../../base/errors.ts'
import { REASON } from '../../mqtt/codec/reason.ts'
import { describeReasonCode, type MqttClient } from '../../mqtt-client/client.ts'
import type { Connector } from '../contract.ts'
import { type MqttDefinition, remoteFilter } from './definition.ts'

/** Maximum topic filters per SUBSCRIBE packet. This is the limit of AWS IoT Core. */
const FILTERS_PER_PACKET_MAX = 8
/** Upper bounds on the bytes of a SUBSCRIBE besides its filters, and on the bytes that frame each filter. */
const HEADER_BYTES = 8
const FILTER_FRAMING_BYTES = 3
const CONNECTORS_REMEMBERED_MAX = 1024

/**
 * The topic filters that this process last subscribed to on each bridge's remote broker, by connector id. MQTT cannot
 * list a session's subscriptions, so this is the only way to know what to unsubscribe when a rule is deleted. An
 * obsolete filter that is missing here stays subscribed, and the bridge discards its messages.
 */
const subscribed = new Map<string, readonly string[]>()

/** Makes the remote session's subscriptions match the inbound rules. Throws if the remote broker refuses one. */
export async function synchronizeSubscriptions(
  client: MqttClient,
  { id, definition }: Connector<MqttDefinition>,
): Promise<void> {
  const bytesMax = Math.min(client.limits.maximumPacketBytes, definition.packetBytesMax ?? Infinity)
  const rules = new Map(definition.in.map((rule) => [remoteFilter(rule), rule]))
  const obsolete = (subscribed.get(id) ?? []).filter((filter) => !rules.has(filter))
  // Subscribe to the new filters before unsubscribing from the old ones, so that a topic matched by both misses no
  // message.
  for (const filters of split([...rules.keys()], bytesMax)) {
    const reasonCodes = await client.subscribe(
      // Retain Handling 1 fetches the retained messages only for a new subscription, not at every reconnect.
      filters.map((filter) => ({
        filter,
        qos: rules.get(filter)!.qos,
        noLocal: true,
        retainAsPublished: true,
        retainHandling: 1,
      })),
    )
    const refused = reasonCodes.findIndex((code) => code >= REASON.UNSPECIFIED_ERROR)
    if (refused >= 0) {
      throw new BrokerError(
        'UNAVAILABLE',
        `The remote broker refused the subscription to "${filters[refused]}": ${describeReasonCode(reasonCodes[refused]!)}`,
      )
    }
  }
  // Forget the obsolete filters before sending UNSUBSCRIBE. The remote broker may respond by disconnecting, and
  // repeating the UNSUBSCRIBE on every reconnect would then block the bridge permanently.
  subscribed.delete(id)
  subscribed.set(id, [...rules.keys()])
  if (subscribed.size > CONNECTORS_REMEMBERED_MAX) subscribed.delete(subscribed.keys().next().value!)
  for (const filters of split(obsolete, bytesMax)) await client.unsubscribe(filters)
}

function split(filters: readonly string[], bytesMax: number): string[][] {
  const packets: string[][] = []
  let bytes = 0
  for (const filter of filters) {
    const filterBytes = FILTER_FRAMING_BYTES + Buffer.byteLength(filter)
    const last = packets.at(-1)
    if (last !== undefined && last.length < FILTERS_PER_PACKET_MAX && bytes + filterBytes <= bytesMax) {
      last.push(filter)
      bytes += filterBytes
    } else {
      packets.push([filter])
      bytes = HEADER_BYTES + filterBytes
    }
  }
  return packets
}
