/**
 * The first phase of the benchmarks for stored messages. It publishes all messages and waits for their
 * acknowledgements.
 */
import { PublishRing } from './codec.ts'
import { type Context, linkOptions, SILENCE_MS_MAX, untilDone } from './context.ts'
import { type Flow, Publisher } from './traffic.ts'

/**
 * Adds one benchmark publisher for each list in `topicLists`. If `retain` is true, a publisher sends one retained
 * message to each of its topics. Otherwise it sends the number of messages that the benchmark specifies.
 */
export function addPublishers(context: Context, flow: Flow, topicLists: readonly string[][], retain: boolean): void {
  const { version, qos, payload, inFlight, onePerSegment, messages } = context.spec
  const slotsMin = retain ? 1 : inFlight
  for (const [publisher, topics] of topicLists.entries()) {
    const ring = new PublishRing({ version, qos, retain, payloadBytes: payload, publisher, topics, slotsMin })
    const how = { ring, qos, inFlight, onePerSegment, copies: null, openLoop: false, untilReceived: false }
    const link = linkOptions(context, `p${publisher}`, 'publisher', publisher)
    flow.publishers.push(new Publisher(link, flow, { ...how, limit: retain ? topics.length : messages }))
  }
}

/**
 * Publishes until `total` messages are acknowledged. Returns an object with the message count, the rate and the CPU
 * cost, under the property names given in `names`.
 */
export async function storeMessages(
  { meter }: Context,
  flow: Flow,
  total: number,
  names: { messages: string; rate: string; cpu: string },
): Promise<Record<string, number>> {
  const acked = () => flow.publishers.reduce((sum, publisher) => sum + publisher.acked, 0)
  meter.open('storing')
  flow.running = true
  for (const publisher of flow.publishers) publisher.pump()
  if (!(await untilDone(() => acked() >= total, acked))) {
    const silence = `nothing for ${SILENCE_MS_MAX / 1000} s`
    throw new Error(`The broker acknowledged ${acked()} of ${total} ${names.messages}, then ${silence}`)
  }
  flow.running = false
  const { seconds, brokerCpuPercent } = meter.close()
  const cpu = brokerCpuPercent === null ? {} : { [names.cpu]: (brokerCpuPercent * seconds * 1e4) / total }
  return { [names.rate]: total / seconds, ...cpu }
}
