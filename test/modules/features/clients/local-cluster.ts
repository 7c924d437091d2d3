import { BrokerError } from '../../../../src/base/errors.ts'
import type { Clock } from '../../../../src/base/time/clock.ts'
import type { Member } from '../../../../src/cluster/member-list.ts'
import { NodeNames } from '../../../../src/cluster/node-names.ts'
import {
  MQTT_SERVICE,
  MqttServiceClient,
  type MqttServiceParts,
  MqttServiceServer,
} from '../../../../src/mqtt/index.ts'
import type { CallContext, ServiceHost } from '../../../../src/rpc/index.ts'
import { InProcessServices } from '../../rpc/service-rig.ts'

export interface LocalAdminNode {
  services: ServiceHost
  names: NodeNames
  roles: string[]
  /** Overrides what gossip reports about the node. */
  member?: Partial<Member>
  /** While false, requests to the node fail. */
  up: boolean
  /** Response time in ms, by method (default: 0). */
  takesMs: Record<string, number>
}

/** Creates nodes that exchange service calls without sockets. Node `n1` has the id `id-n1`. */
export function localAdminCluster(...names: string[]): LocalAdminNode[] {
  const nodes = new Map<string, LocalAdminNode>()
  const members = (own?: string) =>
    names.map((name) => {
      return {
        name,
        id: `id-${name}`,
        self: name === own,
        state: 'alive',
        roles: nodes.get(`id-${name}`)!.roles,
        ...nodes.get(`id-${name}`)!.member,
      }
    }) as unknown as Member[]
  const network = new InProcessServices(members)
  for (const own of names) {
    const known = () => members(own)
    const hub = network.hub(`id-${own}`)
    const services: ServiceHost = {
      serve: (service, server) => hub.serve(service, withOutages(node, server)),
      client: (service) => hub.client(service),
    }
    const node: LocalAdminNode = {
      services,
      roles: ['mqtt'],
      names: new NodeNames(known),
      up: true,
      takesMs: {},
    }
    nodes.set(`id-${own}`, node)
  }
  return [...nodes.values()]
}

function checkResponds({ up, takesMs }: LocalAdminNode, operation: string, deadlineMs: number): void {
  if (!up) throw new BrokerError('UNAVAILABLE', 'it is away')
  if ((takesMs[operation] ?? 0) > deadlineMs) throw new BrokerError('TIMEOUT', 'No answer in time')
}

/** Wraps a server so that its methods obey the node's `up` and `takesMs`. */
function withOutages<Server>(node: LocalAdminNode, server: Server): Server {
  const methods = server as Record<string, (request: object, call: CallContext) => unknown>
  return new Proxy(methods, {
    get: (_, method: string) => (request: object, call: CallContext) => {
      checkResponds(node, method, call.deadlineMs)
      return methods[method]!(request, call)
    },
  }) as Server
}

/** Serves Mqtt on a node whose connected clients are `sessions`, and returns the node's client for it. */
export function serveMqtt({ services }: LocalAdminNode, sessions: object, clock?: Clock): MqttServiceClient {
  const cluster = new MqttServiceClient(services)
  const parts = { sessions: { hasBacklog: () => false, ...sessions }, cluster, clock }
  services.serve(MQTT_SERVICE, new MqttServiceServer(parts as unknown as MqttServiceParts))
  return cluster
}
