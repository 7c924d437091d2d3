/**
 * The `retained` scenario. It stores `messages` retained messages and reads all of them through a wildcard from
 * `connections` subscribers concurrently. The main result is that of the read, with latency counted
 * from SUBSCRIBE.
 */

import { disconnectPacket } from './codec.ts'
import { Consumer } from './consumer.ts'
import { type Context, closeAll, forEachBounded, openAll, subscriberOptions, untilDone } from './context.ts'
import { clockMicros } from './latency.ts'
import type { Meter } from './meter.ts'
import { topicRoot } from './plan.ts'
import type { Measured } from './spec.ts'
import { anomalyCounts } from './steady.ts'
import { addPublishers, storeMessages } from './store-messages.ts'
import { SharedTracker } from './tracker.ts'
import { account, Flow } from './traffic.ts'

export async function runRetained(context: Context): Promise<Measured> {
  const { spec, meter, run } = context
  const flow = new Flow(meter, context.signal)
  const root = topicRoot(spec, run)
  const topics = shareTopics(spec.connections, spec.messages, root)
  addPublishers(context, flow, topics, true)
  await openAll(flow.publishers)
  const stopProgress = meter.progress(context.report)
  context.leftovers.retained.push(...topics)
  if (spec.qos === 0)
    throw new Error('Scenario "retained" needs --qos 1 or 2: only an acknowledgement shows that a message is stored')
  const names = { messages: 'retained messages', rate: 'setPerSecond', cpu: 'setCpuMicros' }
  const set = await storeMessages(context, flow, spec.messages, names)

  const readers = topics.map((_, i) => new Reader(context, i, topics))
  await openAll(readers)
  const total = (spec.messages - flow.refused) * readers.length
  meter.open()
  await forEachBounded(readers, (reader) => reader.read(`${root}/#`))
  await untilDone(
    () => readers.reduce((sum, reader) => sum + reader.distinct, 0) >= total,
    () => meter.activity,
  )
  const window = meter.close()
  const counts = account(
    flow.publishers,
    readers.map(({ trackers }) => trackers),
  )
  const latency = meter.finalLatency(counts.lost, window.seconds * 1000)
  stopProgress()
  await closeAll(readers, disconnectPacket)
  return { ...window, latency, ...counts, outOfOrder: 0, extra: { ...set, ...anomalyCounts(flow) } }
}

/**
 * A subscriber that reads the benchmark's retained messages. It does not check their order, because each message has
 * its own topic.
 */
class Reader extends Consumer {
  readonly trackers: SharedTracker[]
  readonly #meter: Meter
  readonly #qos: 0 | 1 | 2
  #subscribedAt = 0

  constructor(context: Context, index: number, topics: readonly (readonly string[])[]) {
    super(subscriberOptions(context, index), context.meter)
    this.#meter = context.meter
    this.#qos = context.spec.qos
    this.trackers = topics.map((own) => new SharedTracker(1, own.length))
  }

  get distinct(): number {
    return this.trackers.reduce((sum, tracker) => sum + tracker.received, 0)
  }

  read(filter: string): Promise<void> {
    this.#subscribedAt = clockMicros()
    return this.subscribe([filter], this.#qos)
  }

  protected consume(publisher: number, sequence: number): void {
    const tracker = this.trackers[publisher]
    if (tracker === undefined) return
    const before = tracker.received
    tracker.accept(sequence, 0)
    if (tracker.received === before) return
    this.#meter.received++
    this.#meter.latency.record(this.#subscribedAt, this.now)
  }
}

function shareTopics(publishers: number, messages: number, root: string): string[][] {
  const topics: string[][] = Array.from({ length: publishers }, () => [])
  for (let i = 0; i < messages; i++) topics[i % publishers]!.push(`${root}/${i % 100}/${String(i).padStart(7, '0')}`)
  return topics
}
