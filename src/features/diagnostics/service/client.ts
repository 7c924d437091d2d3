import { DIAGNOSTICS_PROTO, type DiagnosticsRpc } from '../../../rpc/generated/diagnostics.ts'
import type { ServiceClient, ServiceDefinition, ServiceHost } from '../../../rpc/index.ts'

const BETWEEN_NODES = { access: 'node', idempotent: true } as const

export const DIAGNOSTICS_SERVICE: ServiceDefinition<DiagnosticsRpc> = {
  proto: DIAGNOSTICS_PROTO,
  role: null,
  methods: {
    beginTrace: BETWEEN_NODES,
    readTrace: BETWEEN_NODES,
    endTrace: BETWEEN_NODES,
    listTraces: BETWEEN_NODES,
    listStoredTenants: BETWEEN_NODES,
    searchClients: BETWEEN_NODES,
    searchSubscriptions: BETWEEN_NODES,
    describeClients: BETWEEN_NODES,
    listQueueDrops: BETWEEN_NODES,
    listRecentEvents: BETWEEN_NODES,
  },
}

export type DiagnosticsClient = ServiceClient<DiagnosticsRpc>

export function diagnosticsClient(host: ServiceHost): DiagnosticsClient {
  return host.client(DIAGNOSTICS_SERVICE)
}
