/**
 * The `long` scenario. It publishes at a steady rate for minutes to offline persistent sessions. When their queues hold
 * `queueBytes` of payload, the sessions reconnect, drain under load, and disconnect again. The rate counts
 * acknowledgements. It reveals what short runs hide: compaction, memory growth, and disk space that is not reclaimed.
 */
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { disconnectPacket } from '../../../src/loadgen/codec.ts'
import { type Context, closeAll, forEachBounded, openAll, sleep, untilDone } from '../../../src/loadgen/context.ts'
import { LatencyRecorder } from '../../../src/loadgen/latency.ts'
import { Meter } from '../../../src/loadgen/meter.ts'
import { rssMib } from '../../../src/loadgen/proc.ts'
import type { Measured, Progress } from '../../../src/loadgen/spec.ts'
import { anomalyCounts } from '../../../src/loadgen/steady.ts'
import { Flow, Subscriber, startLoad } from '../../../src/loadgen/traffic.ts'
import { DiskCostMeter } from './disk-cost.ts'
import { ackLatency, createAckedPublishers, createSessions, sessionLink, topicsOfPublisher } from './offline-acks.ts'
import { StridedTracker } from './strided-tracker.ts'

const stallMs = 30_000
/** Time to wait after the last message, for compaction to reclaim disk space. */
const settleSeconds = 60
const mebibyte = 1024 * 1024

/** Seconds per progress line. */
const lineSeconds = 10

interface Second {
  acked: number
  p99Ms: number
  queuedMib: number
  rssMib: number
  diskMib: number
}

export async function runLong(context: Context): Promise<Measured> {
  const { spec, meter } = context
  if (spec.qos === 0) throw new Error('Scenario "long" needs --qos 1 or 2: QoS 0 is not queued')
  await createSessions(context, spec.sessions)
  const flow = createAckedPublishers(context)
  const queues = new Queues(context, flow)
  await openAll(flow.publishers)
  const emptyMib = directoryMib(context.target.directory)
  const schedule = { rate: spec.rate, burst: spec.burst, rampSeconds: spec.warmup / 2, pause: 'sleep' } as const
  const stopLoad = startLoad(flow, schedule)
  await sleep(spec.warmup * 1000)
  const diskCost = new DiskCostMeter(context.target)
  await diskCost.open()
  meter.open()
  const seconds = await watch(context, queues)
  const window = meter.close()
  stopLoad()
  const cost = await diskCost.metrics(window.received)
  await untilDone(
    () => flow.publishers.every((publisher) => publisher.done),
    () => meter.received,
    stallMs,
  )
  const latency = ackLatency(flow)
  await queues.online()
  const drained = await untilDone(
    () => queues.queued <= 0,
    () => queues.received,
    stallMs,
  )
  await queues.offline()
  await sleep(settleSeconds * 1000)
  const afterMib = directoryMib(context.target.directory)
  const sent = flow.publishers.reduce((sum, publisher) => sum + publisher.sent, 0)
  const extra = {
    ...summary(seconds),
    drained: drained ? 1 : 0,
    diskEmptyMib: emptyMib,
    diskAfterDrainMib: afterMib,
    ...cost,
    ...anomalyCounts(flow),
  }
  return { ...window, latency, sent, ...queues.account(), extra, series: minutes(seconds) }
}

/**
 * The `queue-fill` scenario: one cycle of `long`, of a given size instead of a given duration. It fills the queues as
 * fast as the broker acknowledges, drains them, and then waits `seconds` for the disk space to be reclaimed.
 */
