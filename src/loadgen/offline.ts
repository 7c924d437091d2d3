/**
 * The `persistent-offline` scenario: messages are queued for offline sessions, and then drained when they reconnect.
 * The phases are timed separately, and the main result is that of the drain.
 */

import { disconnectPacket } from './codec.ts'
import {
  type Context,
  closeAll,
  forEachBounded,
  openAll,
  openPersistent,
  subscriberOptions,
  untilDone,
} from './context.ts'
import { planTraffic } from './plan.ts'
import type { Measured } from './spec.ts'
import { anomalyCounts } from './steady.ts'
import { addPublishers, storeMessages } from './store-messages.ts'
import { OrderedTracker } from './tracker.ts'
import { account, Flow, Subscriber } from './traffic.ts'

const sessionExpirySeconds = 600

export async function runPersistentOffline(context: Context): Promise<Measured> {
  const { spec, meter, run } = context
  if (spec.qos === 0) throw new Error('Scenario "persistent-offline" needs --qos 1 or 2: QoS 0 is not queued')
  const flow = new Flow(meter, context.signal)
  const trackers = Array.from({ length: spec.connections }, () => new OrderedTracker())
  const plan = planTraffic(spec, run)
  const subscribers = plan.subscribers.map(
    (_, i) => new Subscriber({ ...subscriberOptions(context, i), sessionExpirySeconds }, flow, i, trackers),
  )
  addPublishers(context, flow, plan.publishers, false)
  await forEachBounded(subscribers, async (subscriber, i) => {
    await openPersistent(context, subscriber, i)
    await subscriber.subscribe(plan.subscribers[i]!, spec.qos)
  })
  await closeAll(subscribers, disconnectPacket)
  await openAll(flow.publishers)

  const stopProgress = meter.progress(context.report)
  const total = spec.connections * spec.messages
  const names = { messages: 'messages for offline subscribers', rate: 'storedPerSecond', cpu: 'storeCpuMicros' }
  const stored = await storeMessages(context, flow, total, names)
  meter.open()
  await forEachBounded(subscribers, (subscriber) => subscriber.open({ clean: false }))
  await untilDone(
    () =>
      trackers.reduce((sum, tracker) => sum + tracker.received, 0) >= total - flow.refused &&
      account(flow.publishers, [trackers]).lost === 0,
    () => meter.activity,
  )
  const window = meter.close()
  const counts = account(flow.publishers, [trackers])
  const latency = meter.finalLatency(counts.lost, window.seconds * 1000)
  stopProgress()
  const resumed = subscribers.filter((subscriber) => subscriber.sessionPresent).length
  await closeAll(subscribers, disconnectPacket)
  const extra = { ...stored, sessionsResumed: resumed, ...anomalyCounts(flow) }
  return { ...window, latency, ...counts, extra }
}
