import type { HostId, TenantId } from '../base/ids.ts'
import { bytesCodec, CHANNEL, type Peers, type RequestChannel } from '../rpc/index.ts'
import { type UnderWay, WAIT_MS } from './pending-writes.ts'

/** A tenant's name; the answer, which is empty, comes when what that node was storing for it is stored. */
const STORED: RequestChannel<Uint8Array, Uint8Array> = {
  ...{ type: 'request', number: CHANNEL.retained, name: 'retained', kind: 'deliveries', lapses: true },
  ...{ request: bytesCodec, answer: bytesCodec },
}

const NOTHING = new Uint8Array(0)

export interface OtherNodes {
  peers: Peers
  /** Tells the nodes with clients that live, now and at each change. */
  watchAlive(listener: (nodes: readonly string[]) => void): () => void
}

/**
 * Messages that other nodes are storing. Whoever has subscribed since such a message was routed gets it as a retained one: so
 * the first page is read when all of them, begun by then, are stored.
 */
export class UnderWayElsewhere {
  readonly #peers: Peers
  #nodes: readonly string[] = []
  /** Asked in this turn: one question serves all who subscribe in it. */
  readonly #asked = new Map<TenantId, Promise<unknown>>()

  constructor({ peers, watchAlive }: OtherNodes, here: UnderWay) {
    this.#peers = peers
    watchAlive((nodes) => {
      this.#nodes = nodes.filter((node) => node !== peers.node)
    })
    peers.handleRequests(STORED, (name, call) => {
      const ended = here.ended(Buffer.from(name).toString() as TenantId)
      if (ended === null) call.answer(NOTHING)
      else void ended.then(() => call.answer(NOTHING))
    })
  }

  /** Null where nobody else stores anything. A node that does not answer is waited for no longer than a second. */
  ended(tenant: TenantId): Promise<unknown> | null {
    if (this.#nodes.length === 0) return null
    let asked = this.#asked.get(tenant)
    if (asked === undefined) {
      asked = Promise.all(this.#nodes.map((node) => this.#ask(node as HostId, tenant)))
      this.#asked.set(tenant, asked)
      this.#peers.beforeFrames(() => void this.#asked.delete(tenant))
    }
    return asked
  }

  #ask(node: HostId, tenant: TenantId): Promise<void> {
    // Who is out of reach has told nobody here of what it stores.
    if (this.#peers.linkState(node, STORED.kind) === 'waiting') return Promise.resolve()
    return new Promise((resolve) => {
      this.#peers.request(node, STORED, Buffer.from(tenant), { deadlineMs: WAIT_MS }, () => resolve())
    })
  }
}
