import { Histogram, type MetricLabels, type MetricSink, type MetricSource } from '../../base/metrics.ts'
import type { TenantId } from '../../domain/ids.ts'
import { OTHER_TENANTS } from '../../events/index.ts'
import { ACK_LATENCY_BOUNDS, TrafficCounters } from './traffic-counters.ts'
import { TrafficMeter } from './traffic-meter.ts'
import { addChange, TrafficTotals } from './traffic-totals.ts'

/** Number of tenants whose metrics are collected in one step of a metrics scrape, which takes about 0.1 ms. */
const PORTION = 8
/**
 * When the table of per-tenant metrics is full, a tenant without clients is evicted after this many timer ticks (ten
 * minutes).
 */
const IDLE_TICKS = 2_400

interface Tracked {
  label: string
  traffic: TrafficCounters
  /** How much of `traffic` is in the totals. */
  added: TrafficTotals
}

/**
 * Per-tenant traffic metrics of this node. The first `tenantsMax` tenants get their own label and the rest share one,
 * which bounds cardinality. Idle tenants are evicted to make room for new ones.
 */
export class TenantTraffic implements MetricSource {
  readonly meter: TrafficMeter
  /** Counters for connections whose tenant is not known yet. */
  readonly unknownTenant = this.#create('', null)
  /** Accumulated counters of evicted tenants, so that node totals never decrease. */
  readonly #evicted = new TrafficCounters()
  readonly #tenantsMax: number
  readonly #byTenant = new Map<string, TrafficCounters>()
  readonly #totals = new TrafficTotals()
  /** The counters that have changed since the last tick, or whose gauges were above zero then. */
  #changed: Tracked[] = []
  /** The tick of the last use of each label without clients, oldest first. */
  readonly #idleSince = new Map<string, number>()
  #ticks = 0
  /** Caches the last lookup of a tenant's counters, because consecutive messages usually belong to one tenant. */
  #lastTenant: string | null = null
  #last = this.unknownTenant
  /** Number of authentication failures for tenants that have no metric label of their own. */
  #otherAuthFailures = 0

  constructor(tenantsMax = 1_000, meter = new TrafficMeter(() => 0)) {
    this.meter = meter
    this.#tenantsMax = tenantsMax
  }

  /**
   * Returns a tenant's traffic counters. A tenant with its own metrics label keeps the same object for as long as it
   * has clients. All other tenants share one object, but may get their own on a later call.
   */
  of(tenant: TenantId): TrafficCounters {
    if (tenant !== this.#lastTenant) {
      this.#last = this.#find(tenant)
      this.#lastTenant = tenant
    }
    return this.#last
  }

  /**
   * Counts an authentication failure for the tenant that the client claimed. A client can claim any name, so a failure
   * neither creates metrics for a new tenant nor keeps an idle tenant's metrics from being evicted.
   */
  authFailed(claimed: string): void {
    const traffic = claimed === OTHER_TENANTS ? undefined : this.#byTenant.get(claimed)
    if (traffic === undefined) this.#otherAuthFailures++
    else traffic.authFailures++
  }

  /** The counters by tenant name, including {@link OTHER_TENANTS}. */
  tenants(): ReadonlyMap<string, TrafficCounters> {
    return this.#byTenant
  }

