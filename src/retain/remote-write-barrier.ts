import type { NodeId, TenantId } from '../model/ids.ts'
import { bytesCodec, CHANNEL, type Peers, type RequestChannel } from '../rpc/index.ts'
import { type PendingWrites, WAIT_MS } from './pending-writes.ts'

/**
 * The RPC that waits for a node's pending retained message writes. The request is a tenant name, and the empty response
 * is sent once that tenant's writes have finished.
 */
const STORED: RequestChannel<Uint8Array, Uint8Array> = {
  type: 'request',
  number: CHANNEL.retained,
  name: 'retained',
  kind: 'deliveries',
  dropOnDisconnect: true,
  request: bytesCodec,
  answer: bytesCodec,
}

const NOTHING = new Uint8Array(0)

export interface OtherNodes {
  peers: Peers
  /**
   * Calls `listener` with the ids of the live nodes that have the `mqtt` role, immediately and after every change.
   * Returns a function that stops the calls.
   */
  watchAlive(listener: (nodes: readonly string[]) => void): () => void
  /** Whether a subscription need not wait for a node, because it has no clients or cannot reach this one. */
  isSkipped?(node: string): boolean
}

/**
 * Lets a new subscription wait until other nodes have finished storing retained messages. A client that subscribes just
 * after such a message was routed has missed the live copy. It gets the retained copy only if the retained messages are
 * read after that write has finished.
 */
export class RemoteWriteBarrier {
  readonly #peers: Peers
  readonly #isSkipped: (node: string) => boolean
  #nodes: readonly string[] = []
  /**
   * For each tenant, the next request to the other nodes to finish writing its retained messages. All subscriptions that
   * are made before it is sent share it.
   */
  readonly #requests = new Map<TenantId, Promise<unknown>>()

  constructor({ peers, watchAlive, isSkipped = () => false }: OtherNodes, here: PendingWrites) {
    this.#peers = peers
    this.#isSkipped = isSkipped
    watchAlive((nodes) => {
      this.#nodes = nodes.filter((node) => node !== peers.node)
    })
    peers.handleRequests(STORED, (name, call) => {
      const ended = here.ended(Buffer.from(name).toString() as TenantId)
      if (ended === null) call.answer(NOTHING)
      else void ended.then(() => call.answer(NOTHING))
    })
  }

  /**
   * Waits until the other nodes have finished their in-flight writes of this tenant's retained messages, but at most
   * one second. Returns null if there are no other nodes to wait for.
   */
  ended(tenant: TenantId): Promise<unknown> | null {
    if (this.#nodes.length === 0) return null
    let pending = this.#requests.get(tenant)
    if (pending === undefined) {
      pending = new Promise((resolve) => {
        this.#peers.pacer.broadcast(() => {
          this.#requests.delete(tenant)
          resolve(Promise.all(this.#nodes.map((node) => this.#request(node as NodeId, tenant))))
        })
      })
      this.#requests.set(tenant, pending)
    }
    return pending
  }

  #request(node: NodeId, tenant: TenantId): Promise<void> {
    // A new subscription normally waits for other nodes to finish storing retained messages, so that it misses none
    // that they just forwarded here. Skip an unreachable node, because it cannot forward any.
    if (this.#peers.linkState(node, STORED.kind) === 'waiting' || this.#isSkipped(node)) return Promise.resolve()
    return new Promise((resolve) => {
      this.#peers.request(node, STORED, Buffer.from(tenant), { deadlineMs: WAIT_MS }, () => resolve())
    })
  }
}
