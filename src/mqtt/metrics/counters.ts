import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import type { Clock } from '../../base/time/clock.ts'
import { BackpressureMetrics } from './backpressure-metrics.ts'
import { DISCONNECT_REASONS, disconnectEventReason, REFUSAL_REASONS, refusalEventReason } from './disconnect-reasons.ts'
import type { TenantTraffic } from './tenant-metrics.ts'

/** Node-wide MQTT metrics, kept as plain fields and read at scrape time. Message counts are sums over all tenants. */
export class Counters implements MetricSource {
  readonly dropped = { 'slow-consumer': 0, 'too-large': 0, 'queue-full': 0, expired: 0, quota: 0 }
  readonly backpressure: BackpressureMetrics
  malformed = 0
  takeovers = 0
  keepAliveTimeouts = 0
  /** Payload bytes of QoS 1 and 2 publishes whose outcome is not known yet. */
  pendingPublishBytes = 0
  /** The input that paused connections have read ahead. */
  readAheadBytes = 0
  /** The monotonic time at which a sporadic publish last arrived while another publish was pending. */
  overlapMs = Number.NEGATIVE_INFINITY
  turnDeferrals = 0
  subscriptions: () => number = () => 0
  readonly #traffic: TenantTraffic
  /** Counted apart from the other refusals, so that the devices of a suspended tenant raise no alert. */
  refusedSuspended = 0
  /** The numbers of refused and of ended connections, keyed by the reason names that events use. */
  readonly #refused = new Map<string, number>(REFUSAL_REASONS.map((reason) => [reason, 0]))
  readonly #disconnected = new Map<string, number>(DISCONNECT_REASONS.map((reason) => [reason, 0]))

  constructor(traffic: TenantTraffic, clock: Pick<Clock, 'monotonic'>) {
    this.backpressure = new BackpressureMetrics(clock)
    this.#traffic = traffic
  }

  refused(reasonCode: number): void {
    count(this.#refused, refusalEventReason(reasonCode))
  }

  disconnected(reasonCode: number): void {
    count(this.#disconnected, disconnectEventReason(reasonCode))
  }

  collect(sink: MetricSink): void {
    const traffic = this.#traffic
    const connections = traffic.sum((each) => each.connections)
    sink.gauge('flockmq_mqtt_connections', 'Clients connected to this node', connections)
    const opened = traffic.sum((each) => each.connects)
    sink.counter('flockmq_mqtt_connections_opened_total', 'Accepted CONNECTs', opened)
    for (const [reason, value] of this.#refused) {
      sink.counter('flockmq_mqtt_connections_refused_total', 'CONNECTs that were refused or failed', value, { reason })
    }
    const suspendedHelp = 'CONNECTs that were refused because their tenant is suspended or being deleted'
    sink.counter('flockmq_mqtt_connections_suspended_total', suspendedHelp, this.refusedSuspended)
    for (const [reason, value] of this.#disconnected) {
      sink.counter('flockmq_mqtt_disconnects_total', 'Client disconnects after an accepted CONNECT', value, { reason })
    }
    for (let qos = 0; qos < 3; qos++) {
      const labels = { qos: String(qos) }
      const received = traffic.sum((each) => each.received[qos]!)
      sink.counter('flockmq_mqtt_publish_received_total', 'PUBLISH packets received from clients', received, labels)
      const sent = traffic.sum((each) => each.sent[qos]!)
      sink.counter('flockmq_mqtt_publish_sent_total', 'PUBLISH packets sent to clients', sent, labels)
    }
    const read = traffic.sum((each) => each.bytesRead)
    sink.counter('flockmq_mqtt_received_bytes_total', 'Bytes read from clients', read)
    const written = traffic.sum((each) => each.bytesWritten)
    sink.counter('flockmq_mqtt_sent_bytes_total', 'Bytes written to clients', written)
    const publishLatency = traffic.merged((each) => each.publishLatency)
    sink.histogram(
      'flockmq_mqtt_answer_seconds',
      'Time from receiving a QoS 1 or 2 PUBLISH until its PUBACK or PUBREC is ready',
      publishLatency,
    )
    const acknowledgements = traffic.merged((each) => each.acknowledgements)
    const unacknowledgedHelp = 'Payload bytes of received publishes that are not acknowledged yet'
    sink.gauge('flockmq_mqtt_unanswered_bytes', unacknowledgedHelp, this.pendingPublishBytes)
    const latencyHelp = 'Time from sending a QoS 1 or 2 PUBLISH until the client acknowledges it (sampled)'
    sink.histogram('flockmq_mqtt_acknowledgement_seconds', latencyHelp, acknowledgements)
    this.#collectLosses(sink)
    this.backpressure.collect(sink)
    sink.counter(
      'flockmq_mqtt_turn_deferrals_total',
      'Socket reads deferred to a later event loop iteration so that other work can run',
      this.turnDeferrals,
    )
    sink.gauge('flockmq_mqtt_transient_subscriptions', 'Subscriptions of clean sessions', this.subscriptions())
  }

  #collectLosses(sink: MetricSink): void {
    for (const [reason, value] of Object.entries(this.dropped)) {
      sink.counter('flockmq_mqtt_dropped_total', 'Messages dropped instead of delivered', value, { reason })
    }
    sink.counter('flockmq_mqtt_malformed_total', 'Connections closed for a malformed packet', this.malformed)
    sink.counter('flockmq_mqtt_takeovers_total', 'Connections closed by a session takeover', this.takeovers)
    sink.counter(
      'flockmq_mqtt_keep_alive_timeouts_total',
      'Connections closed by a keep-alive timeout',
      this.keepAliveTimeouts,
    )
  }
}

function count(by: Map<string, number>, reason: string): void {
  by.set(reason, (by.get(reason) ?? 0) + 1)
}
