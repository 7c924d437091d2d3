import { createHash } from 'node:crypto'
import type { Connector, ConnectorDefinition } from '../contract.ts'
import { hasRemoteSession, isBridge, type MqttDefinition } from './definition.ts'

/**
 * A bridge opens several connections to the remote broker, numbered by `partition`. This returns the client id of one
 * of them. The default id has at most 23 letters and digits, a form that every broker must accept [MQTT-3.1.3-5].
 */
export function clientIdOf(connector: Connector<MqttDefinition>, clusterId: string, partition: number): string {
  const { tenant, name, originCluster, definition } = connector
  const { clientId } = definition
  if (clientId !== null) return partition === 0 ? clientId : `${clientId}-${partition}`
  const hash = createHash('sha256').update(JSON.stringify([originCluster ?? clusterId, tenant, name]))
  return `flockmq${hash.digest('hex').slice(0, 13)}p${partition}`
}

/**
 * Whether a connector has a session at the remote broker that only its default client id can resume. A backup then
 * records the cluster that the id is derived from.
 */
export function hasDerivedSession(definition: ConnectorDefinition): boolean {
  return isBridge(definition) && definition.clientId === null && hasRemoteSession(definition)
}
