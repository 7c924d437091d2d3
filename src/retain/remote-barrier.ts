import { BackgroundTask } from '../base/scheduling/background-task.ts'
import type { Clock } from '../base/time/clock.ts'
import type { NodeId } from '../domain/ids.ts'
import type { Peers, RequestChannel } from '../rpc/index.ts'

const NOTHING = new Uint8Array(0)
/** Interval at which the nodes that have not responded are checked for being unreachable. */
const CHECK_MS = 100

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
  /** The requests in flight, each as the function that ends its wait. */
  readonly #waits = new Map<() => void, NodeId>()
  readonly #checks: BackgroundTask

  constructor(
    clock: Pick<Clock, 'after' | 'monotonic'>,
    { peers, watchAlive, isSkipped = () => false }: OtherNodes,
    work: RemoteWork,
  ) {
    this.#checks = new BackgroundTask(clock, () => void this.#check())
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

  /** Resolves when all other nodes have responded, timed out or become unreachable. Returns null if there are no other nodes. */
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
    if (this.#isUnreachable(node)) return Promise.resolve()
    return new Promise((resolve) => {
      const end = (): void => {
        this.#waits.delete(end)
        this.#scheduleCheck()
        resolve()
      }
      this.#waits.set(end, node)
      this.#scheduleCheck()
      this.#peers.request(node, channel, Buffer.from(key), { deadlineMs: waitMsMax }, end)
    })
  }

  /** An unreachable node must not delay the subscriptions on all others. */
  #isUnreachable(node: NodeId): boolean {
    const isDown = this.#peers.linkState(node, this.#work.channel.kind) === 'waiting'
    return isDown || this.#isSkipped(node) || !this.#nodes.includes(node)
  }

  /** Keeps one timer running while requests are in flight. */
  #scheduleCheck(): void {
    if (this.#waits.size > 0) this.#checks.wake(CHECK_MS)
    else this.#checks.cancel()
  }

  #check(): void {
    const unreachable = new Set(this.#waits.values())
    for (const node of unreachable) if (!this.#isUnreachable(node)) unreachable.delete(node)
    for (const [end, node] of this.#waits) if (unreachable.has(node)) end()
    this.#scheduleCheck()
  }
}
