import { Fifo } from '../../base/collections/fifo.ts'
import type { StreamRecord } from '../contract.ts'
import { stampOf } from '../stamp.ts'

/** A queue that keeps the order of each partition, and merges the partitions by stamp. */
export class MergedFifo<Item extends StreamRecord> {
  length = 0
  /** By partition. None is empty. */
  readonly #queues = new Map<number, Fifo<Item>>()

  push(record: Item): void {
    let queue = this.#queues.get(record.partition)
    if (queue === undefined) this.#queues.set(record.partition, (queue = new Fifo()))
    queue.push(record)
    this.length++
  }

  peek(): Item | undefined {
    let first: Item | undefined
    for (const queue of this.#queues.values()) {
      const record = queue.peek()!
      if (first === undefined || stampOf(record) < stampOf(first)) first = record
    }
    return first
  }

  shift(): Item | undefined {
    const first = this.peek()
    if (first === undefined) return undefined
    const queue = this.#queues.get(first.partition)!
    queue.shift()
    if (queue.length === 0) this.#queues.delete(first.partition)
    this.length--
    return first
  }

  *[Symbol.iterator](): Iterator<Item> {
    for (const queue of this.#queues.values()) yield* queue
  }
}
