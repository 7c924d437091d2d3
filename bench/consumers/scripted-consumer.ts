import { encodeAck, PINGRESP, PUBACK, pingPacket } from '../../src/loadgen/codec.ts'
import { type Ledger, nowMs } from './ledger.ts'
import { ReconnectingLink } from './reconnecting-link.ts'
import type { Address } from './sites.ts'

/** How a consumer treats its QoS 1 messages. By default it acknowledges each immediately. */
export interface Script {
  /** It handles one packet at a time, and needs this long for a message. */
  workMs?: number
  /** It works in parallel, and acknowledges each message after this time. */
  lateMs?: number
  /** It acknowledges only when it has this many messages. */
  batch?: number
  /** It never acknowledges its first message. */
  omitsFirst?: boolean
  /** It finishes no message, but still pings. */
  hangs?: boolean
}

const PING_MS = 1_000

/** An MQTT 3.1.1 consumer with a persistent session, for behaviour that mosquitto_sub cannot show. */
export class ScriptedConsumer extends ReconnectingLink {
  /** The number of messages that the broker has sent to it. */
  taken = 0
  readonly #script: Script
  readonly #ledger: Ledger
  readonly #pings = setInterval(() => this.#ping(), PING_MS).unref()
  /** The send times of the unanswered pings. */
  readonly #pingsSentMs: number[] = []
  #pingMsMax = 0
  /** The time at which it will have worked through the packets that it has received. */
  #busyUntilMs = 0
  #batch: number[] = []

  constructor(address: Address, clientId: string, script: Script, ledger: Ledger) {
    super({ version: 4, clientId, clean: false }, () => address)
    this.#script = script
    this.#ledger = ledger
  }

  /** The longest time from a PINGREQ until the consumer has worked its way to the PINGRESP. */
  get pingMsMax(): number {
    return Math.max(this.#pingMsMax, nowMs() - (this.#pingsSentMs[0] ?? Infinity))
  }

  override async stop(): Promise<void> {
    clearInterval(this.#pings)
    await super.stop()
  }

  override onPublish(_head: number, packetId: number, payload: number, end: number): void {
    const { workMs = 0, lateMs = 0, omitsFirst, hangs } = this.#script
    const message = Number(this.bytes.toString('latin1', payload, end))
    const now = nowMs()
    this.taken++
    this.#busyUntilMs = Math.max(this.#busyUntilMs, now) + workMs
    if (hangs) return
    if (omitsFirst && this.taken === 1) this.#ledger.receive(message, now)
    else if (workMs + lateMs === 0) this.#finish(message, packetId)
    else this.#finishAfter(this.#busyUntilMs - now + lateMs, message, packetId)
  }

  override onControl(type: number, body: number, end: number): void {
    const sentMs = type === PINGRESP ? this.#pingsSentMs.shift() : undefined
    if (sentMs === undefined) super.onControl(type, body, end)
    else this.#pingMsMax = Math.max(this.#pingMsMax, Math.max(this.#busyUntilMs, nowMs()) - sentMs)
  }

  protected override onOnline(): void {
    this.#pingsSentMs.length = 0
  }

  #finishAfter(ms: number, message: number, packetId: number): void {
    const { disconnects } = this
    setTimeout(() => {
      if (this.disconnects !== disconnects) return
      this.#ledger.receive(message, nowMs())
      this.write(encodeAck(PUBACK, packetId))
    }, Math.round(ms)).unref()
  }

  #finish(message: number, packetId: number): void {
    this.#ledger.receive(message, nowMs())
    if (this.#batch.push(packetId) < (this.#script.batch ?? 1)) return
    for (const id of this.#batch) this.appendAck(PUBACK, id)
    this.#batch = []
  }

  #ping(): void {
    if (!this.isOnline) return
    this.#pingsSentMs.push(nowMs())
    this.write(pingPacket)
  }
}
