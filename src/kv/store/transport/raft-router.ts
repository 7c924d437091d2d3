import { unreachable } from '../../../base/assert.ts'
import { setBounded } from '../../../base/collections/bounded-map.ts'
import type { Message, ReplicaId } from '../../raft/index.ts'
import type { RangeDescriptor } from '../../range/coprocessor.ts'
import { findRollback } from '../lifecycle/rollback.ts'
import { Replica } from '../replica/replica.ts'
import type { ReplicaHandle } from '../replica/replica-handle.ts'
import type { ReplicaRegistry } from '../replica-registry.ts'
import type { ScrubPacket } from '../scrub/contract.ts'
import type { ReplicaOpenListener, StoreContext } from '../store-context.ts'
import type { PacketOutbox } from './outbox.ts'
import type { Packet } from './packet.ts'

/** Maximum vote requests buffered for replicas that do not exist here yet. */
const BUFFERED_VOTES_MAX = 64

/** Routes packets from other stores to local replicas, and responds to packets for missing or removed replicas. */
export class RaftRouter implements ReplicaOpenListener {
  readonly #context: StoreContext
  readonly #registry: ReplicaRegistry
  readonly #outbox: PacketOutbox
  /** The latest vote request for each range that has no local replica yet. */
  readonly #bufferedVotes = new Map<string, { from: string; message: Message }>()

  constructor(context: StoreContext, registry: ReplicaRegistry) {
    this.#context = context
    this.#registry = registry
    this.#outbox = context.outbox
  }

  /**
   * Delivers a vote request that arrived before this replica existed. This happens after a range split: the leader
   * creates its replica of the new range before the followers do, and campaigns immediately. Without the buffered
   * request, the new range would have no leader for an election timeout.
   */
  opened(localReplica: ReplicaHandle): void {
    this.#context.runQueue.wake(localReplica)
    const early = this.#bufferedVotes.get(localReplica.id)
    this.#bufferedVotes.delete(localReplica.id)
    if (early !== undefined) this.#onRaftMessage(early.from, localReplica.id, early.message)
  }

  receive(from: string, packet: Packet): void {
    switch (packet.type) {
      case 'raft':
        return this.#onRaftMessage(from, packet.range, packet.message)
      case 'descriptor-request':
        return this.#onDescriptorRequest(from, packet.range, packet.replica)
      case 'descriptor':
        return this.#onDescriptor(from, packet.descriptor)
      case 'gone': {
        const localReplica = this.#registry.replica(packet.range)
        if (localReplica?.group.replica === packet.replica)
          this.#registry.keySpaceOf(packet.range)?.remove(localReplica)
        return
      }
      case 'merged':
        return this.#registry
          .keySpaceOf(packet.range)
          ?.wasAbsorbed(packet.range, { into: packet.into, version: packet.version })
      case 'merge-ask':
      case 'merge-answer':
        return this.#context.merges.receive(from, packet)
      case 'checksum':
        return this.#registry.initializedReplica(packet.range)?.checksums.receive(from, packet.index, packet.hash)
      case 'scrub-request':
      case 'scrub-vote':
      case 'scrub-verdict':
      case 'scrub-wanted':
        return this.#onScrub(from, packet)
      case 'replicated-index':
        return this.#registry.initializedReplica(packet.range)?.group.learnReplicatedIndex(packet.index)
      case 'store-heartbeat':
        return this.#context.heartbeats.handleHeartbeat(from, packet)
      case 'store-heartbeat-answer':
        return this.#context.heartbeats.handleResponse(from, packet)
      case 'damaged':
        return this.#onDamaged(from, packet.range, packet.replica)
      case 'snapshot':
        return this.#context.snapshots.receive(from, packet.toSender, packet.message)
      default:
        return unreachable(packet)
    }
  }

