import { Type } from '@sinclair/typebox'
import { route } from '../../api/define-route.ts'
import { SLOT_MS, SLOTS_KEPT } from '../../telemetry/history.ts'
import type { Monitor } from './monitor.ts'
import { HISTORY, OVERVIEW } from './schemas.ts'

const SECONDS_MAX = (SLOTS_KEPT * SLOT_MS) / 1_000

/** Routes for the health of the whole cluster and for the history of its traffic. */
export function monitorRoutes(monitor: Monitor) {
  const seconds = Type.Integer({
    minimum: 1,
    maximum: SECONDS_MAX,
    default: SECONDS_MAX,
    description: 'How far back the history goes.',
  })
  return [
    route('GET /overview', {
      role: 'read',
      tag: 'cluster',
      summary: "Show the cluster's health and failure tolerance, and each node's state, load, disk and connectivity.",
      result: OVERVIEW,
      handle: () => monitor.overview(),
    }),
    route('GET /history', {
      role: 'read',
      tag: 'cluster',
      summary: "Return up to an hour of the cluster's connections, message rates, latency, backlog and drops.",
      query: { seconds },
      result: HISTORY,
      handle: ({ query }) => monitor.history(null, query.seconds ?? SECONDS_MAX),
    }),
    route('GET /tenants/{tenant}/history', {
      role: 'read',
      tag: 'tenants',
      summary: "Return up to an hour of a tenant's connections, message rates, latency, backlog and drops.",
      query: { seconds },
      result: HISTORY,
      handle: ({ params, query }) => monitor.history(params.tenant, query.seconds ?? SECONDS_MAX),
    }),
  ]
}
