/**
 * Benchmark publishers and subscribers that produce a steady load, in one of two modes.
 *
 * Closed loop: a publisher has at most `inFlight` messages that its subscriber has not received. At QoS 1 and 2, the
 * same limit applies to messages that the broker has not acknowledged. Publishers and subscribers run in one process,
 * so this works for QoS 0 too.
 *
 * Open loop: message i is due at `start + i / rate`, however slow the broker is. Its latency counts from that time,
 * which avoids coordinated omission (Tene, "How NOT to Measure Latency").
 *
 * Hot path: `consume` and `pump`.
 */

import { PUBREC, PUBREL, type PublishRing } from './codec.ts'
import { Consumer, type ConsumerOptions } from './consumer.ts'
import { clockMicros } from './latency.ts'
import { Link, type LinkOptions } from './link.ts'
import type { Meter } from './meter.ts'
import type { Measured, Qos } from './spec.ts'
import type { CopyCounter, PublisherTracker, Tracker } from './tracker.ts'

/** The state shared by all publishers and subscribers of one benchmark run. */
export class Flow {
  readonly meter: Meter
  readonly publishers: Publisher[] = []
  /** Publishers that may send more messages once the data from the current socket read has been processed. */
  readonly #ready: Publisher[] = []
  /** Publishers send only while this is true. */
  running = false
  /** Number of received messages that this run did not send. */
  strange = 0
  /** QoS > 0 publishes that the broker refused. */
  refused = 0
  /** QoS > 0 publishes that the broker acknowledged or refused. */
  acked = 0

  /** @param signal aborting it stops the benchmark's publishers */
  constructor(meter: Meter, signal?: AbortSignal) {
    this.meter = meter
    signal?.addEventListener('abort', () => {
      this.running = false
    })
  }

  settle(publisher: Publisher, subscriber: number, count: number): void {
    const settled = publisher.copies === null ? count : publisher.copies.settle(subscriber, count)
    if (settled === 0) return
    publisher.settled += settled
    if (publisher.ready) return
    publisher.ready = true
    this.#ready.push(publisher)
  }

  pumpReady(): void {
    const ready = this.#ready
    for (let i = 0; i < ready.length; i++) {
      ready[i]!.ready = false
      ready[i]!.pump()
    }
    ready.length = 0
  }
}

export interface PublisherOptions {
  ring: PublishRing
  qos: Qos
  inFlight: number
  onePerSegment: boolean
  /** Total number of messages to publish, or Infinity. */
  limit: number
  /** If true, a message counts against the publisher's in-flight limit until the subscriber has received it. */
  untilReceived: boolean
  /** If true, the publisher sends on a fixed schedule (through `sendAt`) instead of as fast as the broker allows. */
  openLoop: boolean
  /** With fan-out, tracks when a message has reached all subscribers. */
  copies: CopyCounter | null
  /**
   * If true, the benchmark measures the broker's acknowledgements to the publisher instead of deliveries to
   * subscribers.
   */
  timeAcks?: boolean
}

export class Publisher extends Link {
  sent = 0
  settled = 0
  acked = 0
  refused = 0
  ready = false
  readonly copies: CopyCounter | null
  readonly #flow: Flow
  readonly #how: PublisherOptions
  #slot = 0
  #packetId = 1
  /**
   * For each packet id, the time at which its PUBLISH was sent or was scheduled to be sent. Null unless the benchmark
   * measures acknowledgement latency.
   */
  readonly #sentAt: Uint32Array | null
  /** For fixed-rate publishing: the scheduled send times of the messages that are held back by the in-flight limit. */
  readonly #due: number[] = []
  /** The runs of sequence numbers that the broker refused. `end` is exclusive. */
  readonly #refused: { start: number; end: number }[] = []
  /** The sequence number after the highest acknowledged one. */
  #nextAck = 0
  /** The unacknowledged sequence numbers below `#nextAck`. Null while acknowledgements arrive in order. */
  #skippedAcks: Set<number> | null = null

  constructor(link: LinkOptions, flow: Flow, how: PublisherOptions) {
    super(link)
    this.copies = how.copies
    this.#flow = flow
    this.#how = how
    this.#sentAt = how.timeAcks ? new Uint32Array(65_536) : null
  }

  override get backlogBytes(): number {
    return super.backlogBytes + this.#due.length * 8
  }

  override get unacknowledged(): number {
    return this.#how.qos === 0 ? 0 : this.sent - this.acked
  }

  /** The number of messages that are due, and that the in-flight limit holds back. */
  get unsent(): number {
    return this.#due.length
  }

  get done(): boolean {
    const { qos, untilReceived, limit } = this.#how
    if (limit !== Number.POSITIVE_INFINITY && this.sent < limit) return false
    return (qos === 0 || this.acked >= this.sent) && (!untilReceived || this.settled >= this.sent)
  }