  #onScrub(from: string, packet: ScrubPacket): void {
    const localReplica = this.#registry.initializedReplica(packet.range)
    if (localReplica !== undefined) return localReplica.scrub.receive(from, packet)
    if (packet.type !== 'scrub-request') return
    const { range, term, round } = packet
    this.#outbox.send(from, { type: 'scrub-vote', range, term, round, vote: 'none', restMs: 0 })
  }

  #onRaftMessage(from: string, range: string, message: Message): void {
    const localReplica = this.#registry.replica(range)
    const snapshotTerm = localReplica === undefined ? this.#context.snapshots.termOf(range) : null
    if (snapshotTerm !== null) return this.#onMessageDuringInstall(from, range, message, snapshotTerm)
    const absorption = localReplica === undefined ? (this.#registry.tombstone(range)?.absorption ?? null) : null
    if (absorption !== null) return this.#outbox.send(from, { type: 'merged', range, ...absorption })
    if (localReplica === undefined && message.type === 'vote-request')
      setBounded(this.#bufferedVotes, range, { from, message }, BUFFERED_VOTES_MAX)
    if (localReplica === undefined || localReplica.group.replica < message.to) {
      const type = (this.#registry.tombstone(range)?.replica ?? 0) >= message.to ? 'damaged' : 'descriptor-request'
      return this.#outbox.send(from, { type, range, replica: message.to })
    }
    if (localReplica.group.isGone(message.from))
      return this.#outbox.send(from, { type: 'gone', range, replica: message.from })
    localReplica.group.noteMessageFrom(message.from, from)
    // A store with a slow disk declines leadership: it would know no leader until it had synced its vote. Raft cannot
    // decide this, because an idle group has no writes by which to notice the slow disk.
    if (message.type === 'timeout-now' && this.#context.batches.isSlow) return
    if (message.type === 'timeout-now' && localReplica.halted !== null) return
    if (localReplica instanceof Replica) this.#checkRollback(localReplica, message)
    localReplica.group.step({ type: 'message', message })
    this.#context.runQueue.wake(localReplica)
  }

  /**
   * On the leader, removes a replica that reports being damaged from the Raft group. Does nothing if the leader has
   * itself halted on an error, because all replicas may then have hit the same error.
   */
  #onDamaged(from: string, range: string, replica: ReplicaId): void {
    const localReplica = this.#registry.initializedReplica(range)
    localReplica?.checksums.withdraw(from, replica)
    if (localReplica === undefined || !localReplica.group.leads || localReplica.halted !== null) return
    const member = localReplica.range.latest.replicas.some((each) => each.replica === replica && each.store === from)
    if (member) this.#registry.evict(range, from)
  }

  /**
   * Handles a Raft message for a replica that is installing a snapshot. The replica still acknowledges heartbeats,
   * because the leader may need it for a quorum. Without a quorum, every leader would step down and abort the snapshot.
   */
  #onMessageDuringInstall(store: string, range: string, message: Message, snapshotTerm: number): void {
    const { type, from: to, to: from, term } = message
    if (type === 'vote-request') {
      // A vote request has arrived while this replica is receiving a snapshot. That suggests that the leader which
      // sends the snapshot has died. Buffer the request. If that leader has gone silent, abort the snapshot so that
      // this replica can vote.
      setBounded(this.#bufferedVotes, range, { from: store, message }, BUFFERED_VOTES_MAX)
      this.#context.snapshots.abortIfSenderSilent(range)
    }
    if (type !== 'heartbeat' || term < snapshotTerm) return
    // Respond to the heartbeat, but with ReadIndex round number 0, which confirms no round. This replica has no data
    // yet, so it must not count towards the quorum for a linearizable read or a lease.
    this.#outbox.send(store, { type: 'raft', range, message: { type: 'heartbeat-answer', from, to, term, round: 0 } })
  }

  #checkRollback(replica: Replica, message: Message): void {
    const { repair } = this.#context
    const finding = repair === undefined ? null : findRollback(replica, message)
    if (finding === null) return
    replica.range.haltDamaged(finding.detail)
    repair?.report(finding)
  }

  #onDescriptor(from: string, descriptor: RangeDescriptor): void {
    const replica = this.#registry.keySpaces.get(descriptor.service)?.handleDescriptor(descriptor) ?? 0
    if (replica > 0) this.#outbox.send(from, { type: 'damaged', range: descriptor.id, replica })
  }

  #onDescriptorRequest(from: string, range: string, replica: ReplicaId): void {
    const localReplica = this.#registry.initializedReplica(range)
    const absorption = localReplica === undefined ? (this.#registry.tombstone(range)?.absorption ?? null) : null
    if (absorption !== null) this.#outbox.send(from, { type: 'merged', range, ...absorption })
    if (localReplica === undefined) return
    if (localReplica.group.isGone(replica)) this.#outbox.send(from, { type: 'gone', range, replica })
    else this.#outbox.send(from, { type: 'descriptor', descriptor: localReplica.range.latest })
  }
}