export async function runQueueFill(context: Context): Promise<Measured> {
  const { spec, meter, target } = context
  if (spec.qos === 0) throw new Error('Scenario "queue-fill" needs --qos 1 or 2: QoS 0 is not queued')
  await createSessions(context, spec.sessions)
  const flow = createAckedPublishers(context)
  const queues = new Queues(context, flow)
  await openAll(flow.publishers)
  const diskCost = new DiskCostMeter(target)
  await diskCost.open()
  const writesPerByte = async () => {
    const { diskBytesPerMessage = Number.NaN } = await diskCost.metrics(meter.received)
    return diskBytesPerMessage / spec.payload
  }
  const until = (done: () => boolean) => untilDone(done, () => meter.received + queues.received, stallMs)
  const stopProgress = meter.progress(context.report)
  meter.open()
  flow.running = true
  for (const publisher of flow.publishers) publisher.pump()
  const extra: Record<string, number> = {}
  for (const percent of [25, 50, 100]) {
    const reached = await until(() => meter.received * spec.payload >= (spec.queueBytes * percent) / 100)
    if (!reached) throw new Error(`The broker stopped acknowledging after ${meter.received} messages`)
    extra[`rssMibAt${percent}Percent`] = rssMib(target.pid) ?? 0
  }
  const window = meter.close()
  flow.running = false
  stopProgress()
  await until(() => flow.publishers.every((publisher) => publisher.done))
  const latency = ackLatency(flow)
  extra.writesPerByte = await writesPerByte()
  extra.diskFullMib = directoryMib(target.directory)
  const drainBegan = performance.now()
  await queues.online()
  await until(() => queues.queued <= 0)
  extra.drainedPerSecond = (queues.received * 1000) / (performance.now() - drainBegan)
  await sleep(spec.seconds * 1000)
  await queues.offline()
  extra.writesPerByteWithDrain = await writesPerByte()
  extra.diskAfterDrainMib = directoryMib(target.directory)
  const sent = flow.publishers.reduce((sum, publisher) => sum + publisher.sent, 0)
  return { ...window, latency, sent, ...queues.account(), extra: { ...extra, ...anomalyCounts(flow) } }
}

/** The subscribers' sessions, which are switched between online and offline. */
class Queues {
  readonly subscribers: Subscriber[]
  readonly #flow: Flow
  #online = false
  /** One tracker per session, for the single publisher that sends to it. */
  readonly #trackers: StridedTracker[]

  constructor(context: Context, flow: Flow) {
    const { connections, sessions } = context.spec
    this.#flow = flow
    // A publisher cycles through its topics, so each session gets every n-th message of one publisher.
    const strides = Array.from({ length: connections }, (_, i) => topicsOfPublisher(context, i).length)
    this.#trackers = Array.from({ length: sessions }, (_, i) => new StridedTracker(strides[i % connections]!))
    // Give the subscribers their own meter, because the result counts acknowledgements rather than deliveries.
    const arrivals = new Flow(new Meter(0))
    this.subscribers = this.#trackers.map((tracker, i) => {
      const trackers = new Array<StridedTracker>(connections).fill(tracker)
      return new Subscriber(sessionLink(context, i), arrivals, i, trackers)
    })
  }

  get received(): number {
    return this.#trackers.reduce((sum, tracker) => sum + tracker.received, 0)
  }

  /** Approximate number of messages that are acknowledged but not yet delivered. */
  get queued(): number {
    return this.#flow.publishers.reduce((sum, publisher) => sum + publisher.acked, 0) - this.received
  }

  get isOnline(): boolean {
    return this.#online
  }

  async online(): Promise<void> {
    if (this.#online) return
    this.#online = true
    await forEachBounded(this.subscribers, (subscriber) => subscriber.open({ clean: false }))
  }

  async offline(): Promise<void> {
    this.#online = false
    await closeAll(this.subscribers, disconnectPacket)
  }

  account(): Pick<Measured, 'lost' | 'duplicated' | 'outOfOrder'> {
    const all = this.#trackers
    return {
      lost: this.#flow.publishers.reduce((sum, publisher) => sum + publisher.sent, 0) - this.received,
      duplicated: all.reduce((sum, tracker) => sum + tracker.duplicated, 0),
      outOfOrder: all.reduce((sum, tracker) => sum + tracker.outOfOrder, 0),
    }
  }
}

