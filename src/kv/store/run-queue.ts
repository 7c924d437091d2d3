import type { ReplicaHandle } from './replica/replica-handle.ts'

/**
 * The work that waits for the next iteration of the loop that drives the store's replicas. Adding work schedules that
 * iteration.
 */
export class RunQueue {
  /** The time that all replicas have spent on Raft output since the last iteration began. */
  busyMs = 0
  readonly #defer: (callback: () => void) => void
  readonly #iterate: () => void
  #callbacks: (() => void)[] = []
  #replicas = new Set<ReplicaHandle>()
  #scheduled = false

  /**
   * Creates the work queue of the loop that runs this node's Raft replicas.
   * @param defer runs a callback in a later event loop iteration
   * @param iterate runs one iteration of the replicas' loop
   */
  constructor(defer: (callback: () => void) => void, iterate: () => void) {
    this.#defer = defer
    this.#iterate = iterate
  }

  get isEmpty(): boolean {
    return !this.#scheduled && this.#replicas.size === 0 && this.#callbacks.length === 0
  }

  get replicas(): ReadonlySet<ReplicaHandle> {
    return this.#replicas
  }

  /** Schedules an iteration of the loop that drives the store's replicas, unless one is already scheduled. */
  schedule(): void {
    if (this.#scheduled) return
    this.#scheduled = true
    this.#defer(this.#run)
  }

  /** Runs `callback` at the start of the next iteration of the loop that drives the store's replicas. */
  call(callback: () => void): void {
    this.#callbacks.push(callback)
    this.schedule()
  }

  /**
   * Schedules the replica's pending Raft work for the next iteration of the loop that drives all replicas of the store.
   */
  wake(replica: ReplicaHandle): void {
    this.#replicas.add(replica)
    this.schedule()
  }

  /**
   * Queues a replica for the next iteration of the loop that runs this node's Raft replicas, without waking that loop.
   */
  add(replica: ReplicaHandle): void {
    this.#replicas.add(replica)
  }

  takeReplicas(): ReadonlySet<ReplicaHandle> {
    const replicas = this.#replicas
    this.#replicas = new Set()
    return replicas
  }

  clear(): void {
    this.#callbacks = []
    this.#replicas.clear()
  }

  readonly #run = (): void => {
    this.busyMs = 0
    // Run the callbacks that were queued for this loop iteration, even if a disk write is still in flight. They only
    // serve reads and flush output to clients, so they do not depend on that write.
    const callbacks = this.#callbacks
    this.#callbacks = []
    for (const callback of callbacks) callback()
    // This iteration serves the replicas that the callbacks have woken, so only a new callback needs another one.
    this.#scheduled = false
    if (this.#callbacks.length > 0) this.schedule()
    this.#iterate()
  }
}
