import type { MetricSink, MetricSource } from '../base/metrics.ts'
import { OTHER_TENANTS } from '../events/index.ts'
import type { StoredTenants, TenantStored } from '../inbox/index.ts'
import type { RetainStats } from '../retain/index.ts'

/** As many as have their traffic counted by name. */
const TENANTS_MAX = 1_000
/** Tenants read at a time: about 0.1 ms. */
const PORTION = 32

/** What tenants have in the ranges of sessions that this node leads. */
export function storedPortions(stored: StoredTenants, led?: ReadonlySet<string>): MetricSource[] {
  return inPortions([...stored.named(TENANTS_MAX, led)], collectTenant)
}

/** The same of retained messages. */
export function retainedPortions(retained: ReadonlyMap<string, RetainStats>): MetricSource[] {
  const named: [string, RetainStats][] = []
  const others = { topics: 0, bytes: 0 }
  for (const [tenant, has] of retained) {
    if (named.length < TENANTS_MAX) named.push([tenant, has])
    else {
      others.topics += has.topics
      others.bytes += has.bytes
    }
  }
  if (others.topics > 0) named.push([OTHER_TENANTS, others])
  return inPortions(named, collectRetained)
}

function inPortions<Has>(
  tenants: readonly [string, Has][],
  collect: (sink: MetricSink, tenant: string, has: Has) => void,
): MetricSource[] {
  const portions: MetricSource[] = []
  for (let i = 0; i < tenants.length; i += PORTION) {
    const portion = tenants.slice(i, i + PORTION)
    portions.push({
      collect: (sink) => {
        for (const [tenant, has] of portion) collect(sink, tenant, has)
      },
    })
  }
  return portions
}

function collectTenant(sink: MetricSink, tenant: string, has: TenantStored): void {
  const gauge = (name: string, help: string, value: number) => sink.gauge(name, help, value, { tenant })
  gauge('flockmq_tenant_sessions', 'Persistent sessions of the tenant, where their range is led', has.sessions)
  gauge('flockmq_tenant_queued_messages', 'Messages in their queues', has.messages)
  gauge('flockmq_tenant_queued_bytes', 'Bytes in their queues', has.bytes)
  gauge('flockmq_tenant_persistent_subscriptions', 'Their subscriptions', has.subscriptions)
  const members = 'Those of them that share a subscription, once for each'
  gauge('flockmq_tenant_shared_subscriptions', members, has.members)
}

function collectRetained(sink: MetricSink, tenant: string, { topics, bytes }: RetainStats): void {
  const help = 'Retained messages of the tenant, where their range is led'
  sink.gauge('flockmq_tenant_retain_topics', help, topics, { tenant })
  sink.gauge('flockmq_tenant_retain_bytes', 'Their bytes', bytes, { tenant })
}
