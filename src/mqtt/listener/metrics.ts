import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import type { Listener } from './contract.ts'

/** Exposes the counters of all listeners as metrics. */
export class ListenerMetrics implements MetricSource {
  readonly #listeners: readonly Listener[]

  constructor(listeners: readonly Listener[]) {
    this.#listeners = listeners
  }

  collect(sink: MetricSink): void {
    for (const { name, counters, certificates } of this.#listeners) {
      certificates?.collect(sink)
      const labels = { listener: name }
      sink.gauge('flockmq_listener_sockets', 'Open sockets, including those in a handshake', counters.open, labels)
      sink.gauge(
        'flockmq_listener_handshakes',
        'Client connection handshakes in progress or waiting to start',
        counters.handshaking,
        labels,
      )
      sink.counter('flockmq_listener_accepted_total', 'Connections accepted', counters.accepted, labels)
      for (const [reason, value] of [
        ['rate', counters.refusedRate],
        ['connections', counters.refusedConnections],
        ['accept_error', counters.acceptErrors],
        ['proxy', counters.proxyMalformed],
        ['tls', counters.tlsFailed],
        ['http', counters.httpRefused],
        ['timeout', counters.handshakeTimeouts],
        ['aborted', counters.handshakeAborted],
      ] as const) {
        sink.counter(
          'flockmq_listener_refused_total',
          'Connections refused or failed before their first MQTT packet',
          value,
          { ...labels, reason },
        )
      }
      if (counters.certificateExpiresAtMs > 0) {
        const expires = "Expiry of the listener's TLS certificate, as a Unix timestamp"
        const seconds = counters.certificateExpiresAtMs / 1_000
        sink.gauge('flockmq_listener_certificate_expires_timestamp_seconds', expires, seconds, labels)
      }
      for (const [result, value] of [
        ['ok', counters.certificateReloads],
        ['failed', counters.certificateReloadsFailed],
      ] as const) {
        const help = 'Certificate reloads'
        sink.counter('flockmq_listener_certificate_reloads_total', help, value, { ...labels, result })
      }
    }
  }
}
