import { BrokerError } from '../base/errors.ts'
import type { NodeId } from '../base/ids.ts'
import type { Member } from '../cluster/member-list.ts'
import { shownState } from '../cluster/underlay/index.ts'
import type { AdminRequest, AdminRpc } from './admin-rpc.ts'
import type { BroadcastOptions, BroadcastResult } from './services/contract.ts'

export type { BroadcastOptions, BroadcastResult, UnreachableNode } from './services/contract.ts'

/** Sends an administrative request to all nodes, or to all with a given role, including this node. */
export class ClusterBroadcast {
  readonly #control: AdminRpc
  readonly #members: () => readonly Member[]
  readonly #role: string | null

  /**
   * @param role the node role (such as `mqtt`) that a node needs to receive the broadcasts, or null to address all
   * nodes
   */
  constructor(control: AdminRpc, members: () => readonly Member[], role: string | null) {
    this.#control = control
    this.#members = members
    this.#role = role
  }

  /** The id of the local node. */
  get self(): NodeId {
    return this.#members().find(({ self }) => self)!.id
  }

  /** Returns the nodes that this broadcast addresses and that gossip does not report as dead. */
  alive(): NodeId[] {
    return this.#targets()
      .filter(({ state }) => state !== 'dead')
      .map(({ id }) => id)
  }

  /** Sends the request to the target nodes in parallel. Nodes that fail or time out are listed in `silent`. */
  async request<Response extends object>(
    request: AdminRequest,
    options: BroadcastOptions = {},
  ): Promise<BroadcastResult<Response>> {
    const { only = null, deadlineMs = 1_500 } = options
    const found: BroadcastResult<Response> = { answers: [], silent: [] }
    const targets = this.#targets().filter(({ id }) => only === null || id === only)
    await Promise.all(
      targets.map(async (node) => {
        try {
          if (node.state === 'dead') throw new BrokerError('UNAVAILABLE', `it is ${shownState(node)}`)
          found.answers.push({ node, answer: (await this.#control.request(node.id, request, deadlineMs)) as Response })
        } catch (error) {
          if (!(error instanceof BrokerError)) throw error
          found.silent.push({ node: node.name, error: error.message.replaceAll(node.id, node.name) })
        }
      }),
    )
    return found
  }

  #targets(): Member[] {
    const has = (roles: readonly string[]) => this.#role === null || roles.includes(this.#role)
    return this.#members().filter(({ state, roles }) => state !== 'left' && has(roles))
  }
}
