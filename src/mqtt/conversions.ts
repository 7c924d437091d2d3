/** Converts between the MQTT server's internal client records and the protobuf messages of the Mqtt gRPC service. */
import type { Client, SampleLocalTrafficResponse, SubscribeRequest } from '../rpc/generated/mqtt.ts'
import type { OpenSession } from './lifecycle/open-sessions.ts'
import type { Busy, BusyClient } from './metrics/top-clients.ts'
import type { AdminSubscription } from './session/subscriptions.ts'

export function toClient({ client, connectedAtMs, ...rest }: OpenSession, node = ''): Client {
  return { ...rest, clientId: client, connectedAtMs: Math.floor(connectedAtMs), node }
}

export function fromClient({ clientId, protocol, node: _, ...rest }: Client): OpenSession {
  return { ...rest, client: clientId, protocol: protocol as OpenSession['protocol'] }
}

export function toSample({ clients, slow, tenants }: Busy): SampleLocalTrafficResponse {
  const convert = ({ client, ...rest }: BusyClient) => ({ ...rest, clientId: client })
  return { clients: clients.map(convert), slow: slow.map(convert), tenants }
}

export function fromSample({ clients, slow, tenants }: SampleLocalTrafficResponse): Busy {
  const convert = ({ tenant, clientId, ...rates }: (typeof clients)[number]) => ({ tenant, client: clientId, ...rates })
  return { clients: clients.map(convert), slow: slow.map(convert), tenants: [...tenants] }
}

export function toSubscribeRequest(tenant: string, clientId: string, requested: AdminSubscription): SubscribeRequest {
  const { retainHandling, ...subscription } = requested
  return { tenant, clientId, subscription, retainHandling }
}
