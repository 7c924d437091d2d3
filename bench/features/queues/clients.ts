/**
 * The clients of the `queues` benchmark. Their memory does not depend on the number of messages.
 *
 * Each gateway sends to all queues in turn, and numbers its messages for each queue from 0.
 */
import { randomFillSync } from 'node:crypto'
import { encodePublish, PUBACK, STAMP_BYTES } from '../../../src/loadgen/codec.ts'
import { Link, type LinkOptions } from '../../../src/loadgen/link.ts'
import { OrderedTracker, SharedTracker, type Tracker } from '../../../src/loadgen/tracker.ts'

export interface Traffic {
  /** A short id that makes the topics and client ids unique. */
  run: string
  messages: number
  queues: number
  gateways: number
  inFlight: number
  payload: number
  /** The members of the shared subscription that reads each queue, or 0 for one session with a queue of its own. */
  members: number
}

/** How far apart the members of a shared subscription may get, in messages of one gateway. */
const SHARED_WINDOW = 65_536
const NOISE_BYTES = 1024 * 1024

let noise = Buffer.alloc(0)
let noiseAt = 0

/** Fills a span with random bytes that are never used again, so that no compression can shrink them. */
function fillRandom(into: Buffer, start: number): void {
  const bytes = into.length - start
  if (noiseAt + bytes > noise.length) {
    noise = randomFillSync(noise.length < bytes ? Buffer.alloc(Math.max(bytes, NOISE_BYTES)) : noise)
    noiseAt = 0
  }
  noiseAt += noise.copy(into, start, noiseAt, noiseAt + bytes)
}

/** The number of items that recipient `index` gets when `total` items are dealt to `recipients` in turn. */
function shareOf(total: number, recipients: number, index: number): number {
  return Math.ceil((total - index) / recipients)
}

/** Gateways start at evenly spaced queues, so that they do not all write to the same one at a time. */
function firstQueue({ queues, gateways }: Traffic, gateway: number): number {
  return Math.floor((gateway * queues) / gateways)
}

/** The topics of a queue start with this prefix, which ends with the queue's number in a fixed width. */
export function topicPrefix({ run, queues }: Traffic, queue: number): string {
  return `${run}/${String(queue).padStart(String(queues - 1).length, '0')}`
}

export class Gateway extends Link {
  acknowledged = 0
  refused = 0
  readonly #traffic: Traffic
  readonly #index: number
  readonly #packet: Buffer
  readonly #payloadAt: number
  readonly #idAt: number
  /** The span of the packet that holds the queue's number. */
  readonly #digits: { start: number; end: number }
  #queue: number
  #sent = 0
  #total = 0

  constructor(options: LinkOptions, traffic: Traffic, index: number) {
    super(options)
    const prefix = topicPrefix(traffic, 0)
    const payload = Buffer.alloc(traffic.payload)
    payload.writeUInt32LE(index)
    const { version } = options
    this.#packet = encodePublish({ version, qos: 1, retain: false, topic: `${prefix}/gateway${index}`, payload })
    this.#payloadAt = this.#packet.length - payload.length
    this.#idAt = this.#payloadAt - (version === 5 ? 3 : 2)
    const topicAt = this.#packet.indexOf(prefix)
    this.#digits = { start: topicAt + traffic.run.length + 1, end: topicAt + prefix.length }
    this.#traffic = traffic
    this.#index = index
    this.#queue = firstQueue(traffic, index)
  }

  /** Sends this gateway's share of that many messages, apart from those that it has sent already. */
  sendUpTo(messages: number): void {
    this.#total = shareOf(messages, this.#traffic.gateways, this.#index)
    this.onChunkEnd()
  }

  override onAck(_type: number, _packetId: number, failed: boolean): void {
    this.acknowledged++
    if (failed) this.refused++
  }

