import { NodeServer, type NodeServerParts } from '../../../../src/features/cluster/node-service/server.ts'
import { NODE_SERVICE } from '../../../../src/features/cluster/node-service/service.ts'
import type { ServiceHost } from '../../../../src/rpc/index.ts'

/** Serves the Node service with only the parts that a test needs. Returns the server, whose methods a test may replace. */
export function serveNode(services: ServiceHost, parts: Partial<NodeServerParts>): NodeServer {
  const server = new NodeServer(parts as NodeServerParts)
  const methods = server as unknown as Record<string, (...call: unknown[]) => unknown>
  const current = new Proxy(server, {
    get:
      (_, name: string) =>
      (...call: unknown[]) =>
        methods[name]!(...call),
  })
  services.serve(NODE_SERVICE, current)
  return server
}