  /** Returns the current totals of this process. Unlike {@link sum}, it visits no idle tenant. */
  totals(): Readonly<TrafficTotals> {
    for (const { traffic, added } of this.#changed) addChange(this.#totals, added, traffic)
    return this.#totals
  }

  /** Sums one counter over all tenants. */
  sum(counter: (traffic: TrafficCounters) => number): number {
    let sum = counter(this.unknownTenant) + counter(this.#evicted)
    for (const traffic of this.#byTenant.values()) sum += counter(traffic)
    return sum
  }

  /** Returns the sum over all tenants of the latency histogram that `durations` selects. */
  merged(durations: (traffic: TrafficCounters) => Histogram): Histogram {
    const merged = new Histogram(ACK_LATENCY_BOUNDS)
    merged.add(durations(this.#evicted))
    for (const traffic of this.#byTenant.values()) merged.add(durations(traffic))
    return merged
  }

  /**
   * Called after each periodic pass over all connections. Updates the gauges from the totals of that pass, and evicts
   * the metrics of idle tenants.
   */
  endTick(): void {
    this.#ticks++
    // Forget which tenant was looked up last. Only an uncached lookup marks a tenant as active, so a busy tenant that
    // stayed cached would seem idle.
    this.#lastTenant = null
    const changed = this.#changed
    this.#changed = []
    for (const { label, traffic, added } of changed) {
      traffic.heldBytes = traffic.countedBytes
      traffic.inFlight = traffic.countedInFlight
      traffic.countedBytes = traffic.countedInFlight = 0
      addChange(this.#totals, added, traffic)
      traffic.markUnchanged()
      if (traffic.heldBytes + traffic.inFlight > 0) traffic.markChanged()
      if (this.#byTenant.get(label) !== traffic) continue
      this.#idleSince.delete(label)
      if (traffic.connections === 0) this.#idleSince.set(label, this.#ticks)
    }
    if (this.#byTenant.size < this.#tenantsMax) return
    for (const [label, since] of this.#idleSince) {
      if (this.#ticks - since < IDLE_TICKS) break
      this.forget(label)
    }
  }

  /** Drops the counters of a deleted or idle tenant. The node's totals keep them. */
  forget(tenant: string): void {
    const traffic = this.#byTenant.get(tenant)
    if (traffic !== undefined) this.#evicted.add(traffic)
    this.#byTenant.delete(tenant)
    this.#idleSince.delete(tenant)
    this.#lastTenant = null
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

  #find(tenant: string): TrafficCounters {
    const name = this.#byTenant.has(tenant) || this.#byTenant.size < this.#tenantsMax ? tenant : OTHER_TENANTS
    let traffic = this.#byTenant.get(name)
    if (traffic === undefined) this.#byTenant.set(name, (traffic = this.#create(name, this.meter)))
    traffic.markChanged()
    return traffic
  }

  #create(label: string, meter: TrafficMeter | null): TrafficCounters {
    const traffic = new TrafficCounters(meter, () => this.#changed.push(tracked))
    const tracked: Tracked = { label, traffic, added: new TrafficTotals() }
    return traffic
  }
}

/**
 * Reports the metrics of these tenants. Counters are omitted while they are zero, because most tenants use only a few
 * of them.
 */
function collectTenants(sink: MetricSink, tenants: readonly (readonly [string, TrafficCounters])[]): void {
  for (const [tenant, traffic] of tenants) {
    const labels = { tenant }
    collectConnections(sink, traffic, labels)
    collectAuthFailures(sink, traffic.authFailures, labels)
    collectMessages(sink, traffic, labels)
    collectSubscriptions(sink, traffic, labels)
  }
}

function collectConnections(sink: MetricSink, traffic: TrafficCounters, labels: MetricLabels): void {
  sink.gauge('flockmq_tenant_connections', 'Clients of the tenant connected to this node.', traffic.connections, labels)
  count(sink, 'flockmq_tenant_connects_total', 'Accepted CONNECTs.', traffic.connects, labels)
  count(
    sink,
    'flockmq_tenant_disconnects_total',
    'Client connections that closed after their CONNECT had been accepted.',
    traffic.disconnects,
    labels,
  )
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
  const held =
    'Memory that clients hold, as in flockmq_mqtt_held_bytes. A message counts for each client that waits for it.'
  sink.gauge('flockmq_tenant_held_bytes', held, traffic.heldBytes, labels)
  const inFlight = 'QoS 1 and 2 messages sent to clients and not acknowledged yet.'
  sink.gauge('flockmq_tenant_in_flight_messages', inFlight, traffic.inFlight, labels)
}

function collectAuthFailures(sink: MetricSink, failures: number, labels: MetricLabels): void {
  const help = 'CONNECTs refused for bad credentials or missing authorization, by claimed tenant.'
  count(sink, 'flockmq_tenant_auth_failures_total', help, failures, labels)
}

/** Reports a tenant's message counters to the metrics sink. */
function collectMessages(sink: MetricSink, traffic: TrafficCounters, labels: { tenant: string }): void {
  const { tenant } = labels
  for (let qos = 0; qos < 3; qos++) {
    const ofQos = { tenant, qos: String(qos) }
    count(sink, 'flockmq_tenant_received_messages_total', 'PUBLISH packets received.', traffic.received[qos]!, ofQos)
    count(
      sink,
      'flockmq_tenant_received_message_bytes_total',
      'Bytes of PUBLISH packets received from clients.',
      traffic.receivedBytes[qos]!,
      ofQos,
    )
    count(sink, 'flockmq_tenant_sent_messages_total', 'PUBLISH packets sent.', traffic.sent[qos]!, ofQos)
    count(
      sink,
      'flockmq_tenant_sent_message_bytes_total',
      'Bytes of PUBLISH packets sent.',
      traffic.sentBytes[qos]!,
      ofQos,
    )
  }
  const copies =
    'Copies of published messages, one per receiver: delivered directly or queued for a persistent session.'
  const copyBytes =
    'Bytes of the per-receiver copies of messages: whole packets if delivered directly, payloads if queued.'
  const live = { tenant, to: 'subscribers' }
  const queues = { tenant, to: 'queues' }
  count(sink, 'flockmq_tenant_fanout_messages_total', copies, total(traffic.sent) - traffic.sentStored, live)
  count(sink, 'flockmq_tenant_fanout_messages_total', copies, traffic.queued, queues)
  count(sink, 'flockmq_tenant_fanout_bytes_total', copyBytes, total(traffic.sentBytes) - traffic.sentStoredBytes, live)
  count(sink, 'flockmq_tenant_fanout_bytes_total', copyBytes, traffic.queuedBytes, queues)
  count(
    sink,
    'flockmq_tenant_resent_messages_total',
    'Messages retransmitted after a session resumed.',
    traffic.resent,
    labels,
  )
  const { publishLatency, acknowledgements } = traffic
  count(
    sink,
    'flockmq_tenant_answers_total',
    'QoS 1 and 2 publishes that were acknowledged or refused.',
    publishLatency.count,
    labels,
  )
  count(
    sink,
    'flockmq_tenant_answer_seconds_total',
    'Total time that publishers waited for PUBACK or PUBREC.',
    publishLatency.sum,
    labels,
  )
  const samples = 'Outgoing QoS 1 and 2 messages whose acknowledgement latency was sampled.'
  count(sink, 'flockmq_tenant_acknowledgements_timed_total', samples, acknowledgements.count, labels)
  count(
    sink,
    'flockmq_tenant_acknowledgement_seconds_total',
    'Total time that clients took to acknowledge a sample of outgoing QoS 1 and 2 messages.',
    acknowledgements.sum,
    labels,
  )
}

function collectSubscriptions(sink: MetricSink, traffic: TrafficCounters, labels: { tenant: string }): void {
  const { tenant } = labels
  for (const [index, session] of ['transient', 'persistent'].entries()) {
    const ofKind = { tenant, session }
    count(
      sink,
      'flockmq_tenant_subscribes_total',
      'Topic filters that clients subscribed to.',
      traffic.subscribes[index]!,
      ofKind,
    )
    const seconds = 'Total time taken to add new subscriptions to the routing table.'
    count(sink, 'flockmq_tenant_subscribe_seconds_total', seconds, traffic.subscribeSeconds[index]!, ofKind)
    count(
      sink,
      'flockmq_tenant_unsubscribes_total',
      'Topic filters that clients unsubscribed from.',
      traffic.unsubscribes[index]!,
      ofKind,
    )
  }
  const subscriptions = 'Subscriptions of clean sessions on this node.'
  sink.gauge('flockmq_tenant_transient_subscriptions', subscriptions, traffic.subscriptions, labels)
  count(
    sink,
    'flockmq_tenant_retain_sets_total',
    'Messages with RETAIN that clients published.',
    traffic.retained,
    labels,
  )
  count(
    sink,
    'flockmq_tenant_retain_set_bytes_total',
    'Payload bytes of messages published with RETAIN.',
    traffic.retainedBytes,
    labels,
  )
  count(
    sink,
    'flockmq_tenant_retain_reads_total',
    'Retained message lookups for new subscriptions.',
    traffic.retainReads,
    labels,
  )
  count(
    sink,
    'flockmq_tenant_retain_matched_messages_total',
    'Retained messages matched by new subscriptions.',
    traffic.retainMatched,
    labels,
  )
  count(
    sink,
    'flockmq_tenant_retain_matched_bytes_total',
    'Payload bytes of retained messages matched by new subscriptions.',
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
