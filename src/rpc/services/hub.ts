import { assert } from '../../base/assert.ts'
import { type ClientParts, ClusterServiceClient } from './client.ts'
import type { CallFence, ServiceClient, ServiceDefinition, ServiceHost } from './contract.ts'
import { type Handler, handlerOf, type Method, methodsOf } from './method.ts'

export interface HubParts extends Omit<ClientParts, 'localHandler'> {
  /** Makes a method available to callers outside this process. */
  expose?: (method: Method, handler: Handler) => void
}

/**
 * Holds this node's RPC service implementations, and creates clients for the services. A client calls a local
 * implementation directly, and reaches other nodes over the network.
 */
export class ServiceHub implements ServiceHost {
  /** Null until this process has opened its copy of the cluster metadata. */
  fence: CallFence | null = null
  readonly #parts: HubParts
  /** The handlers of the RPC methods that this process serves, keyed by the method's gRPC path. */
  readonly #handlers = new Map<string, Handler>()

  constructor(parts: HubParts) {
    this.#parts = parts
  }

  serve<Server>(service: ServiceDefinition<Server>, server: NoInfer<Server>): void {
    for (const method of methodsOf(service)) {
      assert(!this.#handlers.has(method.path), `${method.service} is already served`)
      const handler = handlerOf(server, method)!
      this.#handlers.set(method.path, handler)
      this.#parts.expose?.(method, (request, call) => {
        const refusal = call.from && this.fence?.callRefusal(call.from, request)
        if (refusal) throw refusal
        return handler(request, call)
      })
    }
  }

  client<Server>(service: ServiceDefinition<Server>): ServiceClient<Server> {
    const localHandler = ({ path }: Method) => this.#handlers.get(path) ?? null
    return new ClusterServiceClient(service, { ...this.#parts, localHandler })
  }
}
