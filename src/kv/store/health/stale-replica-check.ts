import type { RangeDescriptor } from '../../range/coprocessor.ts'
import type { ReplicaHandle } from '../replica/replica-handle.ts'
import type { ReplicaRegistry } from '../replica-registry.ts'
import type { PacketOutbox } from '../transport/outbox.ts'

/**
 * Detects replicas that missed their own removal, by asking their peers whenever they have received no message for a
 * round. A voter would find out when it campaigns, but a learner or a quiesced or uninitialized replica would remain
 * indefinitely.
 *
 * A quiesced leader also sends its descriptor to a peer, so that a lost replica is reported before the next request
 * arrives.
 */
export class StaleReplicaCheck {
  readonly #storeId: string
  readonly #registry: ReplicaRegistry
  readonly #outbox: PacketOutbox
  #rounds = 0

  constructor(storeId: string, registry: ReplicaRegistry, outbox: PacketOutbox) {
    this.#storeId = storeId
    this.#registry = registry
    this.#outbox = outbox
  }

  /** Runs the stale replica check once for all local replicas. Returns false if none of them has peers. */
  round(): boolean {
    let any = false
    this.#rounds++
    for (const replica of this.#registry.replicas()) {
      const { group } = replica
      if (group.singleReplica) continue
      any = true
      if (group.leads && group.quiescent) this.#sendDescriptor(replica.descriptor)
      const silent = !group.leads && !group.receivedMessage
      group.receivedMessage = false
      if (silent) this.#queryPeers(replica, replica.descriptor.replicas)
    }
    return any
  }

  /**
   * Asks peers whether this replica is still a member. An idle (quiesced) Raft group normally sends no messages, so
   * there only one peer is asked per check, in rotation.
   */
  #queryPeers({ id, group }: ReplicaHandle, replicas: RangeDescriptor['replicas']): void {
    const others = replicas.filter(({ store }) => store !== this.#storeId)
    const peers = group.quiescent ? this.#oneOf(others) : others
    for (const { store } of peers) {
      this.#outbox.send(store, { type: 'descriptor-request', range: id, replica: group.replica })
    }
  }

  #sendDescriptor(descriptor: RangeDescriptor): void {
    const others = descriptor.replicas.filter(({ store }) => store !== this.#storeId)
    for (const { store } of this.#oneOf(others)) this.#outbox.send(store, { type: 'descriptor', descriptor })
  }

  #oneOf<Item>(items: readonly Item[]): readonly Item[] {
    const at = this.#rounds % Math.max(1, items.length)
    return items.slice(at, at + 1)
  }
}
