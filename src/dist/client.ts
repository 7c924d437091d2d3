import { DIST_PROTO, type DistRpc } from '../rpc/generated/dist.ts'
import type { ServiceClient, ServiceDefinition, ServiceHost } from '../rpc/index.ts'

/**
 * The RPC deadline for listing subscription routes. A range without a quorum fails the read after a timeout of its own.
 * This deadline is longer, so that the caller gets that more specific error.
 */
const LIST_DEADLINE_MS = 15_000

const READ = { access: 'read', tenantField: 'tenant', idempotent: true } as const

export const DIST_SERVICE: ServiceDefinition<DistRpc> = {
  proto: DIST_PROTO,
  role: 'dist',
  methods: {
    match: READ,
    listRoutes: { ...READ, deadlineMs: LIST_DEADLINE_MS },
    watchRoutes: READ,
    findNearMisses: { access: 'node', idempotent: true },
  },
}

export type DistClient = ServiceClient<DistRpc>

/**
 * Creates a client of the Dist (subscription routing) service. Remote calls go to nodes with the `mqtt` role, because
 * those hold the whole routing table. A node with only the `dist` role would have to forward the call.
 */
export function createDistClient(host: ServiceHost): DistClient {
  return host.client({ ...DIST_SERVICE, role: 'mqtt' })
}
