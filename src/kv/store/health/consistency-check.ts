import type { Replica } from '../replica/replica.ts'
import type { ReplicaRegistry } from '../replica-registry.ts'
import type { PacketOutbox } from '../transport/outbox.ts'

/**
 * Periodically compares the replicas of each range by a rolling hash of their writes, and has damaged replicas
 * replaced. A damaged replica is one that halted after a checksum mismatch or unreadable data. A halted leader first
 * transfers its leadership. Nothing is replaced if all replicas have halted, for example on a log entry that none can
 * apply.
 */
export class ConsistencyCheck {
  readonly #storeId: string
  readonly #registry: ReplicaRegistry
  readonly #outbox: PacketOutbox
  /** For each range, the last log index whose checksum was compared, so that an idle range is not compared again. */
  readonly #compared = new Map<string, number>()
  /**
   * The replicas that seemed to have lost acknowledged log entries at the previous periodic check, as `<range
   * id>/<replica id>`.
   */
  #suspected = new Set<string>()
  #rounds = 0

  constructor(storeId: string, registry: ReplicaRegistry, outbox: PacketOutbox) {
    this.#storeId = storeId
    this.#registry = registry
    this.#outbox = outbox
  }

  round(): void {
    this.#rounds++
    const seen = new Set<string>()
    const suspectedBefore = this.#suspected
    this.#suspected = new Set()
    for (const replica of this.#registry.initializedReplicas()) {
      seen.add(replica.id)
      if (!replica.group.singleReplica) this.#checkRange(replica, suspectedBefore)
    }
    for (const id of this.#compared.keys()) if (!seen.has(id)) this.#compared.delete(id)
  }

  #checkRange(replica: Replica, suspectedBefore: ReadonlySet<string>): void {
    const { id, group, range, halted } = replica
    const others = range.latest.replicas.filter(({ store }) => store !== this.#storeId)
    if (halted !== null) {
      const voters = others.filter(({ role }) => role === 'voter')
      if (group.leads && voters.length > 0) {
        // This replica has halted, so it hands its leadership to another voter. Ignore a failed transfer: the next
        // periodic check tries the next voter.
        this.#registry.transfer(id, voters[this.#rounds % voters.length]!.store).catch(() => {})
      } else if (group.leaderStore !== null) {
        this.#outbox.send(group.leaderStore, { type: 'damaged', range: id, replica: group.replica })
      }
      return
    }
    if (group.leads) this.#checkForLostEntries(replica, suspectedBefore)
    const { index, hash } = range.applied
    if (!group.leads || this.#compared.get(id) === index) return
    this.#compared.set(id, index)
    for (const { store } of others) this.#outbox.send(store, { type: 'checksum', range: id, index, hash })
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
