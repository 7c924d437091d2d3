/**
 * Sends messages from a connector's queue to the remote system. This is a hot path: promises and timers are per batch,
 * never per message.
 */

import { Fifo } from '../../base/collections/fifo.ts'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import { hlcToMs } from '../../base/time/hlc.ts'
import { remainingExpirySeconds } from '../../domain/message.ts'
import {
  type InboundMessage,
  type OutboundMessage,
  outageGraceMs,
  type PartitionQueue,
  type Rejection,
  type RemoteConnection,
  RetryAfterError,
  type SendResult,
} from '../contract.ts'
import { BatchSize } from './batch-size.ts'
import { type DeadLetterOptions, DeadLetters } from './dead-letters.ts'
import { RateLimit } from './rate-limit.ts'
import { RejectionPause } from './rejection-pause.ts'
import { Samples } from './samples.ts'
import { Suspect } from './suspect.ts'

/**
 * Limits on the messages, and their payload bytes, that were read from the connector's queue but are not yet
 * acknowledged. Reading pauses at either limit.
 */
const WINDOW_MESSAGES_MAX = 16_384
const WINDOW_BYTES_MAX = 64 * 1024 * 1024

/**
 * How far the sender reads past a message that a {@link RejectionPause} holds. Both are well below what a partition's queue
 * hands out without an acknowledgement, so the sender reaches them and offers samples instead of waiting for a read.
 */
const LOOK_AHEAD_MESSAGES = 1_000
const LOOK_AHEAD_BYTES = 4 * 1024 * 1024

/** A message that fails alone is only retried for this many times `retry.delayMsMax`, before probes are sent. */
const GRACE_DELAYS = 3

const PAUSE_REMEDY = 'Repair that system. If the messages are at fault, set deadLetterPause: false'

export interface SenderListener {
  /** Called when the connector's remote system has responded to a batch of messages. */
  progressed(isPaused: boolean): void
  /**
   * Called when sending a batch to the remote system fails or times out. The listener must then make the sender stop
   * using that connection.
   */
  sendFailed(error: unknown): void
  readFailed(error: unknown): void
}

interface Entry {
  outbound: OutboundMessage
  /** True once the message is delivered, expired or stored as a dead letter. */
  isDone: boolean
  /** The number and the size of the messages that were read before this one. */
  readonly index: number
  readonly offsetBytes: number
}

interface Batch {
  readonly entries: Entry[]
  /**
   * A `probe` is sent ahead of a {@link Suspect}, and a `sample` ahead of the messages that a {@link RejectionPause} holds. Both
   * also keep their place among the other messages.
   */
  readonly purpose: 'delivery' | 'probe' | 'sample'
  readonly sentAtMs: number
  results: readonly SendResult[] | null
}

/**
 * Sends the messages in one of a connector's queues to the remote system in batches, and handles the responses in
 * sending order. After a failure, it resends the oldest unanswered batch and all later ones, even those that had
 * succeeded. Otherwise an old message could arrive after the newest message of its topic.
 */
export class Sender {
  readonly #queue: PartitionQueue
  readonly #options: DeadLetterOptions
  readonly #listener: SenderListener
  readonly #deadLetters: DeadLetters
  readonly #pause: RejectionPause<Entry>
  readonly #messageRate: RateLimit
  readonly #byteRate: RateLimit
  readonly #batchSize: BatchSize
  /** The messages that were read from the connector's queue and not yet acknowledged, in queue order. */
  readonly #window = new Fifo<Entry>()
  #windowBytes = 0
  #readMessages = 0
  #readBytes = 0
  /**
   * Batches waiting to be sent. Two batches are never combined, because a resent batch must keep the idempotency key by
   * which the receiver detects duplicates.
   */
  #unsent: Entry[][] = []
  #inFlight: Batch[] = []
  #suspect: Suspect | null = null
  /** The probe to send first on the next connection. */
  #probe: Entry | null = null
  /**
   * The accepted probes, and the accepted messages that overtook held ones. One is sent again only if an earlier message of
   * its topic is delivered after it, so that the newest message of a topic still arrives last.
   */
  readonly #sentAhead = new Set<Entry>()
  /** Null until the sender reaches its look-ahead, and again after any success. */
  #samples: Samples | null = null
  /** The id of an accepted sample that is still unread, and is the last message that was accepted. */
  #sampleId: string | null = null
  #connection: RemoteConnection | null = null
  #wasPaused = false
  #isReading = false
  #isClosed = false
  #cancelTimeout: (() => void) | null = null
  #cancelRateWait: (() => void) | null = null

