import type { RangeDescriptor } from '../../range/coprocessor.ts'
import type { ReplicaHandle } from '../replica/replica-handle.ts'
import type { ReplicaRegistry } from '../replica-registry.ts'
import type { PacketOutbox } from '../transport/outbox.ts'

/**
 * Detects replicas that were removed from their Raft group but never notified. A replica that has received nothing
 * since the previous check asks its peers whether it is still a member. This is needed because learners, empty replicas
 * and replicas of idle groups never start an election, which would reveal the removal.
 *
 * The check also detects a member that has lost its replica. The leader of an idle group probes its peers, so that the
 * loss is reported before the range's next request.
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

  /**
   * Runs one round of checks for local replicas that were removed from their Raft group but never told. Returns false
   * if there was nothing to check, because every local replica is the only one of its range.
   */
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
   * Asks the range's other replicas whether this replica is still a member. If the Raft group is idle (quiesced), it
   * normally sends no messages, so each check asks only one of them, in rotation.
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
