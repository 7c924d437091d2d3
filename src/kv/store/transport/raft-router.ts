import { unreachable } from '../../../base/assert.ts'
import type { Message, ReplicaId } from '../../raft/index.ts'
import type { RangeDescriptor } from '../../range/coprocessor.ts'
import type { Expected } from '../health/consistency-check.ts'
import type { Snapshots } from '../lifecycle/snapshots.ts'
import type { Group } from '../replica/raft-group.ts'
import type { Absorption } from '../replica/raft-schema.ts'
import type { Hosted } from '../replica/replica-handle.ts'
import type { MergeAnswer, MergeAsk, Packet } from './packet.ts'

/** A replica with a state, which can tell of its range. */
interface Informed {
  readonly group: Group
  readonly range: { readonly latest: RangeDescriptor }
  readonly halted: string | null
  readonly expected: Expected
}

export interface CorrespondenceOptions {
  snapshots: Snapshots
  /** Takes packets for another store; may lose, delay and repeat them. */
  send(store: string, packets: readonly Packet[]): void
  replica(range: string): Hosted | undefined
  informed(range: string): Informed | undefined
  wake(host: Hosted): void
  /** Somebody told of a range that has a place here. Which replica of it is gone from here for ever; 0: none. */
  meet(descriptor: RangeDescriptor): ReplicaId | 0
  /** The replica is no part of its group any more. */
  remove(host: Hosted): void
  /** What the range became a part of, as far as this store knows. */
  absorption(range: string): Absorption | null
  /** What a range became a part of, as another store knows. */
  absorbed(range: string, proof: Absorption): void
  merge(from: string, packet: MergeAsk | MergeAnswer): void
  /** The highest number of a replica that was here and is gone for ever; 0: none was. */
  erased(range: string): ReplicaId
  /** Takes the replica of that store out of a group that is led here. */
  replace(range: string, store: string): void
}

/** Wishes for votes that are kept for replicas that may come. */
const EARLY_MAX = 64

/**
 * What this store says to others and hears from them: packets to replicas, and how replicas that do not know each other
 * get acquainted. What one turn brings for a store travels together.
 */
export class Correspondence {
  readonly #options: CorrespondenceOptions
  readonly #outgoing = new Map<string, Packet[]>()
  /** By range: the last wish for a vote of a replica that is not here. */
  readonly #early = new Map<string, { from: string; message: Message }>()

  constructor(options: CorrespondenceOptions) {
    this.#options = options
  }

  send(store: string, packet: Packet): void {
    const packets = this.#outgoing.get(store)
    if (packets === undefined) this.#outgoing.set(store, [packet])
    else packets.push(packet)
  }

  /**
   * A replica is here that was not. Of a split's child the parent's leader has one sooner, and campaigns at once: asked
   * again only after its timeout, half of the keys would be without a leader for seconds.
   */
  opened(host: Hosted): void {
    this.#options.wake(host)
    const early = this.#early.get(host.id)
    this.#early.delete(host.id)
    if (early !== undefined) this.#takeMessage(early.from, host.id, early.message)
  }

  flush(): void {
    if (this.#outgoing.size === 0) return
    for (const [store, packets] of this.#outgoing) this.#options.send(store, packets)
    this.#outgoing.clear()
  }

  take(from: string, packet: Packet): void {
    switch (packet.type) {
      case 'raft':
        return this.#takeMessage(from, packet.range, packet.message)
      case 'stranger':
        return this.#introduce(from, packet.range, packet.replica)
      case 'introduction':
        return this.#meet(from, packet.descriptor)
      case 'gone': {
        const host = this.#options.replica(packet.range)
        if (host?.group.replica === packet.replica) this.#options.remove(host)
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
        return this.#options.informed(packet.range)?.group.learnEverywhere(packet.index)
      case 'damaged':
        return this.#replace(from, packet.range, packet.replica)
      case 'snapshot':
        return this.#options.snapshots.receive(from, packet.toSender, packet.message)
      default:
        return unreachable(packet)
    }
  }

  #takeMessage(from: string, range: string, message: Message): void {
    const host = this.#options.replica(range)
    const arrives = host === undefined ? this.#options.snapshots.termOf(range) : null
    if (arrives !== null) return this.#takeEarly(from, range, message, arrives)
    const absorption = host === undefined ? this.#options.absorption(range) : null
    if (absorption !== null) return this.send(from, { type: 'merged', range, ...absorption })
    if (host === undefined && message.type === 'vote-request') this.#keep(from, range, message)
    if (host === undefined || host.group.replica < message.to) {
      const type = this.#options.erased(range) >= message.to ? 'damaged' : 'stranger'
      return this.send(from, { type, range, replica: message.to })
    }
    if (host.group.isGone(message.from)) return this.send(from, { type: 'gone', range, replica: message.from })
    host.group.heardFrom(message.from, from)
    host.group.step({ type: 'message', message })
    this.#options.wake(host)
  }

  #keep(from: string, range: string, message: Message): void {
    this.#early.delete(range)
    this.#early.set(range, { from, message })
    if (this.#early.size <= EARLY_MAX) return
    for (const oldest of this.#early.keys()) return void this.#early.delete(oldest)
  }

  /** Only by a leader that is well itself: where all are halted, none is worse than the others. */
  #replace(from: string, range: string, replica: ReplicaId): void {
    const host = this.#options.informed(range)
    if (host === undefined || !host.group.leads || host.halted !== null) return
    const member = host.range.latest.replicas.some((each) => each.replica === replica && each.store === from)
    if (member) this.#options.replace(range, from)
  }

  /**
   * A replica that is being given its state takes no part until then. But a leader that needs it for a majority must know
   * that it is there: else it steps down, the state is given up, and the next leader begins from the start, for ever.
   */
  #takeEarly(store: string, range: string, message: Message, leadsIn: number): void {
    const { type, from: to, to: from, term } = message
    if (type === 'vote-request') {
      // Its leader may be dead, and with it the sender: then this one's vote is needed, not the rest of the state.
      this.#keep(store, range, message)
      this.#options.snapshots.doubt(range)
    }
    if (type !== 'heartbeat' || term < leadsIn) return
    // Of no round: nobody may read, or give out a lease, by the word of who has no state.
    this.send(store, { type: 'raft', range, message: { type: 'heartbeat-answer', from, to, term, round: 0 } })
  }

  #meet(from: string, descriptor: RangeDescriptor): void {
    const replica = this.#options.meet(descriptor)
    if (replica > 0) this.send(from, { type: 'damaged', range: descriptor.id, replica })
  }

  #introduce(from: string, range: string, replica: ReplicaId): void {
    const host = this.#options.informed(range)
    const absorption = host === undefined ? this.#options.absorption(range) : null
    if (absorption !== null) this.send(from, { type: 'merged', range, ...absorption })
    if (host === undefined) return
    if (host.group.isGone(replica)) this.send(from, { type: 'gone', range, replica })
    else this.send(from, { type: 'introduction', descriptor: host.range.latest })
  }
}
