import { unreachable } from '../../../base/assert.ts'
import type { Message, ReplicaId } from '../../raft/index.ts'
import type { RangeDescriptor } from '../../range/coprocessor.ts'
import type { ExpectedChecksum } from '../health/consistency-check.ts'
import type { Snapshots } from '../lifecycle/snapshots.ts'
import type { RaftGroup } from '../replica/raft-group.ts'
import type { Absorption } from '../replica/raft-schema.ts'
import type { ReplicaHandle } from '../replica/replica-handle.ts'
import type { MergeRequest, MergeResponse, Packet } from './packet.ts'

/** An initialized replica, which knows its range's descriptor. */
interface InitializedReplica {
  readonly group: RaftGroup
  readonly range: { readonly latest: RangeDescriptor }
  readonly halted: string | null
  readonly expected: ExpectedChecksum
}

export interface RaftRouterOptions {
  snapshots: Snapshots
  /** Sends packets to another store. It may lose, delay or duplicate them. */
  send(store: string, packets: readonly Packet[]): void
  replica(range: string): ReplicaHandle | undefined
  informed(range: string): InitializedReplica | undefined
  wake(localReplica: ReplicaHandle): void
  /**
   * Handles a descriptor that may place a replica here. Returns that replica's id if it was destroyed, and otherwise 0.
   */
  meet(descriptor: RangeDescriptor): ReplicaId | 0
  /** Destroys a replica that was removed from its group. */
  remove(localReplica: ReplicaHandle): void
  /** Returns the range that `range` was merged into, if this store knows of one. */
  absorption(range: string): Absorption | null
  /** Handles another store's report that `range` was merged into another range. */
  absorbed(range: string, proof: Absorption): void
  merge(from: string, packet: MergeRequest | MergeResponse): void
  /** Returns the highest id of a destroyed local replica of the range, or 0 if there is none. */
  erased(range: string): ReplicaId
  /** Removes the replica on `store` from a group that this store leads. */
  replace(range: string, store: string): void
}

/** Maximum vote requests buffered for replicas that do not exist here yet. */
const BUFFERED_VOTES_MAX = 64

/**
 * Routes packets between local replicas and other stores, and handles packets for replicas that are missing or removed.
 * The packets for one store are batched per loop iteration.
 */
export class RaftRouter {
  readonly #options: RaftRouterOptions
  readonly #outgoing = new Map<string, Packet[]>()
  /** The latest vote request for each range that has no local replica yet. */
  readonly #bufferedVotes = new Map<string, { from: string; message: Message }>()

  constructor(options: RaftRouterOptions) {
    this.#options = options
  }

  send(store: string, packet: Packet): void {
    const packets = this.#outgoing.get(store)
    if (packets === undefined) this.#outgoing.set(store, [packet])
    else packets.push(packet)
  }

  /**
   * Delivers a buffered vote request to a newly opened replica. After a split, the parent's leader creates the child
   * first and campaigns immediately. Dropping its request would leave the child without a leader for an election
   * timeout.
   */
  opened(localReplica: ReplicaHandle): void {
    this.#options.wake(localReplica)
    const early = this.#bufferedVotes.get(localReplica.id)
    this.#bufferedVotes.delete(localReplica.id)
    if (early !== undefined) this.#onRaftMessage(early.from, localReplica.id, early.message)
  }

