import type { NodeId } from '../../../domain/ids.ts'
import type { Accusation, Alive, Left } from './message.ts'
import { encodeMessage } from './wire.ts'

export type MemberUpdate = Alive | Accusation | Left

interface Entry {
  readonly subject: NodeId
  /**
   * The node that raised the suspicion, or empty for other updates. Suspicions from different accusers confirm each
   * other, so one does not replace another in the gossip queue.
   */
  readonly accuser: NodeId | ''
  readonly bytes: Uint8Array
  transmits: number
  gone: boolean
}

/**
 * The queue of membership updates to gossip. The least transmitted update goes first, and among equals the newest. An
 * update about a node replaces earlier ones about it, so the size is bounded by the number of nodes and accusers.
 *
 * Source: memberlist, TransmitLimitedQueue.
 */
export class BroadcastQueue {
  /** The queued gossip updates, indexed by how often they have been sent. Within each list, the newest is last. */
  readonly #levels: Entry[][] = []
  readonly #bySubject = new Map<NodeId, Entry[]>()

  get size(): number {
    let size = 0
    for (const entries of this.#bySubject.values()) size += entries.length
    return size
  }

  get empty(): boolean {
    return this.#bySubject.size === 0
  }

  put(memberUpdate: MemberUpdate): void {
    const subject = memberUpdate.type === 'alive' ? memberUpdate.record.id : memberUpdate.id
    const accuser = memberUpdate.type === 'suspect' ? memberUpdate.by : ''
    const entry: Entry = { subject, accuser, bytes: encodeMessage(memberUpdate), transmits: 0, gone: false }
    const kept: Entry[] = []
    for (const other of this.#bySubject.get(subject) ?? []) {
      const isOtherAccuser = accuser !== '' && other.accuser !== '' && other.accuser !== accuser
      if (isOtherAccuser) kept.push(other)
      else other.gone = true
    }
    kept.push(entry)
    this.#bySubject.set(subject, kept)
    this.#level(0).push(entry)
  }

  /** Removes all queued updates about a node. */
  drop(subject: NodeId): void {
    for (const entry of this.#bySubject.get(subject) ?? []) entry.gone = true
    this.#bySubject.delete(subject)
  }

  /**
   * Returns the queued membership updates that fit into `bytesMax`, and counts one transmission for each.
   * @param limit the number of transmissions after which an update is dropped from the queue
   */
  take(bytesMax: number, limit: number): Uint8Array[] {
    const taken: Entry[] = []
    if (this.empty) this.#levels.length = 0
    let freeBytes = bytesMax
    for (let level = 0; level < this.#levels.length && freeBytes > 0; level++) {
      const entries = this.#levels[level]!
      const kept: Entry[] = []
      for (let at = entries.length - 1; at >= 0; at--) {
        const entry = entries[at]!
        if (entry.gone) continue
        if (entry.transmits < limit && entry.bytes.length <= freeBytes) {
          freeBytes -= entry.bytes.length
          taken.push(entry)
        } else if (entry.transmits < limit) kept.push(entry)
        else this.#forget(entry)
      }
      this.#levels[level] = kept.reverse()
    }
    for (const entry of taken) {
      entry.transmits++
      if (entry.transmits < limit) this.#level(entry.transmits).push(entry)
      else this.#forget(entry)
    }
    return taken.map((entry) => entry.bytes)
  }

  #forget(entry: Entry): void {
    entry.gone = true
    const entries = (this.#bySubject.get(entry.subject) ?? []).filter((other) => other !== entry)
    if (entries.length === 0) this.#bySubject.delete(entry.subject)
    else this.#bySubject.set(entry.subject, entries)
  }

  #level(transmits: number): Entry[] {
    while (this.#levels.length <= transmits) this.#levels.push([])
    return this.#levels[transmits]!
  }
}