/** Samples the statistics once a second, and reconnects or disconnects the sessions as their queues fill and drain. */
async function watch({ spec, meter, target, report }: Context, queues: Queues): Promise<Second[]> {
  const seconds: Second[] = []
  meter.recent = new LatencyRecorder()
  let changing: Change = { done: true, error: null }
  let last = { at: performance.now(), acked: meter.received }
  const began = last.at
  const end = last.at + spec.seconds * 1000
  while (last.at < end) {
    await sleep(1000)
    const now = { at: performance.now(), acked: meter.received }
    const queuedBytes = Math.max(0, queues.queued) * spec.payload
    seconds.push({
      acked: ((now.acked - last.acked) * 1000) / (now.at - last.at),
      p99Ms: (meter.recent.summary()?.p99 ?? 0) / 1000,
      queuedMib: queuedBytes / mebibyte,
      rssMib: rssMib(target.pid) ?? 0,
      diskMib: directoryMib(target.directory),
    })
    last = now
    meter.recent.reset()
    if (changing.error !== null) throw changing.error
    if (seconds.length % lineSeconds === 0) report(progressOf(seconds.slice(-lineSeconds), now.at - began))
    // The transition is not awaited, so that sampling continues during it.
    if (!changing.done) continue
    if (!queues.isOnline && queuedBytes >= spec.queueBytes) changing = begin(queues.online())
    else if (queues.isOnline && queuedBytes < spec.queueBytes / 100) changing = begin(queues.offline())
  }
  while (!changing.done) await sleep(100)
  if (changing.error !== null) throw changing.error
  return seconds
}

/** The state of a transition of all sessions between online and offline. */
interface Change {
  done: boolean
  error: Error | null
}

function begin(work: Promise<void>): Change {
  const change: Change = { done: false, error: null }
  work.then(
    () => {
      change.done = true
    },
    (error: Error) => Object.assign(change, { done: true, error }),
  )
  return change
}

function progressOf(some: readonly Second[], atMs: number): Progress {
  const rates = some.map(({ acked }) => acked)
  const { queuedMib, diskMib } = some.at(-1)!
  const more = { minPerSecond: Math.min(...rates), p99Ms: Math.max(...some.map(({ p99Ms }) => p99Ms)) }
  const at = atMs / 1000
  return { at, receivedPerSecond: mean(rates), sentPerSecond: mean(rates), more: { ...more, queuedMib, diskMib } }
}

function summary(seconds: readonly Second[]): Record<string, number> {
  const rates = seconds.map(({ acked }) => acked)
  const max = (read: (second: Second) => number) => seconds.reduce((most, second) => Math.max(most, read(second)), 0)
  const quarter = seconds.slice(0, Math.ceil(seconds.length / 4))
  const lastQuarter = seconds.slice(-Math.ceil(seconds.length / 4))
  return {
    ackedMinPerSecond: Math.min(...rates),
    ackedMeanPerSecond: mean(rates),
    secondsUnderHalfOfMean: rates.filter((rate) => rate < mean(rates) / 2).length,
    p99MsFirstQuarter: mean(quarter.map(({ p99Ms }) => p99Ms)),
    p99MsLastQuarter: mean(lastQuarter.map(({ p99Ms }) => p99Ms)),
    rssMibFirstQuarter: mean(quarter.map((second) => second.rssMib)),
    rssMibLastQuarter: mean(lastQuarter.map((second) => second.rssMib)),
    queuedMibMax: max(({ queuedMib }) => queuedMib),
    diskMibMax: max(({ diskMib }) => diskMib),
  }
}

/** Aggregates the samples into one row per minute. */
function minutes(seconds: readonly Second[]): Record<string, number>[] {
  const rows: Record<string, number>[] = []
  for (let at = 0; at < seconds.length; at += 60) {
    const some = seconds.slice(at, at + 60)
    const rates = some.map(({ acked }) => acked)
    const last = some.at(-1)!
    rows.push({
      minute: 1 + at / 60,
      meanPerSecond: mean(rates),
      minPerSecond: Math.min(...rates),
      p99Ms: mean(some.map(({ p99Ms }) => p99Ms)),
      queuedMib: last.queuedMib,
      rssMib: last.rssMib,
      diskMib: last.diskMib,
    })
  }
  return rows
}

function mean(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / Math.max(1, values.length)
}

/** Returns the total size of the files in a directory tree. Files may disappear during the scan. */
function directoryMib(directory: string | null): number {
  if (directory === null) return 0
  let bytes = 0
  for (const name of readdirSync(directory, { recursive: true, encoding: 'utf8' })) {
    bytes += statSync(join(directory, name), { throwIfNoEntry: false })?.size ?? 0
  }
  return bytes / mebibyte
}
