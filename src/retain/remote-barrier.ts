import type { NodeId } from '../model/ids.ts'
import type { Peers, RequestChannel } from '../rpc/index.ts'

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

/** Work on other nodes that a new subscription waits for. A key selects a part of it, such as one tenant's. */
export interface RemoteWork {
  /** The request is the key as UTF-8, and the response is empty. */
  channel: RequestChannel<Uint8Array, Uint8Array>
  waitMsMax: number
  /** Resolves when this node has finished the work that is now in flight. Returns null if there is none. */
  ended(key: string, requester: NodeId): Promise<void> | null
}

/** Lets a new subscription wait for work that is in flight on the other nodes, and responds to their requests. */
export class RemoteBarrier {
  readonly #peers: Peers
  readonly #work: RemoteWork
  readonly #isSkipped: (node: string) => boolean
  #nodes: readonly string[] = []
  /** For each key, the next request to the other nodes. All calls that precede its sending share it. */
  readonly #requests = new Map<string, Promise<unknown>>()

  constructor({ peers, watchAlive, isSkipped = () => false }: OtherNodes, work: RemoteWork) {
    this.#peers = peers
    this.#work = work
    this.#isSkipped = isSkipped
    watchAlive((nodes) => {
      this.#nodes = nodes.filter((node) => node !== peers.node)
    })
    peers.handleRequests(work.channel, (key, call) => {
      const ended = work.ended(Buffer.from(key).toString(), call.from)
      if (ended === null) call.answer(NOTHING)
      else void ended.then(() => call.answer(NOTHING))
    })
  }

  /** Resolves when all other nodes have responded or timed out. Returns null if there are no other nodes. */
  ended(key: string): Promise<unknown> | null {
    if (this.#nodes.length === 0) return null
    let pending = this.#requests.get(key)
    if (pending === undefined) {
      pending = new Promise((resolve) => {
        this.#peers.pacer.broadcast(() => {
          this.#requests.delete(key)
          resolve(Promise.all(this.#nodes.map((node) => this.#request(node as NodeId, key))))
        })
      })
      this.#requests.set(key, pending)
    }
    return pending
  }

  #request(node: NodeId, key: string): Promise<void> {
    const { channel, waitMsMax } = this.#work
    // An unreachable node must not delay the subscriptions on all others.
    if (this.#peers.linkState(node, channel.kind) === 'waiting' || this.#isSkipped(node)) return Promise.resolve()
    return new Promise((resolve) => {
      this.#peers.request(node, channel, Buffer.from(key), { deadlineMs: waitMsMax }, () => resolve())
    })
  }
}
