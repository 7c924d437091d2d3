import type { TenantId } from '../../base/ids.ts'
import { Histogram, type MetricLabels, type MetricSink, type MetricSource } from '../../base/metrics.ts'
import { OTHER_TENANTS } from '../../events/index.ts'
import { ANSWER_BOUNDS, Traffic } from './traffic-counters.ts'

/** Tenants read at a time: about 0.1 ms. */
const PORTION = 8
/** Ticks after which a tenant without a client leaves its name to others, where all are taken: ten minutes. */
const QUIET_TICKS = 2_400

/**
 * The traffic of all tenants on this node: the first `tenantsMax` by name, the others together, so that no client can
 * make the metrics grow without bound. Where tenants come and go, those that have gone make room.
 */
export class TenantTraffic implements MetricSource {
  /** Of connections whose tenant is not known yet. */
  readonly nobody = new Traffic()
  /** Of tenants that have left their names to others. */
  readonly #gone = new Traffic()
  readonly #tenantsMax: number
  readonly #byTenant = new Map<string, Traffic>()
  /** The last one asked for: messages come in runs. */
  #lastTenant: string | null = null
  #last = this.nobody
  /** In the name of tenants that are not counted by name. */
  #otherAuthFailures = 0

  constructor(tenantsMax = 1_000) {
    this.#tenantsMax = tenantsMax
  }

  /** The same object for a tenant as long as it has clients, unless it is one of the others. */
  of(tenant: TenantId): Traffic {
    if (tenant !== this.#lastTenant) {
      this.#last = this.#find(tenant)
      this.#lastTenant = tenant
    }
    return this.#last
  }

  /** Strangers choose the name: it counts only where a client of that tenant was let in, and keeps no name in use. */
  authFailed(claimed: string): void {
    const traffic = claimed === OTHER_TENANTS ? undefined : this.#byTenant.get(claimed)
    if (traffic === undefined) this.#otherAuthFailures++
    else traffic.authFailures++
  }

  /** By name, {@link OTHER_TENANTS} among them. */
  tenants(): Iterable<[string, Traffic]> {
    return this.#byTenant
  }

