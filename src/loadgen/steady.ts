/** The benchmark scenarios that produce a steady flow of messages. They are listed in `trafficScenarios`. */

import { PublishRing } from './codec.ts'
import {
  type Context,
  forEachBounded,
  linkOptions,
  openAll,
  openPersistent,
  sleep,
  subscriberOptions,
  untilDone,
} from './context.ts'
import { type Plan, planTraffic } from './plan.ts'
import { type Measured, onlineSessionScenarios } from './spec.ts'
import { CopyCounter, OrderedTracker, type PublisherTracker, SharedTracker, type Tracker } from './tracker.ts'
import { account, Flow, Publisher, Subscriber, startLoad } from './traffic.ts'

/** A closed loop continues without the messages that have not arrived after this long. */
const stallMs = 2000
const sessionExpirySeconds = 600
/** The memory for the windows of all publishers' trackers. A message that falls behind its window is still counted. */
const WINDOWS_BYTES = 2 ** 27

/** The connected clients of a run. */
export interface Traffic {
  flow: Flow
  /** One list for each copy of a message that is expected, with a tracker per publisher. */
  trackers: PublisherTracker[][]
}

export async function runSteady(context: Context): Promise<Measured> {
  const traffic = await openTraffic(context, planTraffic(context.spec, context.run))
  return await measureTraffic(context, traffic, context.spec.rate)
}

export async function openTraffic(context: Context, plan: Plan): Promise<Traffic> {
  const trackers = createTrackers(context, plan)
  const flow = new Flow(context.meter, context.signal)
  createPublishers(context, plan, flow)
  await openSubscribers(context, plan, flow, trackers)
  await openAll(flow.publishers)
  return { flow, trackers }
}

/**
 * Warms up, measures, and waits for the remaining messages. It can be called again if all of them have arrived. `sent`,
 * `duplicated` and `outOfOrder` then include the earlier calls.
 */
export async function measureTraffic(context: Context, traffic: Traffic, rate: number): Promise<Measured> {
  const { spec, meter } = context
  const { flow, trackers } = traffic
  meter.enter('warm-up')
  // When benchmarking a cluster, sleep between sends instead of busy-waiting, because the load generator shares its CPU
  // core with the broker's nodes.
  const pause = spec.placing === 'one' ? 'spin' : 'sleep'
  const stopLoad = startLoad(flow, { rate, pause })
  const stopProgress = meter.progress(context.report)
  const stopWatch = rate > 0 ? null : watchStalls(flow, trackers)
  await sleep(spec.warmup * 1000)
  meter.open()
  await sleep(spec.seconds * 1000)
  const window = meter.close()
  const byNode = nodeMetrics(context)
  stopLoad()
  const late = meter.lateness.summary()
  stopProgress()
  stopWatch?.()
  await drain(traffic)
  const sum = (count: (publisher: Publisher, p: number) => number) =>
    flow.publishers.reduce((total, publisher, p) => total + count(publisher, p), 0)
  const shortfalls = {
    unsent: sum((publisher) => publisher.unsent),
    unacknowledged: sum((publisher) => publisher.unacknowledged),
    missing: sum((publisher, p) => trackers.reduce((total, streams) => total + publisher.missing(streams[p]!), 0)),
  }
  // Count the late messages before `finalLatency` records the missing ones.
  const arrivedLate = meter.latency.countLate()
  const possiblyLate = sum((publisher, p) =>
    trackers.reduce((total, streams) => total + publisher.possiblyLate(streams[p]!), 0),
  )
  return {
    ...window,
    late: arrivedLate,
    possiblyLate,
    latency: meter.finalLatency(shortfalls.missing),
    ...account(flow.publishers, trackers),
    extra: {
      ...byNode,
      ...(late ? { sentLateP99Us: late.p99 } : {}),
      ...Object.fromEntries(Object.entries(shortfalls).filter(([, count]) => count > 0)),
      ...anomalyCounts(flow),
    },
  }
}

