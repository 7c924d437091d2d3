import type { NodeId } from '../../domain/ids.ts'
import type { ConnectorControl, ConnectorDefinition, ConnectorQueues } from '../contract.ts'
import { type CatalogOptions, ConnectorCatalog } from './catalog.ts'
import { ConnectorOperations, type ControlOptions } from './control.ts'
import { ConnectorManager, type ManagerOptions } from './manager.ts'

export type { ConnectorManager }

export interface ConnectorsOptions
  extends Omit<CatalogOptions, 'queues'>,
    Pick<ManagerOptions, 'startRunner' | 'nodes' | 'peers' | 'states'>,
    Pick<ControlOptions, 'test' | 'nodeName'> {
  self: NodeId
  /** The `connectors` section of this node's configuration. */
  definitions: Readonly<Record<string, ConnectorDefinition>>
  queues: Pick<ConnectorQueues, 'ensure' | 'retryDeadLetter' | 'remove' | 'backlog' | 'setConnectors'>
}

/** Creates this node's connector manager, and the connector operations that the admin API calls. */
export function createConnectors(options: ConnectorsOptions): { manager: ConnectorManager; control: ConnectorControl } {
  const catalog = new ConnectorCatalog(options)
  const manager = new ConnectorManager({ ...options, catalog })
  manager.reconfigure(options.definitions)
  return { manager, control: new ConnectorOperations({ ...options, catalog, manager }) }
}
