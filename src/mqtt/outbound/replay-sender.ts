/**
 * Sends the records of a client's stream subscriptions. Nothing is queued: a record stays with its reader until the
 * client's flow control lets it out. The client's other messages go first, because `Outbound` offers free capacity here
 * only when none of them waits.
 *
 * Hot path (bench: replay of a stream): a QoS 1 record allocates only its `ts` and what tracks its acknowledgement.
 */

import type { Step } from '../../base/scheduling/scheduler.ts'
import { type CivilMs, toCivilMicros, whenCivilSettled } from '../../base/time/civil-time.ts'
import type { SubscriptionOptions } from '../../dist/index.ts'
import type { TenantId } from '../../domain/ids.ts'
import { NO_EXPIRY, type QoS, remainingExpirySeconds } from '../../domain/message.ts'
import { withCurrentTopic } from '../../domain/presence.ts'
import { type StreamReader, type StreamRecord, stampOf, type TakenRecord } from '../../stream/index.ts'
import type { Client } from '../connection/client-info.ts'
import type { WriteBuffer } from '../connection/write-buffer.ts'
import type { Dependencies } from '../dependencies.ts'
import { Publication } from '../routing/publication.ts'
import type { Outbound } from '../session/outbound.ts'

/** Maximum unacknowledged records of one client. It leaves packet ids for the client's other messages. */
const IN_FLIGHT_MAX = 16_384
/** What a client sends before the next one has its turn. */
const SLICE_RECORDS = 128
const SLICE_BYTES = 256 * 1024
/** Records may fill this part of the client's output limit, so that its live QoS 0 messages still fit. */
const OUTPUT_SHARE = 1 / 4
/** The interval for checking the tenant's rate limit again, and a full socket, which may drain without an event. */
const RETRY_MS = 100
/** The user property `ts`, up to the low byte of its value's length. */
const TS_HEAD = Buffer.from('\x26\0\x02ts\0', 'latin1')
/** The longest string that MQTT can encode. */
const TOPIC_BYTES_MAX = 65_535

export type ReplayDependencies = Dependencies<'clock' | 'scheduler'>

/** One stream subscription, as the sender sees it. */
export interface Replay {
  readonly reader: Pick<StreamReader, 'peek' | 'take'>
  /** The text that precedes each record's topic. It is empty without the option `;prefix`. */
  readonly topicPrefix: string
  /** Records before this time are skipped. It matters for a start in the future. */
  readonly notBefore: CivilMs | null
  readonly options: SubscriptionOptions
  readonly subscriptionIds: readonly number[]
  /** Whether records may be sent now. It is read once per slice. */
  isActive(): boolean
  /** Returns null while the decision is pending. {@link ReplaySender.wake} must then follow. */
  mayReceive(topic: string): boolean | null
  settle(record: TakenRecord): void
}

interface ReplayTarget {
  readonly outbound: Pick<Outbound, 'hasSpareRoom' | 'sendRecord'>
  readonly output: Pick<WriteBuffer, 'isFull' | 'isLost' | 'suspended'>
  readonly outputBytesMax: number
  dropped(count: number, reason: 'too-large', topic: string, qos: number): void
}

const scratch = new Publication()

export class ReplaySender implements Step {
  readonly tenant: TenantId
  readonly #client: Client
  readonly #target: ReplayTarget
  readonly #replays: ReadonlyMap<string, Replay>
  readonly #deps: ReplayDependencies
  #inFlight = 0
  /** Counts the records sent. It selects the subscription that is served first, so that they take turns. */
  #turn = 0
  #isScheduled = false
  #hasTimer = false

  constructor(client: Client, target: ReplayTarget, replays: ReadonlyMap<string, Replay>, deps: ReplayDependencies) {
    this.tenant = client.tenant
    this.#client = client
    this.#target = target
    this.#replays = replays
    this.#deps = deps
  }

  /** Called when a reader has records again, or the client has capacity for more. */
  wake(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.#deps.scheduler.add('background', this)
  }

