/**
 * The `persistent-offline` scenario: messages are queued for offline sessions, and then drained when they reconnect.
 * The phases are timed separately, and the main result is that of the drain.
 */

import { disconnectPacket, PublishRing } from './codec.ts'
import { type Context, closeAll, forEachBounded, linkOptions, openAll, openPersistent, untilDone } from './context.ts'
import { planTraffic } from './plan.ts'
import type { Measured } from './spec.ts'
import { anomalyCounts } from './steady.ts'
import { OrderedTracker } from './tracker.ts'
import { account, Flow, Publisher, Subscriber } from './traffic.ts'

const stallMs = 5000
const sessionExpirySeconds = 600

export async function runPersistentOffline(context: Context): Promise<Measured> {
  const { spec, meter, run } = context
  if (spec.qos === 0) throw new Error('Scenario "persistent-offline" needs --qos 1 or 2: QoS 0 is not queued')
  const flow = new Flow(meter, context.signal)
  const trackers = Array.from({ length: spec.connections }, () => new OrderedTracker())
  const plan = planTraffic(spec, run)
  const subscribers = plan.subscribers.map(
    (_, i) =>
      new Subscriber({ ...linkOptions(context, `s${i}`, 'subscriber', i), sessionExpirySeconds }, flow, i, trackers),
  )
  flow.publishers.push(...plan.publishers.map((topics, i) => createPublisher(context, flow, topics, i)))
  await forEachBounded(subscribers, async (subscriber, i) => {
    await openPersistent(context, subscriber, i)
    await subscriber.subscribe(plan.subscribers[i]!, spec.qos)
  })
  await closeAll(subscribers, disconnectPacket)
  await openAll(flow.publishers)

  const stopProgress = meter.progress(context.report)
  const stored = await store(context, flow)
  meter.open()
  await forEachBounded(subscribers, (subscriber) => subscriber.open({ clean: false }))
  const total = spec.connections * spec.messages
  await untilDone(
    () => trackers.reduce((sum, tracker) => sum + tracker.received, 0) >= total,
    () => meter.received,
    stallMs,
  )
  const window = meter.close()
  stopProgress()
  const resumed = subscribers.filter((subscriber) => subscriber.sessionPresent).length
  await closeAll(subscribers, disconnectPacket)
  const extra = { ...stored, sessionsResumed: resumed, ...anomalyCounts(flow) }
  return { ...window, ...account(flow.publishers, [trackers]), extra }
}

function createPublisher(context: Context, flow: Flow, topics: string[], publisher: number): Publisher {
  const { version, qos, payload, inFlight, onePerSegment, messages } = context.spec
  const ring = new PublishRing({
    version,
    qos,
    retain: false,
    payloadBytes: payload,
    publisher,
    topics,
    slotsMin: inFlight,
  })
  const how = { ring, qos, inFlight, onePerSegment, copies: null, openLoop: false }
  const link = linkOptions(context, `p${publisher}`, 'publisher', publisher)
  return new Publisher(link, flow, { ...how, limit: messages, untilReceived: false })
}

/** Publishes everything and waits for the acks. */
async function store(context: Context, flow: Flow): Promise<Record<string, number>> {
  const { meter, spec } = context
  const acked = () => flow.publishers.reduce((sum, publisher) => sum + publisher.acked, 0)
  const total = spec.connections * spec.messages
  meter.open('storing')
  flow.running = true
  for (const publisher of flow.publishers) publisher.pump()
  if (!(await untilDone(() => acked() >= total, acked, stallMs))) {
    throw new Error(
      `The broker acknowledged ${acked()} of ${total} messages for offline subscribers, then nothing for 5 s`,
    )
  }
  flow.running = false
  const window = meter.close()
  const cpu =
    window.brokerCpuPercent === null ? {} : { storeCpuMicros: (window.brokerCpuPercent * window.seconds * 1e4) / total }
  return { storedPerSecond: total / window.seconds, ...cpu }
}
