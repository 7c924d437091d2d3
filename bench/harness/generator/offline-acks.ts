/**
 * The `offline-acks` scenario: QoS 1 or 2 to offline persistent sessions. Latency runs from PUBLISH to PUBACK or
 * PUBCOMP, and so includes the fdatasync. "Received" counts acknowledgements. Each publisher cycles through its share
 * of the sessions, so that no queue fills up.
 */

import { disconnectPacket, PublishRing } from '../../../src/loadgen/codec.ts'
import {
  type Context,
  closeAll,
  forEachBounded,
  linkOptions,
  openAll,
  sleep,
  untilDone,
} from '../../../src/loadgen/context.ts'
import { Link, type LinkOptions } from '../../../src/loadgen/link.ts'
import type { Measured } from '../../../src/loadgen/spec.ts'
import { anomalyCounts, nodeMetrics } from '../../../src/loadgen/steady.ts'
import type { Tracker } from '../../../src/loadgen/tracker.ts'
import { Flow, Publisher, Subscriber, startLoad } from '../../../src/loadgen/traffic.ts'
import { DiskCostMeter } from './disk-cost.ts'
import { probeDisk } from './disk-probe.ts'
import { StridedTracker } from './strided-tracker.ts'

export type Account = Pick<Measured, 'lost' | 'duplicated' | 'outOfOrder'>

const stallMs = 5000
const sessionExpirySeconds = 3600

export async function runOfflineAcks(context: Context): Promise<Measured> {
  const { spec, meter } = context
  if (spec.qos === 0) throw new Error('Scenario "offline-acks" needs --qos 1 or 2: QoS 0 is not acknowledged')
  await createSessions(context, spec.sessions)
  const disk = probeDisk(context.target.directory)
  const flow = createAckedPublishers(context)
  await openAll(flow.publishers)
  const diskCost = new DiskCostMeter(context.target)
  // Read once during the warm-up, because the first scrape loads code on both sides.
  await diskCost.open()
  const schedule = { rate: spec.rate, burst: spec.burst, rampSeconds: spec.warmup / 2, pause: 'sleep' } as const
  const stopLoad = startLoad(flow, schedule)
  const stopProgress = meter.progress(context.report)
  await sleep(spec.warmup * 1000)
  await diskCost.open()
  meter.open()
  await sleep(spec.seconds * 1000)
  const window = meter.close()
  stopLoad()
  const byNode = nodeMetrics(context)
  const cost = await diskCost.metrics(window.received)
  const late = meter.lateness.summary()
  stopProgress()
  await untilDone(
    () => flow.publishers.every((publisher) => publisher.done),
    () => meter.received,
    stallMs,
  )
  const latency = ackLatency(flow)
  const sent = flow.publishers.reduce((sum, publisher) => sum + publisher.sent, 0)
  const lateness = late ? { sentLateP99Us: late.p99 } : {}
  const extra = { ...byNode, ...cost, ...disk, ...lateness, ...anomalyCounts(flow) }
  return { ...window, latency, sent, ...(await accountFor(context, flow, sent)), extra }
}

/** Returns the latency of the acknowledgements, including those that the run has stopped waiting for. */
export function ackLatency({ meter, publishers }: Flow): Measured['latency'] {
  return meter.finalLatency(publishers.reduce((sum, { unacknowledged, unsent }) => sum + unacknowledged + unsent, 0))
}

/**
 * Counts lost messages. If a node was killed, all sessions reconnect to verify that acknowledged messages were really
 * kept.
 */
async function accountFor(context: Context, { publishers }: Flow, sent: number): Promise<Account> {
  const { placing, sessions } = context.spec
  if (placing !== 'survivors') {
    return { lost: publishers.reduce((left, { acked }) => left - acked, sent), duplicated: 0, outOfOrder: 0 }
  }
  const all = Array.from({ length: sessions }, (_, i) => i)
  const strides = publishers.map((_, publisher) => topicsOfPublisher(context, publisher).length)
  return await readBack(context, all, sent, (publisher) => new StridedTracker(strides[publisher]!))
}

/** Reconnects the sessions, which should receive `owed` messages in total, and counts losses and duplicates. */
export async function readBack(
  context: Context,
  sessions: readonly number[],
  owed: number,
  trackerOf: (publisher: number) => Tracker,
): Promise<Account> {
  const flow = new Flow(context.meter)
  const subscribers = sessions.map((session, index) => {
    const trackers = Array.from({ length: context.spec.connections }, (_, publisher) => trackerOf(publisher))
    return new Subscriber(sessionLink(context, session), flow, index, trackers)
  })
  const streams = subscribers.flatMap(({ trackers }) => trackers)
  const sum = (what: 'received' | 'duplicated' | 'outOfOrder') => streams.reduce((all, each) => all + each[what], 0)
  const received = () => sum('received')
  await forEachBounded(subscribers, (subscriber) => subscriber.open({ clean: false }))
  await untilDone(() => received() >= owed, received, stallMs)
  await closeAll(subscribers)
  return { lost: owed - received(), duplicated: sum('duplicated'), outOfOrder: sum('outOfOrder') }
}

/** Creates offline persistent sessions with one subscription each. */
export async function createSessions(
  context: Context,
  count: number,
  filterOf = (i: number) => sessionTopic(context, i),
): Promise<void> {
  const links = Array.from({ length: count }, (_, i) => new Link(sessionLink(context, i)))
  await forEachBounded(links, async (link, i) => {
    await link.open({ clean: false })
    await link.subscribe([filterOf(i)], context.spec.qos)
    await link.close(disconnectPacket)
  })
}

export function sessionLink(context: Context, i: number): LinkOptions {
  return { ...linkOptions(context, `s${i}`, 'subscriber', i), sessionExpirySeconds }
}

export function sessionTopic({ run }: Context, i: number): string {
  return `bench/${run}/${String(i).padStart(6, '0')}`
}

/** Creates publishers that measure the latency of their acknowledgements. */
export function createAckedPublishers(
  context: Context,
  {
    topicsOf = (publisher: number) => topicsOfPublisher(context, publisher),
    limit = Number.POSITIVE_INFINITY,
  }: { topicsOf?: (publisher: number) => string[]; limit?: number } = {},
): Flow {
  const { spec, meter } = context
  const { version, qos, payload, inFlight, onePerSegment, rate, connections } = spec
  const flow = new Flow(meter)
  for (let publisher = 0; publisher < connections; publisher++) {
    const topics = topicsOf(publisher)
    const ring = new PublishRing({
      version,
      qos,
      retain: false,
      payloadBytes: payload,
      publisher,
      topics,
      slotsMin: inFlight,
    })
    const how = { ring, qos, inFlight, onePerSegment, copies: null, openLoop: rate > 0, timeAcks: true }
    const link = linkOptions(context, `p${publisher}`, 'publisher', publisher)
    flow.publishers.push(new Publisher(link, flow, { ...how, limit, untilReceived: false }))
  }
  return flow
}

export function topicsOfPublisher(context: Context, publisher: number): string[] {
  const { connections, sessions } = context.spec
  const topics: string[] = []
  for (let i = publisher; i < Math.max(sessions, connections); i += connections) {
    topics.push(sessionTopic(context, i % sessions))
  }
  return topics
}
