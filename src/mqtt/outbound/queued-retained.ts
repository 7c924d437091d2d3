import { BrokerError, ERRORS } from '../../base/errors.ts'
import type { Message, QoS } from '../../domain/message.ts'
import { toQueueLimit } from '../../domain/queue-limits.ts'
import { QueueFull } from '../../domain/refusals.ts'
import { exceeds, reaches } from '../../domain/thresholds.ts'
import { StorageWindow } from '../../inbox/index.ts'
import type { Client } from '../connection/client-info.ts'
import type { Dependencies } from '../dependencies.ts'
import { type RetainedScan, retryDelayMs } from './retained-scan.ts'

/** The number of waiting messages follows the client's acknowledgements, from this up to `queuedRetainedMessagesMax`. */
const MESSAGES_MIN = 8
/** Up to this number, each other entry that arrives lets one more in. A backlog would otherwise starve them. */
const BEHIND_OTHERS_MAX = 128
/** Live messages wait behind them in the queue. This part of a storage window lasts 200 ms and eight commits. */
const WINDOW_SHARE = 1 / 2
/** They may fill this part of the queue, so that they displace neither each other nor live messages. */
const QUEUE_SHARE = 1 / 4
/** Approximate size of a stored entry's fixed fields. */
const ENTRY_BYTES = 24
/** A message counts as one surplus write for each of this many bytes. */
const WRITE_BYTES = 2_048

/** A retained message, as one subscription gets it. */
export interface Copy {
  readonly message: Message
  readonly qos: QoS
  readonly ids: readonly number[]
  readonly scan: RetainedScan
}

interface Listener {
  /** Called when the queue may accept another message. */
  wake(): void
  /** Whether a write must still be retried. */
  isDue(copy: Copy): boolean
  /** Called for a message that will not arrive: a full queue has dropped it, it is no longer due, or its write failed. */
  lost(scan: RetainedScan, cause: 'dropped' | 'obsolete' | Error): void
}

/**
 * Writes retained messages at QoS 1 and 2 to a persistent session's queue, which assigns their packet ids, and tracks
 * them until the queue delivers them. A message appears once for each subscription that matched it.
 *
 * A full queue drops entries without notice, which shows only when a later one arrives. So the limit lets one more
 * message pass whenever the client has received a share of the queue in other entries, and none of these.
 */
export class QueuedRetained {
  readonly #client: Client
  readonly #deps: Dependencies<'clock' | 'inbox' | 'router'>
  readonly #window = new StorageWindow()
  readonly #listener: Listener
  /** In queue order. */
  readonly #queued: { scan: RetainedScan; topic: string; timestamp: number; bytes: number }[] = []
  #bytes = 0
  /** None of them is an entry up to this one. */
  #earlierUpTo: number
  /** The other entries that have arrived since one of these was added or arrived. */
  #others = { messages: 0, bytes: 0 }
  /** The number of writes that wait for a retry. */
  #retrying = 0
  #isWaitingForTurn = false

  constructor(client: Client, deps: Dependencies<'clock' | 'inbox' | 'router'>, listener: Listener) {
    this.#client = client
    this.#deps = deps
    this.#earlierUpTo = client.owner?.tailAtAttach ?? 0
    this.#listener = listener
  }

  /** The scan of the message that the queue delivers next. */
  get firstScan(): RetainedScan | undefined {
    return this.#queued[0]?.scan
  }

  accepts(message: Message): boolean {
    return this.#retrying === 0 && this.#hasSpace(message) && (writesOf(message) === 0 || this.#hasWriteTurn())
  }

