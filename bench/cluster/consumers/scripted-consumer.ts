import { encodeAck, PINGRESP, PUBACK, PUBCOMP, PUBREC, PUBREL, pingPacket } from '../../../src/loadgen/codec.ts'
import { type Ledger, nowMs } from './ledger.ts'
import { ReconnectingLink } from './reconnecting-link.ts'
import type { Address } from './sites.ts'

/** How a consumer treats its messages. By default it acknowledges each immediately. */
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
  /** The largest number of messages that it has had unfinished. */
  heldMax = 0
  #held = 0
  #ackType = PUBACK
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

  override onPublish(head: number, packetId: number, payload: number, end: number): void {
    const { workMs = 0, lateMs = 0, omitsFirst, hangs } = this.#script
    const message = Number(this.bytes.toString('latin1', payload, end))
    const now = nowMs()
    this.taken++
    this.heldMax = Math.max(this.heldMax, ++this.#held)
    this.#ackType = ((head >> 1) & 3) === 2 ? PUBREC : PUBACK
    this.#busyUntilMs = Math.max(this.#busyUntilMs, now) + workMs
    if (hangs) return
    if (omitsFirst && this.taken === 1) this.#ledger.receive(message, now)
    else if (workMs + lateMs === 0) this.#finish(message, packetId)
    else this.#finishAfter(this.#busyUntilMs - now + lateMs, message, packetId)
  }

  override onAck(type: number, packetId: number): void {
    if (type === PUBREL) this.appendAck(PUBCOMP, packetId)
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
      this.#held--
      this.write(encodeAck(this.#ackType, packetId))
    }, Math.round(ms)).unref()
  }

  #finish(message: number, packetId: number): void {
    this.#ledger.receive(message, nowMs())
    this.#held--
    if (this.#batch.push(packetId) < (this.#script.batch ?? 1)) return
    for (const id of this.#batch) this.appendAck(this.#ackType, id)
    this.#batch = []
  }

  #ping(): void {
    if (!this.isOnline) return
    this.#pingsSentMs.push(nowMs())
    this.write(pingPacket)
  }
}