  protected override onChunkEnd(): void {
    const { queues, inFlight } = this.#traffic
    const packet = this.#packet
    const end = Math.min(this.#total, this.acknowledged + Math.min(inFlight, this.receiveMaximum))
    for (; this.#sent < end; this.#sent++) {
      for (let at = this.#digits.end - 1, rest = this.#queue; at >= this.#digits.start; at--) {
        packet[at] = 0x30 + (rest % 10)
        rest = Math.floor(rest / 10)
      }
      packet.writeUInt16BE(1 + (this.#sent % 65_535), this.#idAt)
      packet.writeUInt32LE(Math.floor(this.#sent / queues), this.#payloadAt + 4)
      packet.writeUInt32LE(this.#queue, this.#payloadAt + 8)
      fillRandom(packet, this.#payloadAt + STAMP_BYTES - 4)
      this.append(packet, 0, packet.length)
      this.#queue = (this.#queue + 1) % queues
    }
    this.flush()
  }
}

/** What the back ends of all queues have received. */
export class Tally {
  /** Includes duplicates. */
  arrivals = 0
  duplicated = 0
  outOfOrder = 0
  /** Messages that no gateway sent to the queue from which they came. */
  foreign = 0
  /** The longest time from a back end's connection attempt to its queue's first message. */
  firstMessageMsMax = 0
}

/** Checks the messages of one queue. It is needed only while that queue drains. */
export class QueueCheck {
  /** Resolves when every message of the queue has arrived. */
  readonly complete: Promise<void>
  readonly #resolve: () => void
  readonly #queue: number
  readonly #tally: Tally
  readonly #payload: number
  readonly #trackers: Tracker[]
  /** The number of messages that each gateway has sent to this queue. */
  readonly #sent: number[]
  #missing: number
  #beganMs: number | null = performance.now()

  constructor(traffic: Traffic, queue: number, tally: Tally) {
    const { messages, gateways, queues, members } = traffic
    this.#sent = Array.from({ length: gateways }, (_, i) =>
      shareOf(shareOf(messages, gateways, i), queues, (queue - firstQueue(traffic, i) + queues) % queues),
    )
    this.#trackers = this.#sent.map((sent) =>
      members === 0 ? new OrderedTracker() : new SharedTracker(members, Math.min(sent + 1, SHARED_WINDOW)),
    )
    this.#missing = this.#sent.reduce((sum, sent) => sum + sent)
    this.#queue = queue
    this.#tally = tally
    this.#payload = traffic.payload
    const { promise, resolve } = Promise.withResolvers<void>()
    this.complete = promise
    this.#resolve = resolve
    if (this.#missing === 0) resolve()
  }

  accept(view: DataView, start: number, end: number, member: number): void {
    const tally = this.#tally
    tally.arrivals++
    if (this.#beganMs !== null) {
      tally.firstMessageMsMax = Math.max(tally.firstMessageMsMax, performance.now() - this.#beganMs)
      this.#beganMs = null
    }
    if (end - start !== this.#payload || view.getUint32(start + 8, true) !== this.#queue) {
      tally.foreign++
      return
    }
    const gateway = view.getUint32(start, true)
    const sequence = view.getUint32(start + 4, true)
    if (sequence >= (this.#sent[gateway] ?? 0)) {
      tally.foreign++
      return
    }
    const tracker = this.#trackers[gateway]!
    const { received, outOfOrder } = tracker
    tracker.accept(sequence, member)
    tally.outOfOrder += tracker.outOfOrder - outOfOrder
    if (tracker.received === received) tally.duplicated++
    else if (--this.#missing === 0) this.#resolve()
  }
}

/** A subscriber that acknowledges each message immediately. */
export class BackEnd extends Link {
  readonly #check: QueueCheck
  readonly #member: number

  constructor(options: LinkOptions, check: QueueCheck, member: number) {
    super(options)
    this.#check = check
    this.#member = member
  }

  override onPublish(_head: number, packetId: number, payload: number, end: number): void {
    this.#check.accept(this.view, payload, end, this.#member)
    this.appendAck(PUBACK, packetId)
  }

  protected override onChunkEnd(): void {
    this.flush()
  }
}
