import { rowsOf } from '../engine/scan.ts'
import type { Applied, RangeDescriptor, RangeObserver, Reader } from '../range/coprocessor.ts'
import { LocalRecords } from '../records/local-records.ts'
import type { MetaChange } from './contract.ts'
import { readRecord, readTotals, recordsEnd, recordsStart, totalsKey } from './schema.ts'
import { difference, MetaState } from './state.ts'

export type MetaListener = (change: MetaChange, state: MetaState) => void

/**
 * Keeps the cluster metadata in memory, on a node that has a replica of the range that stores it. Listeners get each
 * change once and in order, including changes that arrive in a Raft snapshot. If the replica is removed, the last known
 * state is kept.
 */
export class MetaObserver implements RangeObserver<MetaChange> {
  /**
   * Reads stored records, such as users and roles, from this node's replica of the metadata range. Unlike `state`, they
   * are not kept in memory, so they are unavailable while this node has no such replica.
   */
  readonly records = new LocalRecords()
  #state = new MetaState()
  readonly #listeners = new Set<MetaListener>()

  /** The cluster metadata as of the last applied Raft entry. */
  get state(): MetaState {
    return this.#state
  }

  /**
   * Sends the current cluster metadata to `listener` as a series of changes, then reports each new change. Returns a
   * function that unsubscribes.
   */
  watch(listener: MetaListener): () => void {
    for (const change of this.#state.changes()) listener(change, this.#state)
    return this.follow(listener)
  }

  /** Reports each new change to `listener`. Returns a function that unsubscribes. */
  follow(listener: MetaListener): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  opened(_range: RangeDescriptor, reader: Reader): void {
    const before = this.#state
    this.#state = readState(reader)
    this.records.attach(reader)
    for (const change of difference(before, this.#state)) this.#notify(change)
  }

  applied(_range: RangeDescriptor, { writes, effects, reader }: Applied<MetaChange>): void {
    this.records.applied(writes)
    if (effects.length === 0) return
    this.#state.revision = readTotals(reader.get(totalsKey)).revision
    for (const change of effects) {
      this.#state.apply(change)
      this.#notify(change)
    }
  }

  closed(): void {
    this.records.attach(null)
  }

  #notify(change: MetaChange): void {
    for (const listener of this.#listeners) listener(change, this.#state)
  }
}

function readState(reader: Reader): MetaState {
  const state = new MetaState()
  state.revision = readTotals(reader.get(totalsKey)).revision
  for (const { key, value } of rowsOf(reader.cursor({ start: recordsStart, end: recordsEnd })))
    state.apply(readRecord(key, value))
  return state
}
