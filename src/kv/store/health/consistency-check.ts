import type { RangeDescriptor } from '../../range/coprocessor.ts'
import type { ReplicaHandle } from '../replica/replica-handle.ts'
import type { Packet } from '../transport/packet.ts'

/** An initialized replica. */
interface CheckedReplica extends ReplicaHandle {
  readonly range: { readonly latest: RangeDescriptor; readonly applied: { index: number; hash: number } }
}

export interface ConsistencyCheckOptions {
  storeId: string
  send(store: string, packet: Packet): void
  /** Starts a leadership transfer to the replica on `store`, without waiting for the result. */
  transfer(range: string, store: string): void
  /** Removes the replica on `store` from a group that this store leads. */
  replace(range: string, store: string): void
}

/** The leader's checksum at a log index. It is compared with the local one once this replica has applied that index. */
export class ExpectedChecksum {
  readonly #range: { readonly applied: { index: number; hash: number }; halt(reason: string): void }
  #index = 0
  #hash = 0

  constructor(range: { readonly applied: { index: number; hash: number }; halt(reason: string): void }) {
    this.#range = range
  }

  expect(index: number, hash: number): void {
    this.#index = index
    this.#hash = hash
    this.check()
  }

  /** Halts the replica if its checksum differs from the leader's. */
  check(): void {
    const { index, hash } = this.#range.applied
    if (this.#index === 0 || index < this.#index) return
    if (index === this.#index && hash !== this.#hash) {
      this.#range.halt(`its checksum differs from the leader's after entry ${index}`)
    }
    this.#index = 0
  }
}

/**
 * Periodically compares the replicas of each range by the rolling hash of their writes, and has halted replicas
 * (checksum mismatch, unreadable data) replaced. A halted leader first transfers its leadership. If all replicas are
 * halted, for example by an entry that none can apply, none is replaced.
 */
export class ConsistencyCheck {
  readonly #options: ConsistencyCheckOptions
  /** The last index compared, by range, so that an idle range is not compared again. */
  readonly #compared = new Map<string, number>()
  /** Replicas (`range/id`) that lacked previously acknowledged entries in the last round. */
  #suspected = new Set<string>()
  #rounds = 0

  constructor(options: ConsistencyCheckOptions) {
    this.#options = options
  }

  round(hosts: Iterable<CheckedReplica>): void {
    this.#rounds++
    const seen = new Set<string>()
    const suspectedBefore = this.#suspected
    this.#suspected = new Set()
    for (const replica of hosts) {
      seen.add(replica.id)
      if (!replica.group.singleReplica) this.#checkRange(replica, suspectedBefore)
    }
    for (const id of this.#compared.keys()) if (!seen.has(id)) this.#compared.delete(id)
  }

  #checkRange(replica: CheckedReplica, suspectedBefore: ReadonlySet<string>): void {
    const { id, group, range, halted } = replica
    const { send, storeId, transfer } = this.#options
    const others = range.latest.replicas.filter(({ store }) => store !== storeId)
    if (halted !== null) {
      const voters = others.filter(({ role }) => role === 'voter')
      if (group.leads && voters.length > 0) transfer(id, voters[this.#rounds % voters.length]!.store)
      else if (group.leaderStore !== null) {
        send(group.leaderStore, { type: 'damaged', range: id, replica: group.replica })
      }
      return
    }
    if (group.leads) this.#checkForLostEntries(replica, suspectedBefore)
    const { index, hash } = range.applied
    if (!group.leads || this.#compared.get(id) === index) return
    this.#compared.set(id, index)
    for (const { store } of others) send(store, { type: 'audit', range: id, index, hash })
  }

  /**
   * Replaces a replica that lacks acknowledged entries in two consecutive rounds. It has lost data, so it could vote
   * twice.
   */
  #checkForLostEntries({ id, group }: CheckedReplica, suspectedBefore: ReadonlySet<string>): void {
    for (const peer of group.peers()) {
      const store = group.storeOf(peer.id)
      if (!peer.lost || peer.id === group.replica || store === undefined) continue
      const name = `${id}/${peer.id}`
      if (suspectedBefore.has(name)) this.#options.replace(id, store)
      else this.#suspected.add(name)
    }
  }
}
