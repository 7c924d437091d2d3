import { BrokerError } from '../base/errors.ts'
import type { ConnectorDriver, ConnectorTypeName } from './contract.ts'

/**
 * The driver of each connector type is imported on first use, so that a node loads only the libraries of the connectors
 * that it runs.
 */
const DRIVERS: Partial<Record<ConnectorTypeName, () => Promise<ConnectorDriver>>> = {
  http: async () => (await import('./http/driver.ts')).httpDriver,
  kafka: async () => (await import('./kafka/driver.ts')).kafkaDriver,
  mqtt: async () => (await import('./mqtt/driver.ts')).mqttDriver,
}

export async function loadDriver(type: ConnectorTypeName): Promise<ConnectorDriver> {
  const load = DRIVERS[type]
  if (load === undefined)
    throw new BrokerError('INVALID_ARGUMENT', `This node does not support the connector type ${type}`)
  return load()
}
