/**
 * Traffic counters of one tenant on this node.
 *
 * Hot path: each connection holds its tenant's {@link TrafficCounters}, so counting needs no lookup. QoS 0 is counted once per
 * batch of consecutive messages (bench: `pairs`).
 */

import { Histogram } from '../../base/metrics.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { TrafficMeter } from './traffic-meter.ts'

/** Latency histogram bounds in seconds, from a purely local delivery to a publish that waited for a leader election. */
export const ACK_LATENCY_BOUNDS = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10]

/**
 * The traffic counters of one tenant. Arrays are indexed by QoS, and byte counts cover whole packets, unless a field
 * says otherwise.
 */
export class TrafficCounters {
  connections = 0
  connects = 0
  disconnects = 0
  /** CONNECTs that named this tenant and failed authentication. */
  authFailures = 0
  bytesRead = 0
  bytesWritten = 0
  /** PUBLISH packets received from clients. */
  readonly received = [0, 0, 0]
  readonly receivedBytes = [0, 0, 0]
  /** PUBLISH packets sent to clients. */
  readonly sent = [0, 0, 0]
  readonly sentBytes = [0, 0, 0]
  /**
   * The number of PUBLISH packets sent to clients from storage (queued or retained messages), as opposed to directly
   * from a publisher.
   */
  sentStored = 0
  sentStoredBytes = 0
  /** Messages retransmitted after a session resumed. */
  resent = 0
  /** Message copies written to session queues, and their payload bytes. */
  queued = 0
  queuedBytes = 0
  /** Messages published with RETAIN, and their payload bytes. */
  retained = 0
  retainedBytes = 0
  /**
   * Counters for the retained messages looked up for new subscriptions: the number of lookups, the messages found, and
   * their payload bytes.
   */
  retainReads = 0
  retainMatched = 0
  retainMatchedBytes = 0
  /**
   * The number of topic filters subscribed to, and the total seconds taken to add their routes. Array index 0 counts
   * clean sessions, and index 1 persistent ones.
   */
  readonly subscribes = [0, 0]
  readonly subscribeSeconds = [0, 0]
  readonly unsubscribes = [0, 0]
  /** Current subscriptions of clean sessions. */
  subscriptions = 0
  /** The tenant's buffered bytes and in-flight messages, as of the last completed scan of all connections. */
  heldBytes = 0
  inFlight = 0
  /**
   * Totals of a tenant's buffered bytes and in-flight messages, accumulated during the current scan of all connections.
   */
  countedBytes = 0
  countedInFlight = 0
  /** Seconds from receiving a QoS 1 or 2 PUBLISH until its acknowledgement is ready. */
  readonly publishLatency = new Histogram(ACK_LATENCY_BOUNDS)
  /**
   * Seconds from sending a QoS 1 or 2 PUBLISH until its PUBACK or PUBREC arrives. Each connection times one message at
   * a time.
   */
  readonly acknowledgements = new Histogram(ACK_LATENCY_BOUNDS)
  readonly #meter: TrafficMeter | null
  readonly #onChange: () => void
  #isChanged = false

  /**
   * @param meter also gets each message, with its tenant, because several tenants may share these counters
   * @param onChange called by the first {@link markChanged} after each {@link markUnchanged}
   */
  constructor(meter: TrafficMeter | null = null, onChange: () => void = () => {}) {
    this.#meter = meter
    this.#onChange = onChange
  }

  /** Call this with each change to a field of `TrafficTotals`. Timers visit only the counters that are marked. */
  markChanged(): void {
    if (this.#isChanged) return
    this.#isChanged = true
    this.#onChange()
  }

  markUnchanged(): void {
    this.#isChanged = false
  }

  read(bytes: number): void {
    this.markChanged()
    this.bytesRead += bytes
  }

  wrote(bytes: number): void {
    this.markChanged()
    this.bytesWritten += bytes
  }

  connected(): void {
    this.markChanged()
    this.connects++
    this.connections++
  }

  disconnected(): void {
    this.markChanged()
    this.disconnects++
    this.connections--
  }

  addSubscriptions(change: number): void {
    this.markChanged()
    this.subscriptions += change
  }

  /** Adds one connection to the current scan of all connections. */
  countHeld(bytes: number, inFlight: number): void {
    if (bytes + inFlight === 0) return
    this.markChanged()
    this.countedBytes += bytes
    this.countedInFlight += inFlight
  }

  /** Records how long a publisher has waited for its acknowledgement. */
  acknowledged(seconds: number): void {
    this.markChanged()
    this.publishLatency.observe(seconds)
  }

  /**
   * Adds all counters of `other` to these, so that an idle tenant's totals are not lost when its own counters are
   * evicted.
   */
  add(other: TrafficCounters): void {
    const [own, counts] = [this, other] as unknown as Record<string, number | number[] | Histogram>[]
    for (const [name, count] of Object.entries(counts!)) {
      const sum = own![name]
      if (typeof count === 'number') own![name] = (sum as number) + count
      else if (count instanceof Histogram) (sum as Histogram).add(count)
      else for (const [i, each] of count.entries()) (sum as number[])[i]! += each
    }
  }

  receive(tenant: TenantId, qos: number, count: number, bytes: number): void {
    this.markChanged()
    this.#meter?.received(tenant, count, bytes)
    this.received[qos]! += count
    this.receivedBytes[qos]! += bytes
  }

  send(tenant: TenantId, qos: number, count: number, bytes: number): void {
    this.markChanged()
    this.#meter?.sent(tenant, count, bytes)
    this.sent[qos]! += count
    this.sentBytes[qos]! += bytes
  }

  /** Counts one subscribed filter and the time taken to add its route. */
  subscribed(session: 'transient' | 'persistent', tookMs: number): void {
    const index = session === 'transient' ? 0 : 1
    this.subscribes[index]!++
    this.subscribeSeconds[index]! += tookMs / 1_000
  }
}
