import { encodeAck, encodePublish, PUBACK } from '../codec.ts'
import { type Failure, ReconnectingClient, type Session } from './client.ts'
import type { Dialer } from './dialer.ts'
import { type Counts, commandFilter, dataTopic, type FleetSpec, identityOf, statusTopic, zeroCounts } from './spec.ts'

/** Maximum distinct failure reasons that are counted between two reports. */
const REASONS_MAX = 32
const ONLINE = Buffer.from('online')

/** What the devices of one process have done since its last report. `counts.online` is a change too. */
export class Tally {
  counts: Counts = zeroCounts()
  /** For each data message of an online device, the time from when it was due until its PUBACK, or until it was abandoned. */
  latenciesMicros: number[] = []
  /** The number of refusals, disconnects and local errors, by reason. */
  reasons = new Map<string, number>()
  /** The number of online devices that went offline, by the index of their broker. */
  drops = new Map<number, number>()
}

/**
 * An imitated device. It connects with a retained will, subscribes to its command topic, publishes a retained "online",
 * and then sends one QoS 1 data message per interval. A data payload starts with the number of the device and a sequence
 * number, both as little-endian u32. A message that was not acknowledged is sent again with the same number.
 *
 * The schedule is fixed when the device first comes online. It catches up after a late PUBACK, and skips the messages that
 * fall due while it is offline. Each message is counted as acknowledged, rejected, unacknowledged or unsent.
 */
export class Device extends ReconnectingClient {
  /** The number of acknowledged data messages, which is also the sequence number of the next one. */
  acknowledged = 0
  readonly #tally: Tally
  #isOnline = false
  /** When the next unsent message is due. */
  #dueMs = Number.POSITIVE_INFINITY
  /** When the message in flight was due, or null if there is none. */
  #inFlightSinceMs: number | null = null
  /** When the run ended. No message is due after it. */
  #endMs: number | null = null
  #packetId = 0

  constructor(spec: FleetSpec, dialers: readonly Dialer[], index: number, tally: Tally) {
    super(spec, dialers, index)
    this.#tally = tally
  }

  /** After `finish`, whether a message that was due can still be acknowledged. */
  get isDraining(): boolean {
    return this.#isOnline && (this.#inFlightSinceMs !== null || this.#dueMs <= this.#endMs!)
  }

  /** Ends the schedule and the attempts to connect. An online device still sends the messages that are due. */
  finish(): void {
    this.#endMs = performance.now()
  }

  override stop(isGraceful: boolean): Promise<void> {
    this.#abandonDue()
    return super.stop(isGraceful)
  }

  override connect(): Promise<void> {
    if (this.#endMs !== null) return Promise.resolve()
    this.#tally.counts.attempts++
    return super.connect()
  }

  override onPublish(_head: number, packetId: number): void {
    if (packetId !== 0) this.write(encodeAck(PUBACK, packetId))
  }

  override onAck(type: number, packetId: number, failed: boolean): void {
    if (packetId !== this.#packetId || !this.takeReply(type)) return
    if (this.#isOnline) this.#onDataAck(failed)
    else if (failed) this.fail('remote', 'PUBACK with an error')
    else if (this.#endMs === null) this.#onOnline()
  }

  protected session(): Session {
    const { spec, index } = this
    const will = { topic: statusTopic(spec, index), payload: 'offline', qos: 1, retain: true } as const
    return { ...identityOf(spec, index), clean: spec.clean, will }
  }

  protected filters(): string[] {
    return [commandFilter(this.spec, this.index)]
  }

  protected onSubscribed(): void {
    this.#publish(statusTopic(this.spec, this.index), ONLINE, true)
  }

  protected onIdle(): void {
    const { spec, index } = this
    const nowMs = performance.now()
    if (this.#endMs !== null && this.#dueMs > this.#endMs) this.#dueMs = Number.POSITIVE_INFINITY
    if (nowMs < this.#dueMs - 1) {
      this.idle(this.#dueMs - nowMs)
      return
    }
    const payload = Buffer.alloc(spec.payloadBytes)
    payload.writeUInt32LE(index, 0)
    payload.writeUInt32LE(this.acknowledged, 4)
    this.#inFlightSinceMs = Math.min(nowMs, this.#dueMs)
    this.#dueMs += spec.intervalSeconds * 1000
    this.#publish(dataTopic(spec, index), payload, false)
  }

  protected onFailure(failure: Failure, reason: string): void {
    this.#abandonDue()
    if (this.#endMs === null) this.#countFailure(failure, reason)
    this.#isOnline = false
  }

  /** Counts the message in flight as unacknowledged, and those that are due as unsent. */
  #abandonDue(): void {
    const { counts } = this.#tally
    if (this.#inFlightSinceMs !== null) {
      counts.unacknowledged++
      this.#recordLatency(this.#inFlightSinceMs)
      this.#inFlightSinceMs = null
    }
    const untilMs = this.#endMs ?? performance.now()
    for (; this.#dueMs <= untilMs; this.#dueMs += this.spec.intervalSeconds * 1000) {
      counts.unsent++
      if (this.#isOnline) this.#recordLatency(this.#dueMs)
    }
  }

  #recordLatency(dueMs: number): void {
    this.#tally.latenciesMicros.push(Math.round((performance.now() - dueMs) * 1000))
  }

  #countFailure(failure: Failure, reason: string): void {
    const { counts, reasons, drops } = this.#tally
    if (this.#isOnline) {
      counts.online--
      drops.set(this.broker, (drops.get(this.broker) ?? 0) + 1)
      counts[failure === 'timeout' ? 'ackTimeouts' : 'disconnects']++
    } else counts[failure === 'timeout' ? 'timeouts' : failure === 'local' ? 'localErrors' : 'refusals']++
    if (failure === 'timeout' || (reasons.size >= REASONS_MAX && !reasons.has(reason))) return
    reasons.set(reason, (reasons.get(reason) ?? 0) + 1)
  }

  #onOnline(): void {
    const { counts } = this.#tally
    const { intervalSeconds } = this.spec
    this.#abandonDue()
    this.#isOnline = true
    counts.online++
    counts.arrivals++
    if (this.sessionPresent) counts.resumed++
    if (this.isTlsResumed) counts.tlsResumed++
    // A random phase spreads the messages of devices that arrived together.
    if (intervalSeconds > 0 && this.#dueMs === Number.POSITIVE_INFINITY) {
      this.#dueMs = performance.now() + Math.random() * intervalSeconds * 1000
    }
    this.onIdle()
  }

  #onDataAck(failed: boolean): void {
    if (failed) this.#tally.counts.rejected++
    else {
      this.acknowledged++
      this.#tally.counts.acknowledged++
      this.#recordLatency(this.#inFlightSinceMs!)
      if (this.#endMs !== null && performance.now() > this.#dueMs) this.#tally.counts.overdue++
    }
    this.#inFlightSinceMs = null
    this.onIdle()
  }

  #publish(topic: string, payload: Buffer, retain: boolean): void {
    // Each message has a new packet id, so that a repeated PUBACK cannot acknowledge the next one.
    this.#packetId = (this.#packetId % 65_535) + 1
    this.request(
      encodePublish({ version: this.spec.version, qos: 1, retain, topic, payload, packetId: this.#packetId }),
      PUBACK,
    )
  }
}