  /** Sends a bounded number of records. */
  resume(): void {
    this.#isScheduled = false
    const { output } = this.#target
    // The position moves past a QoS 0 record when it is written, so none goes to output that may be discarded.
    if (this.#client.session.state !== 'open' || output.suspended || output.isLost) return
    if (whenCivilSettled(this.#deps.clock) !== null) return void this.#retryLater()
    try {
      this.#sendSlice([...this.#replays.values()].filter((replay) => replay.isActive()))
    } catch (error) {
      this.#client.closeOnError(error)
    }
  }

  acknowledged(replay: Replay, record: TakenRecord): void {
    this.#inFlight--
    replay.settle(record)
  }

  #sendSlice(active: Replay[]): void {
    const { session } = this.#client
    for (let records = 0, bytes = 0; active.length > 0 && session.state === 'open';) {
      if (records >= SLICE_RECORDS || bytes >= SLICE_BYTES) return this.wake()
      const at = this.#turn % active.length
      const replay = active[at]!
      const record = replay.reader.peek()
      if (record === null || !this.#consume(replay, record)) active.splice(at, 1)
      else {
        this.#turn++
        records++
        bytes += record.message.payload.length
      }
    }
  }

  /** Sends or skips a record. Returns false if it must wait. */
  #consume(replay: Replay, record: StreamRecord): boolean {
    const { outbound, output, outputBytesMax } = this.#target
    const { clock } = this.#deps
    const { options } = replay
    const { message } = record
    // A stored position may pass only what the client has acknowledged, so it needs a PUBACK for QoS 0 records too.
    const qos = this.#client.persistent || message.qos > options.qos ? options.qos : message.qos
    // Checking the output may flush it, which sends waiting live messages. So the capacity is checked after it.
    if (output.isFull(message.payload.length, outputBytesMax * OUTPUT_SHARE)) return this.#retryLater()
    if (qos > 0 && (this.#inFlight >= IN_FLIGHT_MAX || !outbound.hasSpareRoom)) return false
    const isAllowed = !this.#isBeforeStart(replay, record) && replay.mayReceive(message.topic)
    if (isAllowed === null) return false
    const expirySeconds = message.expirySeconds < 0 ? NO_EXPIRY : remainingExpirySeconds(message, clock.now())
    const isWanted =
      isAllowed && expirySeconds !== 0 && !(options.noLocal && message.publisher === this.#client.clientId)
    if (isWanted && !this.#takeRate(message.payload.length)) return false
    const taken = replay.reader.take()
    if (isWanted && this.#load(replay.topicPrefix, record, expirySeconds, qos)) {
      const sent = qos === 0 ? null : new SentRecord(this, replay, taken)
      const retain = message.retain && options.retainAsPublished
      if (outbound.sendRecord(scratch, retain, replay.subscriptionIds, sent)) {
        this.#inFlight++
        return true
      }
    }
    replay.settle(taken)
    return true
  }

  /** Loads a message into `scratch`. Returns false, and counts a drop, if MQTT cannot encode its prefixed topic. */
  #load(prefix: string, record: StreamRecord, expirySeconds: number, qos: QoS): boolean {
    const message = withCurrentTopic(record.message)
    const properties = this.#client.version === 5 ? this.#propertiesOf(record) : message.properties
    scratch.fromMessage({ ...message, topic: prefix + message.topic, properties }, expirySeconds)
    if (scratch.topicEnd <= TOPIC_BYTES_MAX) return true
    this.#target.dropped(1, 'too-large', message.topic, qos)
    return false
  }

  /** Returns the record's properties, followed by the user property `ts`: its stamp in Unix microseconds. */
  #propertiesOf(record: StreamRecord): Uint8Array {
    const stamp = stampOf(record)
    const micros = stamp % 1_000
    const digits = String(toCivilMicros(this.#deps.clock, (stamp - micros) / 1_000) + micros)
    const { properties } = record.message
    const bytes = Buffer.allocUnsafe(properties.length + TS_HEAD.length + 1 + digits.length)
    bytes.set(properties)
    bytes.set(TS_HEAD, properties.length)
    let at = properties.length + TS_HEAD.length
    bytes[at++] = digits.length
    for (let i = 0; i < digits.length; i++) bytes[at++] = digits.charCodeAt(i)
    return bytes
  }

  /** Compares microseconds, because during a slew a record's millisecond can begin and end within that of the start. */
  #isBeforeStart({ notBefore }: Replay, record: StreamRecord): boolean {
    if (notBefore === null) return false
    return toCivilMicros(this.#deps.clock, Math.floor(stampOf(record) / 1_000) + 1) <= notBefore * 1_000
  }

  /** Uses only spare capacity of the tenant's delivery rate, because live messages are dropped or delayed above it. */
  #takeRate(bytes: number): boolean {
    const { persistent, quota } = this.#client
    const rate = persistent ? quota.rates.persistentFanoutBytesPerSecond : quota.rates.transientFanoutBytesPerSecond
    return rate.takeSpare(bytes) || this.#retryLater()
  }

  #retryLater(): false {
    if (this.#hasTimer) return false
    this.#hasTimer = true
    this.#deps.clock.after(RETRY_MS, () => {
      this.#hasTimer = false
      this.wake()
    })
    return false
  }
}

class SentRecord {
  readonly #sender: ReplaySender
  readonly #replay: Replay
  readonly #record: TakenRecord

  constructor(sender: ReplaySender, replay: Replay, record: TakenRecord) {
    this.#sender = sender
    this.#replay = replay
    this.#record = record
  }

  acknowledge(): void {
    this.#sender.acknowledged(this.#replay, this.#record)
  }
}
