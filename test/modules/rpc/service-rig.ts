import { type Clock, systemClock, systemRandom } from '../../../src/base/time/clock.ts'
import type { Member } from '../../../src/cluster/member-list.ts'
import type { ServiceInstance } from '../../../src/rpc/index.ts'
import { EVERY_NODE } from '../../../src/rpc/services/client.ts'
import { ServiceHub } from '../../../src/rpc/services/hub.ts'
import { invokeStream, invokeUnary } from '../../../src/rpc/services/invoke.ts'
import type { Handler, Method } from '../../../src/rpc/services/method.ts'
import { typesOf, withDefaults } from '../../../src/rpc/services/schema.ts'
import { type CallLimits, NotExecutedError } from '../../../src/rpc/services/transport.ts'

/** The service hubs of several nodes, connected without sockets. A node that lacks a method acts like an older release. */
export class InProcessServices {
  /** The ids of the nodes that are announced as draining. */
  readonly draining = new Set<string>()
  readonly #handlers = new Map<string, Handler>()
  readonly #members: () => readonly Member[]
  readonly #clock: Clock

  constructor(members: () => readonly Member[], clock: Clock = systemClock) {
    this.#members = members
    this.#clock = clock
  }

  /** Creates the hub of the member with this id. */
  hub(id: string): ServiceHub {
    const clock = this.#clock
    const invocation = (node: Member, method: Method, given: object, limits: CallLimits) => {
      const handler = this.#handlers.get(node.id + method.path)
      if (handler === undefined) throw new NotExecutedError(`${method.path} is not served here`)
      return { ...limits, method, handler, request: withDefaults(typesOf(method).request, given), caller: null, clock }
    }
    return new ServiceHub({
      members: () => this.#members().map((member) => ({ ...member, version: '1', self: member.id === id })),
      registry: {
        instances: (service) =>
          this.#members()
            .filter(({ roles }) => service === EVERY_NODE || roles.includes(service))
            .map(({ id: node }) => ({ node, draining: this.draining.has(node) }) as ServiceInstance),
      },
      transport: {
        unary: async (...call) => await invokeUnary(invocation(...call)),
        stream: (...call) => invokeStream(invocation(...call)),
      },
      expose: ({ path }, handler) => void this.#handlers.set(id + path, handler),
      clock,
      random: systemRandom,
    })
  }
}
