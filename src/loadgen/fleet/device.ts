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
  /** The time from PUBLISH to PUBACK of each data message. */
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
 */
export class Device extends ReconnectingClient {
  /** The number of acknowledged data messages, which is also the sequence number of the next one. */
  acknowledged = 0
  readonly #tally: Tally
  #isOnline = false
  #dueMs = 0
  #sentMs = 0

  constructor(spec: FleetSpec, dialers: readonly Dialer[], index: number, tally: Tally) {
    super(spec, dialers, index)
    this.#tally = tally
  }

  override connect(): Promise<void> {
    this.#tally.counts.attempts++
    return super.connect()
  }

  override onPublish(_head: number, packetId: number): void {
    if (packetId !== 0) this.write(encodeAck(PUBACK, packetId))
  }

  override onAck(type: number, _packetId: number, failed: boolean): void {
    if (!this.takeReply(type)) return
    if (this.#isOnline) this.#onDataAck(failed)
    else if (failed) this.fail('remote', 'PUBACK with an error')
    else this.#onOnline()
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
    if (nowMs < this.#dueMs - 1) {
      this.idle(this.#dueMs - nowMs)
      return
    }
    const payload = Buffer.alloc(spec.payloadBytes)
    payload.writeUInt32LE(index, 0)
    payload.writeUInt32LE(this.acknowledged, 4)
    this.#sentMs = nowMs
    this.#dueMs = nowMs + spec.intervalSeconds * 1000
    this.#publish(dataTopic(spec, index), payload, false)
  }

  protected onFailure(failure: Failure, reason: string): void {
    const { counts, reasons, drops } = this.#tally
    if (this.#isOnline) {
      counts.online--
      drops.set(this.broker, (drops.get(this.broker) ?? 0) + 1)
      counts[failure === 'timeout' ? 'ackTimeouts' : 'disconnects']++
    } else counts[failure === 'timeout' ? 'timeouts' : failure === 'local' ? 'localErrors' : 'refusals']++
    this.#isOnline = false
    if (failure === 'timeout' || (reasons.size >= REASONS_MAX && !reasons.has(reason))) return
    reasons.set(reason, (reasons.get(reason) ?? 0) + 1)
  }

  #onOnline(): void {
    const { counts } = this.#tally
    const { intervalSeconds } = this.spec
    this.#isOnline = true
    counts.online++
    counts.arrivals++
    if (this.sessionPresent) counts.resumed++
    if (this.isTlsResumed) counts.tlsResumed++
    // A random phase spreads the messages of devices that arrived together.
    const firstMs = intervalSeconds === 0 ? Number.POSITIVE_INFINITY : Math.random() * intervalSeconds * 1000
    this.#dueMs = performance.now() + firstMs
    this.idle(firstMs)
  }

  #onDataAck(failed: boolean): void {
    const nowMs = performance.now()
    if (failed) this.#tally.counts.rejected++
    else {
      this.acknowledged++
      this.#tally.counts.acknowledged++
      this.#tally.latenciesMicros.push(Math.round((nowMs - this.#sentMs) * 1000))
    }
    this.idle(Math.max(0, this.#dueMs - nowMs))
  }

  #publish(topic: string, payload: Buffer, retain: boolean): void {
    this.request(encodePublish({ version: this.spec.version, qos: 1, retain, topic, payload, packetId: 1 }), PUBACK)
  }
}
