import type { MetricSink, MetricSource } from '../base/metrics.ts'
import { OTHER_TENANTS } from '../events/index.ts'
import type { InboxUsage, InboxUsageByTenant } from '../inbox/index.ts'
import type { RetainStats } from '../retain/index.ts'

/** The number of tenants whose metrics are collected in one step of a scrape, which takes about 0.1 ms. */
const PORTION = 32

/** Returns per-tenant metrics of the stored sessions in the ranges that this node leads. */
export function storedPortions(
  stored: InboxUsageByTenant,
  led: ReadonlySet<string>,
  tenantsMax: number,
): MetricSource[] {
  return inPortions([...stored.named(tenantsMax, led)], collectTenant)
}

/** Returns per-tenant metrics of retained messages. */
export function retainedPortions(retained: ReadonlyMap<string, RetainStats>, tenantsMax: number): MetricSource[] {
  const named: [string, RetainStats][] = []
  const others = { topics: 0, bytes: 0 }
  for (const [tenant, usage] of retained) {
    if (named.length < tenantsMax) named.push([tenant, usage])
    else {
      others.topics += usage.topics
      others.bytes += usage.bytes
    }
  }
  if (others.topics > 0) named.push([OTHER_TENANTS, others])
  return inPortions(named, collectRetained)
}

function inPortions<Has>(
  tenants: readonly [string, Has][],
  collect: (sink: MetricSink, tenant: string, usage: Has) => void,
): MetricSource[] {
  const portions: MetricSource[] = []
  for (let i = 0; i < tenants.length; i += PORTION) {
    const portion = tenants.slice(i, i + PORTION)
    portions.push({
      collect: (sink) => {
        for (const [tenant, usage] of portion) collect(sink, tenant, usage)
      },
    })
  }
  return portions
}

function collectTenant(sink: MetricSink, tenant: string, usage: InboxUsage): void {
  const gauge = (name: string, help: string, value: number) => sink.gauge(name, help, value, { tenant })
  gauge('flockmq_tenant_sessions', 'Persistent sessions of the tenant in ranges that this node leads', usage.sessions)
  gauge(
    'flockmq_tenant_queued_messages',
    "Messages queued for the tenant's sessions in ranges that this node leads",
    usage.messages,
  )
  gauge(
    'flockmq_tenant_queued_bytes',
    "Bytes queued for the tenant's sessions in ranges that this node leads",
    usage.bytes,
  )
  gauge(
    'flockmq_tenant_persistent_subscriptions',
    "Subscriptions of the tenant's persistent sessions in ranges that this node leads",
    usage.subscriptions,
  )
  const members = "Shared subscriptions of the tenant's persistent sessions in ranges that this node leads"
  gauge('flockmq_tenant_shared_subscriptions', members, usage.members)
}

function collectRetained(sink: MetricSink, tenant: string, { topics, bytes }: RetainStats): void {
  const help = 'Retained messages of the tenant in ranges that this node leads'
  sink.gauge('flockmq_tenant_retain_topics', help, topics, { tenant })
  sink.gauge(
    'flockmq_tenant_retain_bytes',
    "Bytes of the tenant's retained messages in ranges that this node leads",
    bytes,
    { tenant },
  )
}