/** Waits until every message that was due has arrived or been refused, or until the broker is silent. */
async function drain({ flow, trackers }: Traffic): Promise<void> {
  // Messages that a closed loop has stopped waiting for may still arrive, so this checks the trackers. The comparison of
  // the counts comes first, because `missing` visits every refused message.
  const hasAll = (publisher: Publisher, tracker: PublisherTracker) =>
    tracker.lost(publisher.sent) <= publisher.refused && publisher.missing(tracker) === 0
  const isDelivered = (publisher: Publisher, p: number) =>
    publisher.unacknowledged === 0 && trackers.every((streams) => hasAll(publisher, streams[p]!))
  await untilDone(
    () => flow.publishers.every(isDelivered),
    () => flow.meter.activity + flow.acked,
  )
}

/** Returns the CPU cost of each node if the benchmark runs against a cluster, and otherwise an empty object. */
export function nodeMetrics({ target, meter }: Context): Record<string, number> {
  return target.others === undefined ? {} : meter.byNode()
}

export function anomalyCounts(flow: Flow): Record<string, number> {
  return {
    ...(flow.strange > 0 ? { strange: flow.strange } : {}),
    ...(flow.refused > 0 ? { refused: flow.refused } : {}),
  }
}

/**
 * Creates the trackers that count received and lost messages, one per publisher. In a fan-out test each subscriber gets
 * its own set of trackers. Otherwise all subscribers share one set.
 */
function createTrackers(context: Context, plan: Plan): PublisherTracker[][] {
  const { spec } = context
  const windowMin =
    spec.rate > 0 ? Math.min(65_536, WINDOWS_BYTES / plan.publishers.length) : Math.max(1024, 4 * spec.inFlight)
  const streams = () =>
    plan.publishers.map(() =>
      plan.reach === 'any' ? new SharedTracker(plan.subscribers.length, windowMin) : new OrderedTracker(),
    )
  return plan.reach === 'all' ? plan.subscribers.map(streams) : [streams()]
}

function createPublishers(context: Context, plan: Plan, flow: Flow): void {
  const { version, qos, payload, inFlight, onePerSegment, rate } = context.spec
  plan.publishers.forEach((topics, publisher) => {
    const ring = new PublishRing({
      version,
      qos,
      retain: false,
      payloadBytes: payload,
      publisher,
      topics,
      slotsMin: inFlight,
    })
    const copies =
      plan.reach === 'all' ? new CopyCounter(plan.subscribers.length, rate > 0 ? 65_536 : 4 * inFlight) : null
    const how = { ring, qos, inFlight, onePerSegment, copies, openLoop: rate > 0 }
    const link = linkOptions(context, `p${publisher}`, 'publisher', publisher)
    flow.publishers.push(new Publisher(link, flow, { ...how, limit: Number.POSITIVE_INFINITY, untilReceived: true }))
  })
}

async function openSubscribers(context: Context, plan: Plan, flow: Flow, trackers: Tracker[][]): Promise<void> {
  const { spec } = context
  const persistent = onlineSessionScenarios.includes(spec.scenario)
  const session = persistent ? { sessionExpirySeconds } : {}
  const subscribers = plan.subscribers.map((_, i) => {
    const streams = trackers[plan.reach === 'all' ? i : 0]!
    return new Subscriber({ ...subscriberOptions(context, i), ...session }, flow, i, streams)
  })
  await forEachBounded(subscribers, async (subscriber, i) => {
    await (persistent ? openPersistent(context, subscriber, i) : subscriber.open())
    await subscriber.subscribe(plan.subscribers[i]!, spec.qos)
  })
}

/**
 * In a closed-loop benchmark, a publisher sends more only when its earlier messages have arrived, so dropped messages
 * would stall it. This stops waiting for messages that are missing for 2 s, which lets the publisher continue.
 */
function watchStalls(flow: Flow, trackers: readonly (readonly Tracker[])[]): () => void {
  let settledBefore = flow.publishers.map(() => -1)
  const timer = setInterval(() => {
    // Messages that wait for a slow or pausing subscriber are not missing.
    if (performance.now() - flow.meter.busyUntilMs < stallMs) return
    flow.publishers.forEach((publisher, p) => {
      if (publisher.settled !== settledBefore[p] || publisher.settled >= publisher.sent) return
      trackers.forEach((streams, subscriber) => {
        const given = streams[p]!.giveUp(publisher.sent)
        if (given > 0) flow.settle(publisher, subscriber, given)
      })
    })
    settledBefore = flow.publishers.map((publisher) => publisher.settled)
    flow.pumpReady()
  }, stallMs)
  return () => clearInterval(timer)
}