  constructor(queue: PartitionQueue, options: DeadLetterOptions, listener: SenderListener) {
    const { rate, retry, timeoutMs } = options.connector.definition
    this.#queue = queue
    this.#options = options
    this.#listener = listener
    this.#deadLetters = new DeadLetters(options, queue)
    this.#pause = new RejectionPause(retry, options.clock, options.random, () => this.#pump())
    this.#batchSize = new BatchSize(timeoutMs)
    this.#messageRate = new RateLimit(rate.messagesPerSecond, options.clock.monotonic())
    this.#byteRate = new RateLimit(rate.bytesPerSecond, options.clock.monotonic())
  }

  /** Whether any message is waiting to be sent or in flight. */
  get isBusy(): boolean {
    return this.#unsent.length + this.#inFlight.length > 0 || this.#pause.isPaused
  }

  /** Whether a probe is waiting, which should follow the last failure without a retry delay. */
  get hasProbe(): boolean {
    return this.#probe !== null
  }

  attach(connection: RemoteConnection): void {
    const probe = this.#probe
    this.#probe = null
    this.#connection = connection
    if (probe === null) this.#pump()
    else void this.#send(connection, [probe], 'probe')
  }

  /** Returns the unsent messages, and starts to read more from the queue. */
  readAhead(): OutboundMessage[] {
    if (this.#connection !== null)
      void this.#read(this.#connection.limits.messagesMax, this.#connection.limits.bytesMax)
    return this.#unsent.flat().map(({ outbound }) => outbound)
  }

  /** Adapts the next attempt to a failure of the connection. Call it before `detach`. */
  recordFailure(error: unknown): void {
    this.#probe = null
    const batch = this.#inFlight[0]
    if (batch === undefined) return
    const { entries, purpose } = batch
    if (purpose === 'sample') return
    if (purpose === 'probe') return this.#suspect?.probed(entries[0]!.outbound, false, this.#options.clock.monotonic())
    const isTimeout = error instanceof BrokerError && error.code === 'TIMEOUT'
    this.#batchSize.failed(entries.length, isTimeout)
    if (entries.length === 1 && this.#connection?.mayBeCausedByMessage?.(error)) {
      this.#examine(entries[0]!, error, isTimeout)
    } else this.#suspect = null
  }

  /**
   * Stops using the current connection to the remote system. Unanswered batches are sent again once there is a new
   * connection.
   */
  detach(): void {
    this.#connection = null
    this.#unsent.unshift(...this.#inFlight.flatMap(({ entries, purpose }) => (purpose === 'delivery' ? [entries] : [])))
    this.#inFlight = []
    this.#restartTimeout()
    this.#cancelRateWait?.()
    this.#cancelRateWait = null
  }

  /** Makes a message from the remote system a dead letter. Returns false if this sender was closed meanwhile. */
  async rejectInbound(
    message: InboundMessage,
    reason: string,
    kind: 'inbound' | 'unconverted',
    timestamp = 0,
  ): Promise<boolean> {
    await this.#deadLetters.addInbound(message, reason, kind, timestamp)
    return !this.#isClosed
  }

  close(): void {
    this.#isClosed = true
    this.detach()
    this.#pause.close()
    this.#deadLetters.close()
  }

  /** Handles the failure of the only message in flight, which the message itself may have caused. */
  #examine(entry: Entry, error: unknown, isTimeout: boolean): void {
    const { clock, connector } = this.#options
    const nowMs = clock.monotonic()
    const { definition } = connector
    const response = error instanceof RetryAfterError ? error : null
    const graceMs = response?.reportsOutage ? outageGraceMs(definition) : GRACE_DELAYS * definition.retry.delayMsMax
    if (this.#suspect?.outbound !== entry.outbound) this.#suspect = new Suspect(entry.outbound, nowMs)
    const step = this.#suspect.failed(nowMs, graceMs)
    if (step === 'reject') {
      this.#inFlight = []
      this.#suspect = null
      this.#reject(entry, {
        rejected: `The message keeps failing while the external system accepts others: ${errorMessage(error)}`,
      })
      return
    }
    if (step === 'probe') {
      const later = this.#unsent.flat().filter((each) => !isExpired(each, clock.now()))
      const undelivered = later.filter((each) => !this.#sentAhead.has(each)).map(({ outbound }) => outbound)
      const delivered = later.findLast((each) => this.#sentAhead.has(each))?.outbound
      const isDelayed = isTimeout || (response?.retryAfterMs ?? 0) > 0
      const chosen = this.#suspect.chooseProbe(undelivered, delivered, nowMs, isDelayed)
      this.#probe = later.find(({ outbound }) => outbound === chosen) ?? null
    }
    // Read ahead, so that there are probes to choose from.
    const { messagesMax, bytesMax } = this.#connection!.limits
    void this.#read(messagesMax, bytesMax)
  }

  /**
   * Reads messages from the connector's queue and sends them to the remote system, until a rate limit or in-flight
   * limit is reached.
   */
  #pump(): void {
    for (;;) {
      const connection = this.#connection
      if (connection === null || this.#cancelRateWait !== null) return
      const { limits } = connection
      if (this.#inFlight.length >= limits.batchesMax || this.#inFlight[0]?.purpose === 'sample') return
      const isIdle = this.#inFlight.length === 0
      if (isIdle) this.#queueResends()
      // The responses decide which of the messages that were sent ahead must be repeated.
      else if (this.#sentAhead.size > 0) return
      if (!this.#pause.admitBatch(isIdle, publishedMsOf(this.#unsent[0]?.[0]))) return
      const sizeMax = Math.min(limits.messagesMax, this.#batchSize.messagesMax)
      const messagesMax = Math.min(sizeMax, this.#messageRate.burst, WINDOW_MESSAGES_MAX)
      const bytesMax = Math.min(limits.bytesMax, this.#byteRate.burst, WINDOW_BYTES_MAX)
      if (this.#unsent.length === 0) {
        if (!this.#isAtLookAhead()) void this.#read(messagesMax, bytesMax)
        else if (isIdle) this.#offerSample(connection)
        return
      }
      const entries = this.#takeBatch(messagesMax, bytesMax)
      if (entries.length > 0) void this.#send(connection, entries, 'delivery')
    }
  }

  #queueResends(): void {
    const resends = this.#pause.takeResends()
    if (resends === null) return
    const { held, ahead } = resends
    for (const entry of ahead) {
      renew(entry)
      this.#sentAhead.add(entry)
    }
    if (ahead.length > 0) this.#unsent.unshift(ahead)
    this.#unsent.unshift(held)
  }

  #isAtLookAhead(): boolean {
    const held = this.#pause.oldest
    if (held === undefined) return false
    return (
      this.#readMessages - held.index > LOOK_AHEAD_MESSAGES || this.#readBytes - held.offsetBytes > LOOK_AHEAD_BYTES
    )
  }

  #offerSample(connection: RemoteConnection): void {
    this.#pause.reachedLookAhead()
    if (!this.#wasPaused) this.#reportProgress()
    this.#samples ??= new Samples(
      this.#queue,
      () => new Set(Array.from(this.#window, ({ outbound }) => outbound.id)),
      () => this.#pump(),
    )
    const outbound = this.#samples.take(this.#options.clock.now())
    if (outbound === undefined) return
    const sample = { outbound, isDone: false, index: 0, offsetBytes: 0 }
    if (this.#spendRate(1, bytesOf(sample))) void this.#send(connection, [sample], 'sample')
    else this.#samples.putBack(outbound)
  }

  async #read(messagesMax: number, bytesMax: number): Promise<void> {
    if (this.#isReading || this.#window.length >= WINDOW_MESSAGES_MAX || this.#windowBytes >= WINDOW_BYTES_MAX) return
    this.#isReading = true
    let messages: OutboundMessage[]
    try {
      messages = await this.#queue.read(messagesMax, bytesMax)
    } catch (error) {
      if (!this.#isClosed) this.#listener.readFailed(error)
      return
    }
    this.#isReading = false
    const entries: Entry[] = []
    for (const outbound of messages) {
      const entry = { outbound, isDone: false, index: this.#readMessages++, offsetBytes: this.#readBytes }
      if (outbound.id === this.#sampleId) {
        // At the start of a batch, the sample is not sent again.
        this.#sentAhead.add(entry)
        if (entries.length > 0) this.#unsent.push(entries.splice(0))
      }
      const { topic, payload, properties } = outbound.message
      this.#readBytes += topic.length + payload.length + properties.length
      entries.push(entry)
      this.#window.push(entry)
      this.#windowBytes += bytesOf(entry)
    }
    this.#unsent.push(entries)
    this.#pump()
  }

  /**
   * Takes the next batch of messages to send, leaving out expired ones. If the rate limit is reached, returns an empty
   * batch and sets a timer to try again.
   */
  #takeBatch(messagesMax: number, bytesMax: number): Entry[] {
    const entries = this.#withoutDone(this.#unsent.shift()!)
    let count = 0
    let bytes = 0
    for (const entry of entries) {
      if (count === messagesMax || (count > 0 && bytes + bytesOf(entry) > bytesMax)) break
      count++
      bytes += bytesOf(entry)
    }
    if (!this.#spendRate(count, bytes)) {
      this.#unsent.unshift(entries)
      return []
    }
    if (count < entries.length) this.#unsent.unshift(entries.splice(count))
    return entries
  }

  /** If the rate limit is reached, returns false and sets a timer to try again. */
  #spendRate(count: number, bytes: number): boolean {
    const { clock } = this.#options
    const nowMs = clock.monotonic()
    const waitMs = Math.max(this.#messageRate.waitMs(nowMs, count), this.#byteRate.waitMs(nowMs, bytes))
    if (waitMs > 0) {
      this.#cancelRateWait = clock.after(waitMs, () => {
        this.#cancelRateWait = null
        this.#pump()
      })
      return false
    }
    this.#messageRate.spend(count)
    this.#byteRate.spend(bytes)
    return true
  }

  #markSent(entry: Entry): void {
    entry.isDone = true
    this.#options.status.current.sent++
    this.#queue.reportSent?.(entry.outbound.message)
  }

  /** Removes the expired messages from a batch, and those at its start that were delivered as probes. */
  #withoutDone(entries: Entry[]): Entry[] {
    const nowMs = this.#options.clock.now()
    let isAtStart = this.#sentAhead.size > 0
    for (const entry of entries) {
      if (this.#sentAhead.size > 0 && this.#sentAhead.delete(entry) && isAtStart) {
        this.#markSent(entry)
      } else if (isExpired(entry, nowMs)) {
        entry.isDone = true
        this.#queue.reportExpired(entry.outbound.message)
        this.#pause.removed(entry)
        if (this.#wasPaused) this.#reportProgress()
      } else isAtStart = false
    }
    this.#acknowledge()
    return entries.filter((entry) => !entry.isDone)
  }

  async #send(connection: RemoteConnection, entries: Entry[], purpose: Batch['purpose']): Promise<void> {
    const batch: Batch = { entries, purpose, sentAtMs: this.#options.clock.monotonic(), results: null }
    if (this.#inFlight.push(batch) === 1) this.#restartTimeout()
    try {
      const results = await connection.send(entries.map((entry) => entry.outbound))
      if (results.length !== entries.length) {
        throw new Error(
          `Internal error: the connector's driver returned ${results.length} results for ${entries.length} messages`,
        )
      }
      batch.results = results
    } catch (error) {
      if (this.#inFlight.includes(batch)) this.#listener.sendFailed(error)
      return
    }
    if (this.#inFlight[0] !== batch) return
    while (this.#inFlight[0]?.results) this.#apply(this.#inFlight.shift()!)
    this.#restartTimeout()
    this.#reportProgress()
    this.#acknowledge()
    this.#pump()
  }

  #apply({ entries, purpose, sentAtMs, results }: Batch): void {
    if (purpose === 'probe') return this.#applyProbe(entries[0]!, results![0] === null)
    if (purpose === 'sample') return this.#applySample(entries[0]!, results![0]!)
    this.#batchSize.succeeded(entries.length, this.#options.clock.monotonic() - sentAtMs)
    const deferred: Entry[] = []
    for (let i = 0; i < entries.length; i++) {
      const entry = entries[i]!
      const result = results![i] as SendResult
      if (result === null) {
        const isAhead = this.#pause.awaitsSuccess && this.#pause.accepted(entry)
        if (!isAhead) this.#markSent(entry)
        this.#samples = null
        this.#sampleId = null
        if (this.#sentAhead.size > 0) this.#resendProbesOf(entry.outbound.message.topic)
      } else if (result === 'deferred') {
        deferred.push(entry)
        this.#messageRate.spend(-1)
        this.#byteRate.spend(-bytesOf(entry))
      } else if (result.isRefusal && this.#options.connector.definition.deadLetterPause)
        this.#refuse(entry, result, sentAtMs)
      else this.#reject(entry, result)
    }
    if (deferred.length > 0) this.#unsent.unshift(deferred)
  }

  #applyProbe(probe: Entry, isAccepted: boolean): void {
    this.#suspect?.probed(probe.outbound, isAccepted, this.#options.clock.monotonic())
    if (!isAccepted) return
    // A probe that overtook this one is no longer the last of the topic to arrive.
    const unsent = this.#unsent.flat()
    for (const later of unsent.slice(unsent.indexOf(probe))) {
      if (later.outbound.message.topic === probe.outbound.message.topic) this.#sentAhead.delete(later)
    }
    this.#sentAhead.add(probe)
  }

  #applySample(sample: Entry, result: SendResult): void {
    if (result === 'deferred') this.#samples?.putBack(sample.outbound)
    if (result !== null) return
    this.#samples = null
    this.#sampleId = sample.outbound.id
    this.#pause.acceptedSample(publishedMsOf(sample))
  }

  #resendProbesOf(topic: string): void {
    for (const probe of this.#sentAhead) if (probe.outbound.message.topic === topic) this.#sentAhead.delete(probe)
  }

  #reportProgress(): void {
    this.#wasPaused = this.#pause.isPaused
    this.#listener.progressed(this.#wasPaused)
  }

  #refuse(entry: Entry, rejection: Rejection, sentAtMs: number): void {
    renew(entry)
    if (this.#pause.refused({ entry, rejection }, sentAtMs, publishedMsOf(entry))) return this.#reject(entry, rejection)
    if (!this.#pause.isPaused) return
    const problem = `Paused, because the external system rejects every message: ${rejection.rejected}. ${PAUSE_REMEDY}`
    this.#options.status.warn('Connector paused: the external system rejects every message', problem)
  }

  #reject(entry: Entry, { rejected: cause, detail }: Rejection): void {
    const { id, kind, message } = entry.outbound
    this.#pause.removed(entry)
    void this.#deadLetters.add(message, { id, kind, cause, detail }).then(() => {
      if (this.#isClosed) return
      entry.isDone = true
      this.#acknowledge()
      this.#pump()
    })
  }

  /**
   * Tells the connector's queue which messages are done: delivered, expired or stored as a dead letter. The queue is
   * acknowledged in order, so this stops at the first message that is not done.
   */
  #acknowledge(): void {
    let count = 0
    for (; this.#window.peek()?.isDone; count++) this.#windowBytes -= bytesOf(this.#window.shift()!)
    if (count > 0) this.#queue.acknowledge(count)
  }

  /**
   * Restarts the response timeout. It applies only to the oldest batch in flight, so that a long series of batches does
   * not time out while responses keep arriving.
   */
  #restartTimeout(): void {
    this.#cancelTimeout?.()
    this.#cancelTimeout = null
    if (this.#inFlight.length === 0) return
    const { timeoutMs } = this.#options.connector.definition
    this.#cancelTimeout = this.#options.clock.after(timeoutMs, () => {
      const problem = `The external system did not acknowledge a batch within ${timeoutMs} ms`
      this.#listener.sendFailed(new BrokerError('TIMEOUT', problem))
    })
  }
}

/** Prepares a message to be offered again. A driver may remember the outcome of the old object. */
function renew(entry: Entry): void {
  entry.outbound = { ...entry.outbound }
}

function publishedMsOf(entry: Entry | undefined): number {
  return hlcToMs(entry?.outbound.message.timestamp ?? 0)
}

function isExpired(entry: Entry, nowMs: number): boolean {
  return remainingExpirySeconds(entry.outbound.message, nowMs) === 0
}

function bytesOf(entry: Entry): number {
  return entry.outbound.message.payload.length
}
