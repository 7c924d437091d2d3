import type { NodeId } from '../../../../src/domain/ids.ts'
import { NodeClient } from '../../../../src/features/cluster/node-service/client.ts'
import { legacyNodeAdapter, serveLegacyNodes } from '../../../../src/features/cluster/node-service/legacy.ts'
import { NodeServer, type NodeServerParts } from '../../../../src/features/cluster/node-service/server.ts'
import { NODE_SERVICE } from '../../../../src/features/cluster/node-service/service.ts'
import type { ServiceHost } from '../../../../src/rpc/index.ts'
import type { ControlHandler, ControlRequest } from '../../../../src/rpc/legacy-control.ts'

/** Serves the Node service with only the parts that a test needs. */
export function serveNode(services: ServiceHost, parts: Partial<NodeServerParts>): void {
  services.serve(NODE_SERVICE, new NodeServer(parts as NodeServerParts))
}

/** Returns a client whose calls to nodes without the Node service go to `request`, as JSON control requests. */
export function clientWithLegacy(
  services: ServiceHost,
  request: (node: NodeId, request: ControlRequest) => Promise<object>,
): NodeClient {
  return new NodeClient(services, legacyNodeAdapter({ request }))
}

/** Returns a function that handles the JSON control request of an older node. */
export function legacyHandler(parts: Partial<NodeServerParts>): ControlHandler {
  const handlers = new Map<string, ControlHandler>()
  serveLegacyNodes({ handle: (ask, handler) => void handlers.set(ask, handler) }, parts as NodeServerParts)
  return (request) => handlers.get(request.ask)!(request)
}
