import type { MetricSink } from '../../base/metrics.ts'
import type { DistService } from '../../dist/index.ts'
import { nameRoute, reconcileRoutes } from '../../dist/store/reconcile.ts'
import { readRoute } from '../../dist/store/schema.ts'
import type { TenantId } from '../../domain/ids.ts'
import { TenantWalk } from '../../kv/client/tenant-walk.ts'
import type { FeatureDescriptor } from '../descriptor.ts'
import type { TenantData } from '../tenant/deletion/tenant-data.ts'

const PAGE = { limit: 500, bytesMax: 256 * 1024 }

export const distFeature = {
  keySpace: {
    name: 'dist',
    nameRecord: nameRoute,
    reconcile: reconcileRoutes,
    // Every other route is implied by a connection, a session or a definition.
    isUserData: (key, value) => readRoute(key, value).receiver.kind === 'plugin',
  },
  open: ({ dist }) => ({ tenantData: tenantRoutes(dist), collect: (sink) => collect(sink, dist) }),
} satisfies FeatureDescriptor

function collect(sink: MetricSink, dist: DistService): void {
  const routes = dist.stats()
  sink.gauge(
    'flockmq_dist_routes',
    'Routes (a topic filter with its receiver) in the subscription routing table',
    routes.routes,
  )
  sink.gauge('flockmq_dist_filters', 'Distinct topic filters in the subscription routing table', routes.filters)
  sink.gauge('flockmq_dist_trie_bytes', 'Approximate memory of the subscription routing table', routes.trieBytes)
  sink.gauge('flockmq_dist_cache_topics', 'Topics whose matching subscriptions are cached', routes.cacheEntries)
  sink.counter('flockmq_dist_cache_hits_total', 'Subscription lookups answered from the cache', routes.cacheHits)
  sink.counter(
    'flockmq_dist_cache_misses_total',
    'Subscription lookups computed because the topic was not cached',
    routes.cacheMisses,
  )
  sink.counter(
    'flockmq_dist_cache_invalidations_total',
    'Cached subscription lookups invalidated by a subscription change',
    routes.invalidations,
  )
  const { publishesWaiting, publishesWaited, publishesRefused } = routes
  const waiting =
    "QoS 1 and 2 publishes waiting for the match lease confirming that this node's copy of the subscriptions is current"
  sink.gauge('flockmq_dist_publishes_waiting', waiting, publishesWaiting)
  sink.counter(
    'flockmq_dist_publishes_waited_total',
    "Publishes that waited for the match lease confirming that this node's copy of the subscriptions is current",
    publishesWaited,
  )
  sink.counter(
    'flockmq_dist_publishes_refused_total',
    'Publishes rejected because this node could not confirm that its copy of the subscriptions is current',
    publishesRefused,
  )
}

function tenantRoutes(dist: Pick<DistService, 'routes' | 'change'>): TenantData {
  const read = (tenant: TenantId, after: string | null) =>
    dist.routes(tenant, after === null ? PAGE : { ...PAGE, after })
  const walk = new TenantWalk<string>(async (tenant, after) => {
    const { routes, next } = await read(tenant, after)
    await Promise.all(routes.map((route) => dist.change({ ...route, op: 'remove' })))
    return next
  })
  return {
    async count(tenant) {
      let routes = 0
      for (let page = await read(tenant, null); ; page = await read(tenant, page.next)) {
        routes += page.routes.length
        if (page.next === null) return { routes }
      }
    },
    remove: (tenant) => walk.advance(tenant),
    forget: (tenant) => walk.forget(tenant),
  }
}