  flush(): void {
    if (this.#outgoing.size === 0) return
    for (const [store, packets] of this.#outgoing) this.#options.send(store, packets)
    this.#outgoing.clear()
  }

  take(from: string, packet: Packet): void {
    switch (packet.type) {
      case 'raft':
        return this.#onRaftMessage(from, packet.range, packet.message)
      case 'stranger':
        return this.#onDescriptorRequest(from, packet.range, packet.replica)
      case 'introduction':
        return this.#onDescriptor(from, packet.descriptor)
      case 'gone': {
        const localReplica = this.#options.replica(packet.range)
        if (localReplica?.group.replica === packet.replica) this.#options.remove(localReplica)
        return
      }
      case 'merged':
        return this.#options.absorbed(packet.range, { into: packet.into, version: packet.version })
      case 'merge-ask':
      case 'merge-answer':
        return this.#options.merge(from, packet)
      case 'audit':
        return this.#options.informed(packet.range)?.expected.expect(packet.index, packet.hash)
      case 'everywhere':
        return this.#options.informed(packet.range)?.group.learnReplicatedIndex(packet.index)
      case 'damaged':
        return this.#replace(from, packet.range, packet.replica)
      case 'snapshot':
        return this.#options.snapshots.receive(from, packet.toSender, packet.message)
      default:
        return unreachable(packet)
    }
  }

  #onRaftMessage(from: string, range: string, message: Message): void {
    const localReplica = this.#options.replica(range)
    const arrives = localReplica === undefined ? this.#options.snapshots.termOf(range) : null
    if (arrives !== null) return this.#onMessageDuringInstall(from, range, message, arrives)
    const absorption = localReplica === undefined ? this.#options.absorption(range) : null
    if (absorption !== null) return this.send(from, { type: 'merged', range, ...absorption })
    if (localReplica === undefined && message.type === 'vote-request') this.#bufferVote(from, range, message)
    if (localReplica === undefined || localReplica.group.replica < message.to) {
      const type = this.#options.erased(range) >= message.to ? 'damaged' : 'stranger'
      return this.send(from, { type, range, replica: message.to })
    }
    if (localReplica.group.isGone(message.from)) return this.send(from, { type: 'gone', range, replica: message.from })
    localReplica.group.heardFrom(message.from, from)
    localReplica.group.step({ type: 'message', message })
    this.#options.wake(localReplica)
  }

  #bufferVote(from: string, range: string, message: Message): void {
    this.#bufferedVotes.delete(range)
    this.#bufferedVotes.set(range, { from, message })
    if (this.#bufferedVotes.size <= BUFFERED_VOTES_MAX) return
    for (const oldest of this.#bufferedVotes.keys()) return void this.#bufferedVotes.delete(oldest)
  }

  /**
   * Replaces a damaged replica. A halted leader does not, because the whole group may be halted for the same reason.
   */
  #replace(from: string, range: string, replica: ReplicaId): void {
    const localReplica = this.#options.informed(range)
    if (localReplica === undefined || !localReplica.group.leads || localReplica.halted !== null) return
    const member = localReplica.range.latest.replicas.some((each) => each.replica === replica && each.store === from)
    if (member) this.#options.replace(range, from)
  }

  /**
   * Handles a Raft message for a replica that is installing a snapshot. Heartbeats are still acknowledged: otherwise a
   * leader that needs this replica for its quorum would step down and abort the snapshot, and so would each successor.
   */
  #onMessageDuringInstall(store: string, range: string, message: Message, leadsIn: number): void {
    const { type, from: to, to: from, term } = message
    if (type === 'vote-request') {
      // The leader, which is sending the snapshot, may be dead. Then this replica's vote matters more than the
      // snapshot.
      this.#bufferVote(store, range, message)
      this.#options.snapshots.abortIfSenderSilent(range)
    }
    if (type !== 'heartbeat' || term < leadsIn) return
    // Use round 0, so that a replica without state never counts towards confirming a read or a lease.
    this.send(store, { type: 'raft', range, message: { type: 'heartbeat-answer', from, to, term, round: 0 } })
  }

  #onDescriptor(from: string, descriptor: RangeDescriptor): void {
    const replica = this.#options.meet(descriptor)
    if (replica > 0) this.send(from, { type: 'damaged', range: descriptor.id, replica })
  }

  #onDescriptorRequest(from: string, range: string, replica: ReplicaId): void {
    const localReplica = this.#options.informed(range)
    const absorption = localReplica === undefined ? this.#options.absorption(range) : null
    if (absorption !== null) this.send(from, { type: 'merged', range, ...absorption })
    if (localReplica === undefined) return
    if (localReplica.group.isGone(replica)) this.send(from, { type: 'gone', range, replica })
    else this.send(from, { type: 'introduction', descriptor: localReplica.range.latest })
  }
}
