import { setBounded } from '../../base/collections/bounded-map.ts'
import { BrokerError } from '../../base/errors.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { REASON } from '../../mqtt/codec/reason.ts'
import { describeReasonCode, type MqttClient } from '../../mqtt-client/client.ts'
import type { OpenContext } from '../contract.ts'
import { type MqttDefinition, remoteFilter } from './definition.ts'

/** Maximum topic filters per SUBSCRIBE packet. This is the limit of AWS IoT Core. */
const FILTERS_PER_PACKET_MAX = 8
/**
 * The overhead of a SUBSCRIBE packet in bytes, at most: for its header, and for each filter in addition to the filter's
 * text.
 */
const HEADER_BYTES = 8
const FILTER_FRAMING_BYTES = 3
const CONNECTORS_REMEMBERED_MAX = 1024

/**
 * The topic filters that this process last subscribed to on each bridge's remote broker, by connector id. They are
 * needed to unsubscribe when a forwarding rule is deleted, because MQTT cannot list a session's subscriptions. If this
 * process does not remember a deleted rule's filter, the subscription remains and the bridge discards its messages.
 */
const subscribed = new Map<string, readonly string[]>()

/**
 * Subscribes and unsubscribes on the remote broker, so that the bridge's subscriptions there match its rules for
 * incoming messages. A refused filter stops no other rule: it is reported, and requested again for as long as the
 * connection lasts. This throws for a refusal only if the bridge has nothing else to do.
 */
export async function synchronizeSubscriptions(
  client: MqttClient,
  { connector, clock, refused }: OpenContext<MqttDefinition>,
): Promise<void> {
  const { id, definition } = connector
  const bytesMax = Math.min(client.limits.maximumPacketBytes, definition.packetBytesMax ?? Infinity)
  const rules = new Map(definition.in.map((rule) => [remoteFilter(rule), rule]))
  const obsolete = (subscribed.get(id) ?? []).filter((filter) => !rules.has(filter))
  let missing = [...rules.keys()]
  const subscribe = async (): Promise<number | null> => {
    const refusals = new Map<string, string>()
    for (const filters of split(missing, bytesMax)) {
      const reasonCodes = await client.subscribe(
        // Set the MQTT 5 option Retain Handling to 1, so that the remote broker sends retained messages only for a new
        // subscription, and not at every reconnect.
        filters.map((filter) => ({
          filter,
          qos: rules.get(filter)!.qos,
          noLocal: true,
          retainAsPublished: true,
          retainHandling: 1,
        })),
      )
      for (const [index, filter] of filters.entries()) {
        const code = reasonCodes[index] ?? REASON.PROTOCOL_ERROR
        if (code >= REASON.UNSPECIFIED_ERROR) refusals.set(filter, `"${filter}": ${describeReasonCode(code)}`)
      }
    }
    missing = [...refusals.keys()]
    if (missing.length === 0) {
      refused(null)
      return null
    }
    const problem = `The remote broker refused the subscription to ${[...refusals.values()].join('; ')}`
    if (missing.length === rules.size && definition.out.length === 0) throw new BrokerError('UNAVAILABLE', problem)
    refused(problem)
    return definition.retry.delayMsMax
  }
  // Subscribe to the new filters before unsubscribing from the old ones, so that a topic matched by both misses no
  // message.
  const delayMs = await subscribe()
  if (delayMs !== null) {
    // A round fails only if the connection has ended, which the driver reports.
    const retries = new BackgroundTask(clock, subscribe, () => null)
    retries.wake(delayMs)
    void client.ended.then(() => retries.stop())
  }
  // Record the obsolete filters as removed before sending UNSUBSCRIBE, so that it is tried only once. The remote broker
  // may answer it by disconnecting. Repeating it on every reconnect would then block the bridge permanently.
  setBounded(subscribed, id, [...rules.keys()], CONNECTORS_REMEMBERED_MAX)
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
