import { FilterIndex } from '../../domain/filter-index.ts'
import type { StreamRef } from '../contract.ts'
import { partitionsFor } from '../span.ts'
import { type Follower, Tail, type TailParts } from './tail.ts'

/** The tails of one stream on this node. A partition has one while a reader needs it. */
export class Feed {
  readonly stream: StreamRef
  readonly #parts: TailParts
  readonly #index = new FilterIndex<Follower>()
  readonly #tails = new Map<number, Tail>()

  constructor(stream: StreamRef, parts: TailParts) {
    this.stream = stream
    this.#parts = parts
  }

  /** Returns the tails of the partitions that a filter can match. */
  acquire(filter: string | null): Tail[] {
    return partitionsFor(filter, this.stream.partitions).map((partition) => {
      let tail = this.#tails.get(partition)
      if (tail === undefined)
        this.#tails.set(partition, (tail = new Tail(this.stream, partition, this.#index, this.#parts)))
      tail.users++
      return tail
    })
  }

  release(follower: Follower, tails: readonly Tail[]): void {
    for (const tail of tails) {
      tail.unpark(follower)
      if (--tail.users > 0) continue
      tail.stop()
      this.#tails.delete(tail.partition)
    }
  }

  /** From now on, the follower is offered each matching record at or after its tail's `next`. */
  attach(follower: Follower, filter: string | null, tails: readonly Tail[]): void {
    this.#index.add(filter, follower)
    for (const tail of tails) tail.follow()
  }

  detach(follower: Follower, filter: string | null, tails: readonly Tail[]): void {
    this.#index.delete(filter, follower)
    for (const tail of tails) tail.followers--
  }
}