  /**
   * Returns how many messages the broker has accepted that have not arrived. It owes none that it has refused or not
   * acknowledged, although those may arrive.
   */
  lost(tracker: PublisherTracker): number {
    let lost = this.missing(tracker) - this.unsent
    if (this.unacknowledged === 0) return lost
    for (const sequence of this.#skippedAcks ?? []) if (!tracker.has(sequence)) lost--
    for (let sequence = this.#nextAck; sequence < this.sent; sequence++) if (!tracker.has(sequence)) lost--
    return Math.max(0, lost)
  }

  /** Returns how many of the lost messages no later one has overtaken. A stalled broker may still have those. */
  possiblyLate(tracker: PublisherTracker): number {
    return Math.min(this.lost(tracker), Math.max(0, this.sent - tracker.passed))
  }

  /** Returns how many messages were due, and have neither arrived nor been refused. */
  missing(tracker: PublisherTracker): number {
    let missing = tracker.lost(this.sent)
    for (const { start, end } of this.#refused)
      for (let sequence = start; sequence < end && missing > 0; sequence++) if (!tracker.has(sequence)) missing--
    return missing + this.unsent
  }

  override onAck(type: number, packetId: number, failed: boolean): void {
    if (type === PUBREC && !failed) this.appendAck(PUBREL, packetId)
    else if (type !== PUBREL) this.#onLastAck(packetId, failed)
  }

  #onLastAck(packetId: number, failed: boolean): void {
    // Packet ids count from 1 to 65,535 along with the sequence numbers.
    const sequence = this.sent - 1 - ((this.sent - packetId) % 65535)
    if (!this.#takeAck(sequence)) return
    this.acked++
    this.#flow.acked++
    if (failed) this.#noteRefused(sequence)
    if (this.#sentAt !== null) this.#timeAck(this.#sentAt[packetId]!)
  }

  /** Marks a message as acknowledged. Returns false if it already was, or was never sent. */
  #takeAck(sequence: number): boolean {
    if (sequence >= this.sent) return false
    if (sequence < this.#nextAck) return this.#skippedAcks?.delete(sequence) ?? false
    for (; this.#nextAck < sequence; this.#nextAck++) {
      this.#skippedAcks ??= new Set()
      this.#skippedAcks.add(this.#nextAck)
    }
    this.#nextAck++
    return true
  }

  #noteRefused(sequence: number): void {
    this.refused++
    this.#flow.refused++
    const last = this.#refused.at(-1)
    if (last?.end === sequence) last.end++
    else this.#refused.push({ start: sequence, end: sequence + 1 })
  }

  #timeAck(sentAt: number): void {
    const { meter } = this.#flow
    meter.received++
    meter.latency.record(sentAt, this.now)
    meter.recent?.record(sentAt, this.now)
  }

  protected override onChunkEnd(): void {
    this.pump()
  }

  /** Publishes as many messages as the in-flight limit allows, then writes all buffered packets to the socket. */
  pump(): void {
    if (this.#how.openLoop) this.#sendDue()
    else if (this.#flow.running) this.#send(this.#windowLeft(), clockMicros())
    this.flush()
  }

  /**
   * For fixed-rate publishing: sends `count` messages whose scheduled send time is `intended`, as soon as the in-flight
   * limit allows.
   */
  sendAt(intended: number, count = 1): void {
    this.queueAt(intended, count)
    this.pump()
  }

  /** Like `sendAt`, but leaves the sending to the next `pump`. */
  queueAt(intended: number, count: number): void {
    for (let i = 0; i < count; i++) this.#due.push(intended)
  }

  #sendDue(): void {
    const due = this.#due
    let i = 0
    while (i < due.length && this.#ackWindowLeft() > 0) this.#send(1, due[i++]!)
    due.splice(0, i)
  }

  #send(count: number, now: number): void {
    if (count <= 0) return
    const { ring, onePerSegment } = this.#how
    let rest = count
    while (rest > 0) {
      const slot = this.#slot
      const some = onePerSegment ? 1 : Math.min(rest, ring.slots - slot)
      if (this.#sentAt !== null) this.#noteSent(this.#sentAt, some, now)
      this.#packetId = ring.stamp(slot, some, this.sent, now, this.#packetId)
      this.append(ring.bytes, ring.starts[slot]!, ring.starts[slot + some]!)
      if (onePerSegment) this.flush()
      this.sent += some
      this.#slot = slot + some === ring.slots ? 0 : slot + some
      rest -= some
    }
    this.#flow.meter.sent += count
  }

  #noteSent(sentAt: Uint32Array, count: number, now: number): void {
    for (let i = 0, id = this.#packetId; i < count; i++, id = id === 65535 ? 1 : id + 1) sentAt[id] = now
  }

  #windowLeft(): number {
    const { inFlight, untilReceived, limit } = this.#how
    let left = Math.min(this.#ackWindowLeft(), limit - this.sent)
    if (untilReceived) left = Math.min(left, inFlight - (this.sent - this.settled))
    return left
  }

  #ackWindowLeft(): number {
    const { qos, inFlight, openLoop } = this.#how
    // A fixed-rate publisher is limited only by MQTT's flow control, unless the benchmark times acknowledgements: then
    // `inFlight` applies too. A message that has to wait still counts its latency from its scheduled send time.
    const window = openLoop && this.#sentAt === null ? 65535 : inFlight
    if (qos === 0) return window
    return Math.min(window, this.receiveMaximum) - (this.sent - this.acked)
  }
}

export class Subscriber extends Consumer {
  /** For each publisher, a tracker that counts its received, lost and duplicated messages. */
  readonly trackers: readonly Tracker[]
  readonly #flow: Flow
  readonly #index: number

  constructor(link: ConsumerOptions, flow: Flow, index: number, trackers: readonly Tracker[]) {
    super(link, flow.meter)
    this.#flow = flow
    this.#index = index
    this.trackers = trackers
  }

  protected consume(publisher: number, sequence: number, sentAt: number): void {
    const flow = this.#flow
    if (publisher >= this.trackers.length) {
      flow.strange++
      return
    }
    const tracker = this.trackers[publisher]!
    const before = tracker.received
    const settled = tracker.accept(sequence, this.#index)
    const sender = flow.publishers[publisher]
    if (settled > 0 && sender !== undefined) flow.settle(sender, this.#index, settled)
    // A duplicate adds neither to the throughput nor to the latency.
    if (tracker.received === before) return
    flow.meter.received++
    flow.meter.latency.record(sentAt, this.now)
  }

  protected override onChunkEnd(): void {
    this.flush()
    this.#flow.pumpReady()
  }
}

/** In a fixed-rate benchmark, the time to sleep between two checks for due messages and socket input. */
const TICK_MS = 0.2
const tick = new Int32Array(new SharedArrayBuffer(4))

export interface Schedule {
  /** Messages per second. */
  rate: number
  /** Messages per burst. Default 1. */
  burst?: number
  /**
   * Seconds over which the send rate rises to `rate`, so that a broker that has not warmed up is not overloaded.
   * Default 0.
   */
  rampSeconds?: number
  /**
   * How the load generator waits for the next send time. It uses no timers, because they can be 1 ms late. `spin` (the
   * default) polls without pausing. `sleep` blocks for 0.2 ms between polls, for runs in which the broker shares this
   * CPU core.
   */
  pause?: 'spin' | 'sleep'
}

/**
 * Starts the publishers, in a closed loop if the rate is 0. Returns a function that stops them. Messages that are due by
 * then are still sent, even if this process has stalled.
 */
export function startLoad(flow: Flow, schedule: Schedule): () => void {
  flow.running = true
  const stopSchedule = schedule.rate > 0 ? runSchedule(flow, schedule) : null
  if (stopSchedule === null) for (const publisher of flow.publishers) publisher.pump()
  return () => {
    stopSchedule?.()
    flow.running = false
  }
}

/**
 * Sends the benchmark's messages at the scheduled rate, using the publishers in turn, until `flow.running` becomes
 * false or the returned function is called.
 */
function runSchedule(flow: Flow, { rate, burst = 1, rampSeconds = 0, pause = 'spin' }: Schedule): () => void {
  const { publishers } = flow
  const began = performance.now()
  const zero = clockMicros()
  /**
   * Number of messages sent while the benchmark ramps up to its full rate. Afterwards, a message is due every 1 / rate
   * seconds.
   */
  const rampCount = (rate * rampSeconds) / 2
  const dueBy = (seconds: number) =>
    seconds < rampSeconds ? (rampCount * seconds ** 2) / rampSeconds ** 2 : rampCount + rate * (seconds - rampSeconds)
  const secondsOf = (count: number) =>
    count < rampCount ? rampSeconds * Math.sqrt(count / rampCount) : rampSeconds + (count - rampCount) / rate
  let next = 0
  let nextTurn: NodeJS.Immediate | undefined
  const sendDue = () => {
    const now = clockMicros()
    const due = dueBy((performance.now() - began) / 1000)
    for (; next * burst <= due; next++) {
      const intended = (zero + secondsOf(next * burst) * 1_000_000) >>> 0
      flow.meter.lateness.record(intended, now)
      const publisher = publishers[next % publishers.length]!
      // A publisher writes once per turn. With a write per message, a generator that is behind could never catch up.
      if ((next + publishers.length) * burst <= due) publisher.queueAt(intended, burst)
      else publisher.sendAt(intended, burst)
    }
  }
  const turn = () => {
    if (!flow.running) return
    sendDue()
    if (pause === 'sleep') Atomics.wait(tick, 0, 0, TICK_MS)
    nextTurn = setImmediate(turn)
  }
  turn()
  return () => {
    clearImmediate(nextTurn)
    if (flow.running) sendDue()
  }
}

/** Returns the total numbers of sent, lost, duplicated and out-of-order messages in a benchmark run. */
export function account(
  publishers: readonly Publisher[],
  trackers: readonly (readonly PublisherTracker[])[],
): Pick<Measured, 'sent' | 'lost' | 'duplicated' | 'outOfOrder'> {
  const total = { sent: 0, lost: 0, duplicated: 0, outOfOrder: 0 }
  for (const publisher of publishers) total.sent += publisher.sent
  for (const streams of trackers) {
    streams.forEach((tracker, publisher) => {
      total.lost += publishers[publisher]!.lost(tracker)
      total.duplicated += tracker.duplicated
      total.outOfOrder += tracker.outOfOrder
    })
  }
  return total
}
