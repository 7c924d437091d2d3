import { DIAGNOSTICS_PROTO, type DiagnosticsRpc } from '../../../rpc/generated/diagnostics.ts'
import type { ServiceClient, ServiceDefinition, ServiceHost } from '../../../rpc/index.ts'
import type { LegacyControl } from '../../../rpc/legacy-control.ts'
import { legacyDiagnosticsAdapter } from './legacy.ts'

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

/**
 * Creates a client of the diagnostics service.
 * @param control the channel used to reach nodes of older releases, which do not have this gRPC service
 */
export function diagnosticsClient(host: ServiceHost, control: Pick<LegacyControl, 'request'>): DiagnosticsClient {
  return host.client(DIAGNOSTICS_SERVICE, legacyDiagnosticsAdapter(control))
}
