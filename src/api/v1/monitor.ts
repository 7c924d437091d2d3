import type { Monitor } from '../../admin/monitor/monitor.ts'
import { SLOT_MS, SLOTS_KEPT } from '../../telemetry/history.ts'
import type { ApiRoute } from '../index.ts'
import { HISTORY, OVERVIEW } from './cluster-schemas.ts'
import { tenantOf } from './sessions.ts'

const SECONDS_MAX = (SLOTS_KEPT * SLOT_MS) / 1_000

/** Routes for the health of the whole cluster and for the history of its traffic. */
export function monitorRoutes(monitor: Monitor): ApiRoute[] {
  const seconds = {
    type: 'integer',
    minimum: 1,
    maximum: SECONDS_MAX,
    default: SECONDS_MAX,
    description: 'How far back the history goes.',
  }
  const history = { method: 'GET', role: 'read', query: { seconds }, result: HISTORY } as const
  return [
    {
      method: 'GET',
      path: '/overview',
      role: 'read',
      tag: 'cluster',
      summary: "Show the cluster's health and failure tolerance, and each node's state, load, disk and connectivity.",
      result: OVERVIEW,
      handle: () => monitor.overview(),
    },
    {
      ...history,
      path: '/history',
      tag: 'cluster',
      summary: "Return up to an hour of the cluster's connections, message rates, latency, backlog and drops.",
      handle: ({ query }) => monitor.history(null, Number(query.seconds ?? SECONDS_MAX)),
    },
    {
      ...history,
      path: '/tenants/:tenant/history',
      tag: 'tenants',
      summary: "Return up to an hour of a tenant's connections, message rates, latency, backlog and drops.",
      handle: ({ params, query }) => monitor.history(tenantOf(params), Number(query.seconds ?? SECONDS_MAX)),
    },
  ]
}
