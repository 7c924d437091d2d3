import { BrokerError } from '../../../../src/base/errors.ts'
import type { Clock } from '../../../../src/base/time/clock.ts'
import type { Member } from '../../../../src/cluster/member-list.ts'
import { NodeNames } from '../../../../src/cluster/node-names.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import {
  MQTT_SERVICE,
  MqttServiceClient,
  type MqttServiceParts,
  MqttServiceServer,
} from '../../../../src/mqtt/index.ts'
import type { CallContext, ServiceHost } from '../../../../src/rpc/index.ts'
import type { ControlHandler, ControlRequest, LegacyControl } from '../../../../src/rpc/legacy-control.ts'
import { InProcessServices } from '../../rpc/service-rig.ts'

export interface LocalAdminNode {
  control: LegacyControl
  services: ServiceHost
  names: NodeNames
  roles: string[]
  /** Overrides what gossip reports about the node. */
  member?: Partial<Member>
  /** While false, requests to the node fail. */
  up: boolean
  /** Response time in ms, by request type or method (default: 0). */
  takesMs: Record<string, number>
}

/** Creates nodes that exchange admin requests as JSON, and service calls without sockets. Node `n1` has the id `id-n1`. */
export function localAdminCluster(...names: string[]): LocalAdminNode[] {
  const nodes = new Map<string, { node: LocalAdminNode; answerers: Map<string, ControlHandler> }>()
  const ask = async (to: NodeId, question: ControlRequest, deadlineMs = 3_000) => {
    const { node, answerers } = nodes.get(to)!
    checkResponds(node, question.ask, deadlineMs)
    return asJson(await answerers.get(question.ask)!(asJson(question) as ControlRequest))
  }
  const members = (own?: string) =>
    names.map((name) => {
      return {
        name,
        id: `id-${name}`,
        self: name === own,
        state: 'alive',
        roles: nodes.get(`id-${name}`)!.node.roles,
        ...nodes.get(`id-${name}`)!.node.member,
      }
    }) as unknown as Member[]
  const network = new InProcessServices(members)
  for (const own of names) {
    const known = () => members(own)
    const answerers = new Map<string, ControlHandler>()
    const handle = (question: string, answerer: ControlHandler) => void answerers.set(question, answerer)
    const control = { handle, request: ask } as unknown as LegacyControl
    const hub = network.hub(`id-${own}`)
    const services: ServiceHost = {
      serve: (service, server) => hub.serve(service, withOutages(node, server)),
      client: (service, legacy) => hub.client(service, legacy),
    }
    const node: LocalAdminNode = {
      control,
      services,
      roles: ['mqtt'],
      names: new NodeNames(known),
      up: true,
      takesMs: {},
    }
    nodes.set(`id-${own}`, { node, answerers })
  }
  return [...nodes.values()].map(({ node }) => node)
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
export function serveMqtt({ services, control }: LocalAdminNode, sessions: object, clock?: Clock): MqttServiceClient {
  const cluster = new MqttServiceClient(services, control)
  const parts = { sessions: { hasBacklog: () => false, ...sessions }, cluster, clock }
  services.serve(MQTT_SERVICE, new MqttServiceServer(parts as unknown as MqttServiceParts))
  return cluster
}

function asJson(value: object): object {
  return JSON.parse(JSON.stringify(value)) as object
}
