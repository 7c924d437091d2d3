/** The receiving side of a benchmark client. Hot path: without an impairment, `onPublish` allocates nothing. */
import { Fifo } from '../base/collections/fifo.ts'
import { PUBACK, PUBCOMP, PUBREC, PUBREL, STAMP_BYTES } from './codec.ts'
import { clockMicros } from './latency.ts'
import { Link, type LinkOptions } from './link.ts'
import type { Meter } from './meter.ts'
import type { Spec } from './spec.ts'

type Impairment = Pick<Spec, 'workMs' | 'pause' | 'omitAcks'>

export interface ConsumerOptions extends LinkOptions {
  impairment?: Impairment
}

/** The publisher number of a message that is too short to have a stamp. */
const NO_PUBLISHER = 2 ** 30

interface Job {
  head: number
  packetId: number
  publisher: number
  sequence: number
  sentAt: number
  /** When the consumer has finished the message, on the clock of `performance.now`. */
  dueMs: number
}

/**
 * Acknowledges messages, and passes their stamps to {@link consume}. A slow or pausing consumer handles one message at
 * a time and does not read its socket meanwhile, like a client that works in its callback.
 */
export abstract class Consumer extends Link {
  readonly #meter: Meter
  /** Its pause and its omissions count down. */
  readonly #impairment: Impairment | null
  readonly #jobs = new Fifo<Job>()
  #busyUntilMs = 0
  #timer: NodeJS.Timeout | undefined

  constructor({ impairment, ...link }: ConsumerOptions, meter: Meter) {
    super(link)
    this.#meter = meter
    this.#impairment = impairment === undefined ? null : { ...impairment }
  }

  protected abstract consume(publisher: number, sequence: number, sentAt: number): void

  override onPublish(head: number, packetId: number, payload: number, end: number): void {
    const view = this.view
    const hasStamp = end - payload >= STAMP_BYTES
    const publisher = hasStamp ? view.getUint32(payload, true) : NO_PUBLISHER
    const sequence = hasStamp ? view.getUint32(payload + 4, true) : 0
    const sentAt = hasStamp ? view.getUint32(payload + 8, true) : 0
    const impairment = this.#impairment
    const dueMs = impairment === null ? 0 : this.#reserveTime(impairment)
    if (dueMs > 0) this.#enqueue({ head, packetId, publisher, sequence, sentAt, dueMs })
    else {
      this.#acknowledge(head, packetId)
      this.consume(publisher, sequence, sentAt)
    }
  }

  override onAck(type: number, packetId: number): void {
    if (type === PUBREL) this.appendAck(PUBCOMP, packetId)
  }

  override close(last?: Uint8Array): Promise<void> {
    clearTimeout(this.#timer)
    return super.close(last)
  }

  protected override onChunkEnd(): void {
    this.flush()
  }

  #acknowledge(head: number, packetId: number): void {
    if ((head & 6) === 0) return
    if (this.#impairment !== null && this.#impairment.omitAcks > 0) this.#impairment.omitAcks--
    else this.appendAck((head & 4) === 0 ? PUBACK : PUBREC, packetId)
  }

  /** Returns when a message that has just arrived will be finished, or 0 if it needs no time. */
  #reserveTime(impairment: Impairment): number {
    const meter = this.#meter
    const pause = meter.phase === 'measuring' ? impairment.pause : 0
    if (pause + impairment.workMs === 0 && this.#jobs.length === 0) return 0
    impairment.pause -= pause
    this.#busyUntilMs = Math.max(this.#busyUntilMs, performance.now()) + pause * 1000 + impairment.workMs
    meter.busyUntilMs = Math.max(meter.busyUntilMs, this.#busyUntilMs)
    return this.#busyUntilMs
  }

  #enqueue(job: Job): void {
    this.#jobs.push(job)
    if (this.#jobs.length > 1) return
    this.setReading(false)
    this.#workAt(job.dueMs)
  }

  #workAt(dueMs: number): void {
    this.#timer = setTimeout(() => this.#work(), Math.max(1, Math.ceil(dueMs - performance.now())))
  }

  #work(): void {
    const nowMs = performance.now()
    this.now = clockMicros()
    let job = this.#jobs.peek()
    for (; job !== undefined && job.dueMs <= nowMs; job = this.#jobs.peek()) {
      this.#jobs.shift()
      this.#acknowledge(job.head, job.packetId)
      this.consume(job.publisher, job.sequence, job.sentAt)
    }
    this.onChunkEnd()
    if (job === undefined) this.setReading(true)
    else this.#workAt(job.dueMs)
  }
}
