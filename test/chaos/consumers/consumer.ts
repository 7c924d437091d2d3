import type { Packet } from 'mqtt-packet'
import { idOf } from '../../durability/peer.ts'
import { Subscriber, type SubscriberOptions } from '../../durability/subscriber.ts'
import type { Capacity, ConsumerRecord } from './checker.ts'

/** How a consumer's application behaves. By default it acknowledges each message immediately. */
export interface Habits {
  /** It handles one message at a time, and each takes this long. */
  workMs?: number
  /** It acknowledges when it has handled this many messages, or {@link BATCH_MS} after the first of them. */
  batch?: number
  /** It omits the PUBACK for this message of each connection, counted from 1. */
  forgets?: number
}

export type ConsumerOptions = Omit<SubscriberOptions, 'ackMsMax'> & Habits

const BATCH_MS = 1_000
/** The time between a PINGRESP and the next PINGREQ. */
const PROBE_MS = 100

/** A message that has arrived, with its PUBACK or PUBREC. */
interface Job {
  id: string
  answer: Packet
}

/**
 * A subscriber that records how many messages it could have taken, however many it was sent. That follows from its habits,
 * its Receive Maximum and the round trips that it measures.
 */
export class Consumer extends Subscriber implements ConsumerRecord {
  readonly consumed = new Set<string>()
  readonly capacities: Capacity[] = []
  /** The messages whose PUBACK it omitted. */
  readonly omitted: string[] = []
  /** The times at which a connection ended that this client did not close. */
  readonly disconnectsMs: number[] = []
  #habits: Habits
  #waiting: Job[] = []
  #handled: Job[] = []
  #handledCount = 0
  #working = false
  #paused = false
  #arrivingId = ''
  /** The last connection that this client closed itself. */
  #closed = 0
  #pingMs = 0
  /** When each PUBREC that awaits its PUBREL was sent, by packet id. */
  readonly #pubrecsMs = new Map<number, number>()
  /** The latest wait for a PUBREL. The broker must commit the PUBREC first, and the message keeps its place in the window. */
  #releaseMs = 0

  constructor(options: ConsumerOptions) {
    super({ ...options, ackMsMax: 0 })
    this.#habits = options
  }

  /** Stops handling messages, but keeps reading and pinging. */
  pause(): void {
    this.#paused = true
  }

  resume(): void {
    this.#paused = false
    this.#work()
  }

  /** Ends its habits, so that its queue drains quickly. */
  hurry(): void {
    this.#habits = {}
    this.resume()
  }

  override drop(): void {
    this.#closed = this.connection
    super.drop()
  }

  override leave(politely: boolean): void {
    this.#closed = this.connection
    super.leave(politely)
  }

  protected override connected(): void {
    super.connected()
    this.#probe()
  }

  protected override disconnected(): void {
    if (this.#closed !== this.connection) this.disconnectsMs.push(this.around.now())
    this.#waiting = []
    this.#handled = []
    this.#handledCount = 0
    this.#working = false
    this.#pubrecsMs.clear()
  }

  protected override received(packet: Packet): void {
    if (packet.cmd === 'publish') this.#arrivingId = idOf(packet)
    super.received(packet)
  }

  protected override acknowledge(answer: Packet): void {
    if (answer.cmd === 'pubcomp') {
      const pubrecMs = this.#pubrecsMs.get(answer.messageId!)
      if (pubrecMs !== undefined) this.#releaseMs = this.around.now() - pubrecMs
      this.#pubrecsMs.delete(answer.messageId!)
      return this.sendAnswer(answer)
    }
    this.#waiting.push({ id: this.#arrivingId, answer })
    this.#work()
  }

  protected override onPingResponse(): void {
    const atMs = this.around.now()
    const { workMs = 0, batch = 1, forgets } = this.#habits
    const window = this.receiveMaximum - (batch - 1) - (forgets === undefined ? 0 : 1)
    const [oldestPubrecMs = atMs] = this.#pubrecsMs.values()
    const exchangeMs = atMs - this.#pingMs + workMs + Math.max(this.#releaseMs, atMs - oldestPubrecMs)
    if (!this.#paused) this.capacities.push({ atMs, messages: PROBE_MS / Math.max(workMs, exchangeMs / window) })
    this.#probe()
  }

  #probe(): void {
    this.#after(PROBE_MS, () => {
      this.#pingMs = this.around.now()
      this.send({ cmd: 'pingreq' })
    })
  }

  #work(): void {
    while (!this.#paused && !this.#working && this.#waiting.length > 0) {
      const job = this.#waiting.shift()!
      const { workMs } = this.#habits
      if (workMs === undefined) {
        this.#finish(job)
        continue
      }
      this.#working = true
      this.#after(workMs, () => {
        this.#working = false
        this.#finish(job)
        this.#work()
      })
    }
  }

  #finish(job: Job): void {
    const { batch = 1, forgets } = this.#habits
    if (++this.#handledCount === forgets) return void this.omitted.push(job.id)
    this.#handled.push(job)
    if (this.#handled.length >= batch) this.#flush()
    else if (this.#handled.length === 1) {
      this.#after(BATCH_MS, () => {
        if (this.#handled[0] === job) this.#flush()
      })
    }
  }

  #flush(): void {
    for (const { id, answer } of this.#handled.splice(0)) {
      this.consumed.add(id)
      if (answer.cmd === 'pubrec') this.#pubrecsMs.set(answer.messageId!, this.around.now())
      this.sendAnswer(answer)
    }
  }

  /** Sets a timer that ends with the current connection. */
  #after(ms: number, callback: () => void): void {
    const { connection } = this
    this.around.later(ms, () => {
      if (this.online && this.connection === connection) callback()
    })
  }
}
