/** Names the subscribers whose filters almost match a topic, for `flockmq explain`. */

import type { Static } from '@sinclair/typebox'
import { BrokerError } from '../../base/errors.ts'
import type { NodeId, TenantId } from '../../domain/ids.ts'
import type { MqttServiceClient } from '../../mqtt/index.ts'
import type { DistRpc, FindNearMissesRequest, Route } from '../../rpc/generated/dist.ts'
import type { Stub } from '../../rpc/index.ts'
import { DIFFERENCES, type EXPLANATION } from './schemas.ts'

type NearMiss = NearMisses['nearMisses'][number]

export type NearMisses = Pick<Static<typeof EXPLANATION>, 'nearMisses' | 'nearMissesComplete'>

interface Clients {
  dist: Pick<Stub<DistRpc>, 'findNearMisses'>
  mqtt: Pick<MqttServiceClient, 'subscribers'>
}

/** Maximum clean sessions that are named for one filter on one node. */
const CLIENTS_MAX = 3

export async function findNearMisses({ dist, mqtt }: Clients, request: FindNearMissesRequest): Promise<NearMisses> {
  // A node that does not respond must not fail the rest of the explanation.
  const response = await dist.findNearMisses(request).catch((error) => {
    if (error instanceof BrokerError) return { nearMisses: [], complete: false }
    throw error
  })
  let { complete } = response
  const clientsOf = async (node: string, tenant: string, filter: string) => {
    const { subscribers } = await mqtt.subscribers(node as NodeId, tenant as TenantId, [filter], CLIENTS_MAX)
    const { total = Number.POSITIVE_INFINITY, clients = [] } = subscribers?.[0] ?? {}
    if (total > clients.length) complete = false
    return clients.map((name) => ({ kind: 'client', name }) as const)
  }
  const named = await Promise.all(
    response.nearMisses.map(async ({ tenant, route, leadingSlash, letterCase }): Promise<NearMiss[]> => {
      const { filter, node } = route!
      const applies = { tenant: tenant !== request.tenant, 'leading-slash': leadingSlash, 'letter-case': letterCase }
      const differences = DIFFERENCES.filter((difference) => applies[difference])
      const receivers = node === null ? [receiverOf(route!)] : await clientsOf(node.nodeId, tenant, filter)
      return receivers.map((receiver) => ({ tenant, filter, differences, ...receiver }))
    }),
  )
  // A group has a route for each node, and a connector for each partition.
  const distinct = new Map(named.flat().map((each) => [JSON.stringify(each), each]))
  return { nearMisses: [...distinct.values()], nearMissesComplete: complete }
}

function receiverOf({ session, group, connector, stream, plugin }: Route): Pick<NearMiss, 'kind' | 'name'> {
  if (session !== null) return { kind: 'client', name: session.clientId }
  if (group !== null) return { kind: 'group', name: group.group }
  if (connector !== null) return { kind: 'connector', name: connector.name }
  if (stream !== null) return { kind: 'stream', name: stream.name }
  return { kind: 'plugin', name: `${plugin?.broker}: ${plugin?.receiver}` }
}
