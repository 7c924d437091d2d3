import type { Replica } from '../replica/replica.ts'
import type { ReplicaRegistry } from '../replica-registry.ts'
import type { StoreContext } from '../store-context.ts'

/**
 * Periodically compares the replicas of each range by a rolling hash of their writes, and has damaged replicas
 * replaced. A damaged replica is one that halted after a checksum mismatch or unreadable data. A halted leader first
 * transfers its leadership. Nothing is replaced if all replicas have halted, for example on a log entry that none can
 * apply.
 */
export class ConsistencyCheck {
  readonly #context: StoreContext
  readonly #registry: ReplicaRegistry
  /**
   * The replicas that seemed to have lost acknowledged log entries at the previous periodic check, as `<range
   * id>/<replica id>`.
   */
  #suspected = new Set<string>()
  #rounds = 0

  constructor(context: StoreContext, registry: ReplicaRegistry) {
    this.#context = context
    this.#registry = registry
  }

  round(): void {
    this.#rounds++
    const suspectedBefore = this.#suspected
    this.#suspected = new Set()
    for (const replica of this.#registry.initializedReplicas()) {
      const { id, group, range, checksums } = replica
      if (group.singleReplica) continue
      if (range.halted !== null) this.replaceHalted(id)
      else {
        if (group.leads) this.#checkForLostEntries(replica, suspectedBefore)
        checksums.round(group.leads)
        if (range.dispute !== null) this.#context.runQueue.wake(replica)
      }
    }
  }

  replaceHalted(id: string): void {
    const replica = this.#registry.initializedReplica(id)
    if (replica === undefined || replica.range.halted === null) return
    const { group, range } = replica
    const { storeId, outbox, runQueue } = this.#context
    const voters = range.latest.replicas.filter(({ store, role }) => store !== storeId && role === 'voter')
    runQueue.wake(replica)
    if (group.leads && voters.length > 0) {
      // Ignore a failed transfer: the next periodic check tries the next voter.
      this.#registry.transfer(id, voters[this.#rounds % voters.length]!.store).catch(() => {})
    } else if (group.leaderStore !== null) {
      outbox.send(group.leaderStore, { type: 'damaged', range: id, replica: group.replica })
    }
  }

  /**
   * Replaces a follower that has lost log entries which it had acknowledged. Such a follower is unsafe: it may also
   * have lost its recorded vote, and could vote twice in one term. It is replaced only if two consecutive checks find
   * the loss.
   */
  #checkForLostEntries({ id, group }: Replica, suspectedBefore: ReadonlySet<string>): void {
    for (const peer of group.peers()) {
      const store = group.storeOf(peer.id)
      if (!peer.lost || peer.id === group.replica || store === undefined) continue
      const name = `${id}/${peer.id}`
      if (suspectedBefore.has(name)) this.#registry.evict(id, store)
      else this.#suspected.add(name)
    }
  }
}
