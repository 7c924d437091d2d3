import { BackgroundTask } from '../../../base/scheduling/background-task.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { ReplicaTombstone } from '../replica/raft-schema.ts'
import type { RunQueue } from '../run-queue.ts'
import type { PacketOutbox } from '../transport/outbox.ts'
import type { MergeRequest, MergeResponse } from '../transport/packet.ts'
import type { MergingReplica } from './merge.ts'

/** Finds the local replicas that take part in a range merge. `ReplicaRegistry` implements this interface. */
export interface MergeParticipants {
  initializedReplica(range: string): MergingReplica | undefined
  tombstone(range: string): ReplicaTombstone | null
}

export interface MergeLoopOptions {
  storeId: string
  clock: Clock
  registry: MergeParticipants
  outbox: Pick<PacketOutbox, 'send'>
  runQueue: Pick<RunQueue, 'schedule'>
  /** Returns the ids of all known stores in the cluster. */
  stores(): readonly string[]
}

/** Retry interval for range merge requests. It is short because the right-hand range is unavailable during a merge. */
const RETRY_MS = 50
/**
 * When a merge of two ranges is cancelled, the right-hand range must be told to accept requests again. That message is
 * broadcast to all nodes at this interval, because the range may since have moved or been merged into another one.
 */
const BROADCAST_MS = 1_000

/**
 * Sends the messages that coordinate the merge of two adjacent ranges, and resends them until the merge has ended. It
 * does this for every merge that a local leader coordinates. {@link Merger} decides which messages to send.
 */
export class MergeLoop {
  readonly #options: MergeLoopOptions
  readonly #replicas = new Set<MergingReplica>()
  readonly #ticks: BackgroundTask
  #broadcastMs = Number.NEGATIVE_INFINITY

  constructor(options: MergeLoopOptions) {
    this.#options = options
    this.#ticks = new BackgroundTask(options.clock, () => this.#tick())
  }

  /** Starts coordinating a merge of two adjacent ranges, if this replica leads the left-hand one. */
  watch(replica: MergingReplica): void {
    if (!replica.merger.busy) return
    this.#replicas.add(replica)
    this.#ticks.wake(0)
  }

  receive(from: string, packet: MergeRequest | MergeResponse): void {
    const { registry } = this.#options
    const found = registry.initializedReplica(packet.range)
    if (packet.type === 'merge-answer') return found?.merger.handleResponse(packet)
    const { left, version, range: right, thaw } = packet
    const response = found?.merger.handleRequest(packet) ?? null
    if (response !== null) this.#send(from, response)
    else if (found === undefined && thaw && registry.tombstone(right)?.absorption) {
      // The sender has cancelled a range merge and asks to unfreeze the range, but a later merge has already absorbed
      // that range. Report success, because the later merge could only start after the range was unfrozen.
      const none = { descriptor: null, index: 0, term: 0, reason: '' }
      this.#send(from, { type: 'merge-answer', range: left, right, version, state: 'thawed', ...none })
    }
  }

  stop(): void {
    this.#ticks.stop()
    this.#replicas.clear()
  }

  #tick(): number | null {
    const { clock, registry, stores, runQueue } = this.#options
    const nowMs = clock.monotonic()
    const broadcast = nowMs - this.#broadcastMs >= BROADCAST_MS
    if (broadcast) this.#broadcastMs = nowMs
    for (const left of this.#replicas) {
      const { taking } = left.range.merge
      if (!left.merger.busy || taking === null || registry.initializedReplica(left.id) !== left) {
        this.#replicas.delete(left)
        continue
      }
      const request = left.merger.tick(nowMs, registry.initializedReplica(taking.right))
      if (request === null) continue
      for (const store of broadcast && request.thaw ? new Set([...request.stores, ...stores()]) : request.stores) {
        this.#send(store, request)
      }
    }
    runQueue.schedule()
    return this.#replicas.size > 0 ? RETRY_MS : null
  }

  #send(store: string, packet: MergeRequest | MergeResponse): void {
    if (store === this.#options.storeId) this.receive(store, packet)
    else this.#options.outbox.send(store, packet)
  }
}
