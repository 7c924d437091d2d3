import type { ConnectorControl } from '../../connectors/contract.ts'
import { CONNECTORS_PROTO, type ConnectorsRpc } from '../../rpc/generated/connectors.ts'
import type { ServiceClient, ServiceDefinition } from '../../rpc/index.ts'

export const CONNECTORS_SERVICE: ServiceDefinition<ConnectorsRpc> = {
  proto: CONNECTORS_PROTO,
  role: 'mqtt',
  methods: { listLocalPartitions: { access: 'node', idempotent: true } },
}

export type ConnectorsClient = ServiceClient<ConnectorsRpc>

/** Serves flockmq.node.v1.Connectors. Every response covers only this node. */
export function connectorsServer(control: Pick<ConnectorControl, 'localStatus'>): ConnectorsRpc {
  return {
    listLocalPartitions: async ({ tenant, name }) => ({
      partitions: control
        .localStatus()
        .filter((status) => (tenant === null || status.tenant === tenant) && (name === null || status.name === name)),
    }),
  }
}