  /** The message later leaves through {@link arrived}, or is reported as lost. */
  add(copy: Copy, failures = 0): void {
    const { message, qos, ids, scan } = copy
    // An earlier connection's writes can be applied after this one's attach.
    if (this.#queued.length === 0) this.#earlierUpTo = Math.max(this.#earlierUpTo, scan.queueTail)
    const queued = { scan, topic: message.topic, timestamp: message.timestamp, bytes: bytesOf(message) }
    this.#queued.push(queued)
    this.#bytes += queued.bytes
    this.#others = { messages: 0, bytes: 0 }
    const { clock, router } = this.#deps
    const beganMs = clock.monotonic()
    const { tenant, inbox, incarnation } = this.#client.owner!
    const targets = [{ inbox, incarnation, qos, retain: true, standing: true, subscriptionIds: ids }]
    const writes = writesOf(message)
    if (writes > 0) router.heavy.add(tenant, writes)
    this.#deps.inbox.insert(tenant, { message, targets, dedup: null, allowance: 'reserve' }, (error, results) => {
      if (writes > 0) router.heavy.remove(tenant, writes)
      this.#window.committed(clock.monotonic() - beganMs)
      const at = results?.[0] === 'ok' ? -1 : this.#queued.indexOf(queued)
      if (at >= 0) {
        this.#splice(at, 1)
        if (error !== null || results![0] === 'full') this.#failed(copy, error ?? new QueueFull(inbox), failures + 1)
        else this.#listener.lost(scan, 'dropped')
      }
      this.#listener.wake()
    })
  }

  /** Returns the scan of a retained message that the queue has delivered, or null if this connection did not queue it. */
  arrived({ topic, timestamp }: Message, sequence: number): RetainedScan | null {
    if (sequence <= this.#earlierUpTo) return null
    const at = this.#queued.findIndex((queued) => queued.timestamp === timestamp && queued.topic === topic)
    if (at < 0) return null
    this.#others = { messages: 0, bytes: 0 }
    const scans = this.#splice(0, at + 1)
    for (const earlier of scans.slice(0, at)) this.#listener.lost(earlier, 'dropped')
    return scans[at]!
  }

  acknowledged(): void {
    this.#window.consumed(1, this.#deps.clock.monotonic())
  }

  otherArrived(message: Message): void {
    this.#others.messages++
    this.#others.bytes += bytesOf(message)
  }

  #hasSpace(message: Message): boolean {
    const { length } = this.#queued
    if (length === 0) return true
    const { queueMessagesMax, queueBytesMax } = this.#client.session.settings!
    const [messages, bytes] = [toQueueLimit(queueMessagesMax) * QUEUE_SHARE, toQueueLimit(queueBytesMax) * QUEUE_SHARE]
    if (this.#others.messages >= messages || this.#others.bytes >= bytes) return true
    if (reaches('queuedRetainedMessagesMax', length)) return false
    const window = this.#window.size(this.#deps.clock.monotonic()) * WINDOW_SHARE
    const lengthMin = this.#others.messages > 0 ? BEHIND_OTHERS_MAX : MESSAGES_MIN
    if (length >= Math.min(Math.max(lengthMin, window), messages)) return false
    const totalBytes = this.#bytes + bytesOf(message)
    return !exceeds('queuedRetainedBytesMax', totalBytes) && totalBytes <= bytes
  }

  /** Large messages take turns, because the tenant's sessions could otherwise fill their range's queue. */
  #hasWriteTurn(): boolean {
    const { heavy } = this.#deps.router
    if (!heavy.isFull(this.#client.tenant)) return true
    if (this.#isWaitingForTurn) return false
    this.#isWaitingForTurn = true
    heavy.wait(this.#client.tenant, () => {
      this.#isWaitingForTurn = false
      this.#listener.wake()
    })
    return false
  }

  /** Retries a write only if the error proves that it was not applied. A QoS 2 message could otherwise arrive twice. */
  #failed(copy: Copy, error: Error, failures: number): void {
    const isUnapplied = error instanceof BrokerError && ERRORS[error.code].retry === 'always'
    if (!isUnapplied) return this.#listener.lost(copy.scan, error)
    if (failures === 1) copy.scan.report(error)
    this.#retrying++
    this.#deps.clock.after(retryDelayMs(failures), () => {
      this.#retrying--
      if (this.#listener.isDue(copy)) this.add(copy, failures)
      else this.#listener.lost(copy.scan, 'obsolete')
      this.#listener.wake()
    })
  }

  #splice(start: number, count: number): RetainedScan[] {
    const removed = this.#queued.splice(start, count)
    for (const { bytes } of removed) this.#bytes -= bytes
    return removed.map(({ scan }) => scan)
  }
}

function bytesOf({ topic, payload, properties, publisher }: Message): number {
  return ENTRY_BYTES + publisher.length + topic.length + payload.length + properties.length
}

function writesOf({ payload, properties }: Message): number {
  return Math.floor((payload.length + properties.length) / WRITE_BYTES)
}