  /** A figure of all connections together. */
  sum(figure: (traffic: Traffic) => number): number {
    let sum = figure(this.nobody) + figure(this.#gone)
    for (const traffic of this.#byTenant.values()) sum += figure(traffic)
    return sum
  }

  /** The same of durations. */
  merged(durations: (traffic: Traffic) => Histogram): Histogram {
    const merged = new Histogram(ANSWER_BOUNDS)
    merged.add(durations(this.#gone))
    for (const traffic of this.#byTenant.values()) merged.add(durations(traffic))
    return merged
  }

  /** What connections hold has been counted anew. */
  endTick(): void {
    const isFull = this.#byTenant.size >= this.#tenantsMax
    // Whoever is asked for again shows that it is there.
    this.#lastTenant = null
    for (const [name, traffic] of this.#byTenant) {
      traffic.heldBytes = traffic.countedBytes
      traffic.inFlight = traffic.countedInFlight
      traffic.countedBytes = traffic.countedInFlight = 0
      traffic.quietTicks = traffic.connections > 0 ? 0 : traffic.quietTicks + 1
      if (!isFull || traffic.quietTicks < QUIET_TICKS) continue
      this.#gone.add(traffic)
      this.#byTenant.delete(name)
    }
  }

  collect(sink: MetricSink): void {
    for (const portion of this.portions()) portion.collect(sink)
  }

  portions(): readonly MetricSource[] {
    const tenants = [...this.#byTenant]
    const portions: MetricSource[] = [
      { collect: (sink) => collectAuthFailures(sink, this.#otherAuthFailures, { tenant: OTHER_TENANTS }) },
    ]
    for (let i = 0; i < tenants.length; i += PORTION) {
      portions.push({ collect: (sink) => collectTenants(sink, tenants.slice(i, i + PORTION)) })
    }
    return portions
  }

  #find(tenant: string): Traffic {
    const name = this.#byTenant.has(tenant) || this.#byTenant.size < this.#tenantsMax ? tenant : OTHER_TENANTS
    let traffic = this.#byTenant.get(name)
    if (traffic === undefined) this.#byTenant.set(name, (traffic = new Traffic()))
    traffic.quietTicks = 0
    return traffic
  }
}

/** A figure appears with its first count: most tenants use few of them. */
function collectTenants(sink: MetricSink, tenants: readonly (readonly [string, Traffic])[]): void {
  for (const [tenant, traffic] of tenants) {
    const labels = { tenant }
    collectConnections(sink, traffic, labels)
    collectAuthFailures(sink, traffic.authFailures, labels)
    collectMessages(sink, traffic, labels)
    collectSubscriptions(sink, traffic, labels)
  }
}

function collectConnections(sink: MetricSink, traffic: Traffic, labels: MetricLabels): void {
  sink.gauge('flockmq_tenant_connections', 'Clients of the tenant connected to this node.', traffic.connections, labels)
  count(sink, 'flockmq_tenant_connects_total', 'Accepted CONNECTs.', traffic.connects, labels)
  count(sink, 'flockmq_tenant_disconnects_total', 'Accepted connections that ended.', traffic.disconnects, labels)
  count(
    sink,
    'flockmq_tenant_read_bytes_total',
    'Bytes read from clients after their CONNECT.',
    traffic.bytesRead,
    labels,
  )
  count(
    sink,
    'flockmq_tenant_written_bytes_total',
    'Bytes written to clients after their CONNACK.',
    traffic.bytesWritten,
    labels,
  )
  const held = 'Bytes held for connections: input not handled yet, output not sent yet.'
  sink.gauge('flockmq_tenant_held_bytes', held, traffic.heldBytes, labels)
  const inFlight = 'Messages of QoS 1 and 2 sent to clients and not acknowledged yet.'
  sink.gauge('flockmq_tenant_in_flight_messages', inFlight, traffic.inFlight, labels)
}

function collectAuthFailures(sink: MetricSink, failures: number, labels: MetricLabels): void {
  const help = 'CONNECTs with wrong credentials or without the right to connect, by the tenant that they named.'
  count(sink, 'flockmq_tenant_auth_failures_total', help, failures, labels)
}

/** No spread that adds a label: Node 20 makes a hidden class for each such object, a megabyte of them a scrape. */
function collectMessages(sink: MetricSink, traffic: Traffic, labels: { tenant: string }): void {
  const { tenant } = labels
  for (let qos = 0; qos < 3; qos++) {
    const ofQos = { tenant, qos: String(qos) }
    count(sink, 'flockmq_tenant_received_messages_total', 'PUBLISH packets of clients.', traffic.received[qos]!, ofQos)
    count(
      sink,
      'flockmq_tenant_received_message_bytes_total',
      'Bytes of these packets.',
      traffic.receivedBytes[qos]!,
      ofQos,
    )
    count(sink, 'flockmq_tenant_sent_messages_total', 'PUBLISH packets to clients.', traffic.sent[qos]!, ofQos)
    count(sink, 'flockmq_tenant_sent_message_bytes_total', 'Bytes of these packets.', traffic.sentBytes[qos]!, ofQos)
  }
  const copies = 'Copies of messages, straight to live subscribers or into queues of persistent sessions.'
  const copyBytes = 'Bytes of these copies: packets, and payloads in queues.'
  const live = { tenant, to: 'subscribers' }
  const queues = { tenant, to: 'queues' }
  count(sink, 'flockmq_tenant_fanout_messages_total', copies, total(traffic.sent) - traffic.sentStored, live)
  count(sink, 'flockmq_tenant_fanout_messages_total', copies, traffic.queued, queues)
  count(sink, 'flockmq_tenant_fanout_bytes_total', copyBytes, total(traffic.sentBytes) - traffic.sentStoredBytes, live)
  count(sink, 'flockmq_tenant_fanout_bytes_total', copyBytes, traffic.queuedBytes, queues)
  count(
    sink,
    'flockmq_tenant_resent_messages_total',
    'Messages sent again to a session that came back.',
    traffic.resent,
    labels,
  )
  const { answers, acknowledgements } = traffic
  count(sink, 'flockmq_tenant_answers_total', 'Publishes of QoS 1 and 2 that were answered.', answers.count, labels)
  count(sink, 'flockmq_tenant_answer_seconds_total', 'How long clients waited for these answers.', answers.sum, labels)
  const samples = 'Messages of QoS 1 and 2 to clients whose acknowledgement was timed: one a connection at a time.'
  count(sink, 'flockmq_tenant_acknowledgements_timed_total', samples, acknowledgements.count, labels)
  count(
    sink,
    'flockmq_tenant_acknowledgement_seconds_total',
    'How long clients took for them.',
    acknowledgements.sum,
    labels,
  )
}

function collectSubscriptions(sink: MetricSink, traffic: Traffic, labels: { tenant: string }): void {
  const { tenant } = labels
  for (const [index, session] of ['transient', 'persistent'].entries()) {
    const ofKind = { tenant, session }
    count(
      sink,
      'flockmq_tenant_subscribes_total',
      'Filters that clients subscribed to.',
      traffic.subscribes[index]!,
      ofKind,
    )
    const seconds = 'How long these filters took to be routed everywhere.'
    count(sink, 'flockmq_tenant_subscribe_seconds_total', seconds, traffic.subscribeSeconds[index]!, ofKind)
    count(
      sink,
      'flockmq_tenant_unsubscribes_total',
      'Filters that clients gave up.',
      traffic.unsubscribes[index]!,
      ofKind,
    )
  }
  const subscriptions = 'Subscriptions on this node that end with their connection.'
  sink.gauge('flockmq_tenant_transient_subscriptions', subscriptions, traffic.subscriptions, labels)
  count(
    sink,
    'flockmq_tenant_retain_sets_total',
    'Messages with RETAIN that clients published.',
    traffic.retained,
    labels,
  )
  count(sink, 'flockmq_tenant_retain_set_bytes_total', 'Bytes of their payloads.', traffic.retainedBytes, labels)
  count(
    sink,
    'flockmq_tenant_retain_reads_total',
    'Subscriptions whose retained messages were read.',
    traffic.retainReads,
    labels,
  )
  count(
    sink,
    'flockmq_tenant_retain_matched_messages_total',
    'Retained messages found for them.',
    traffic.retainMatched,
    labels,
  )
  count(
    sink,
    'flockmq_tenant_retain_matched_bytes_total',
    'Bytes of their payloads.',
    traffic.retainMatchedBytes,
    labels,
  )
}

function count(sink: MetricSink, name: string, help: string, value: number, labels: MetricLabels): void {
  if (value > 0) sink.counter(name, help, value, labels)
}

function total(byQos: readonly number[]): number {
  return byQos[0]! + byQos[1]! + byQos[2]!
}
