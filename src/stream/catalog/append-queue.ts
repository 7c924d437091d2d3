/**
 * Limits each tenant's appends in flight to a range. One publish can become a hundred appends, and other tenants would
 * wait behind all of them in the range's queue. The excess waits here, where the copies still share one message.
 */

import { Fifo } from '../../base/collections/fifo.ts'
import { BrokerError } from '../../base/errors.ts'
import type { Message } from '../../domain/message.ts'
import type { StreamRef, StreamStore } from '../contract.ts'

/** Twice what the range's client sends ahead, so that a single tenant keeps the range busy. */
const WINDOW_BYTES = 4 * 1024 * 1024
/** What an append counts in addition to its message, so that small ones fill the window too. */
const APPEND_BYTES = 256
const WAITING_MAX = 262_144
/** Maximum size of the messages that wait in a lane. The copies of a message count once. */
const WAITING_BYTES_MAX = 64 * 1024 * 1024

type Entry = Parameters<StreamStore['append']>[2]
type Done = Parameters<StreamStore['append']>[3]

/** The appends of one tenant to one range. */
interface Lane {
  key: string
  /** The number of partitions that use this lane. */
  partitions: number
  sentBytes: number
  waiting: Fifo<Append>
  waitingBytes: number
  lastWaiting: Message | null
}

/** A partition with unfinished appends. It keeps its lane through a split, so that they stay in order. */
interface Target {
  key: string
  lane: Lane
  unfinished: number
}

interface Append {
  target: Target
  stream: StreamRef
  partition: number
  entry: Entry
  done: Done
  /** What it counts in `waitingBytes`. */
  heldBytes: number
}

export class AppendQueue {
  readonly #store: Pick<StreamStore, 'append' | 'rangeOf'>
  readonly #lanes = new Map<string, Lane>()
  readonly #targets = new Map<string, Target>()

  constructor(store: Pick<StreamStore, 'append' | 'rangeOf'>) {
    this.#store = store
  }

  /** Like {@link StreamStore.append}. If too many appends wait, `done` is called synchronously, so none overtakes this one. */
  append(stream: StreamRef, partition: number, entry: Entry, done: Done): void {
    const target = this.#targetOf(stream, partition)
    const { lane } = target
    const append = { target, stream, partition, entry, done, heldBytes: 0 }
    target.unfinished++
    if (lane.waiting.length === 0 && lane.sentBytes < WINDOW_BYTES) return this.#send(append)
    const isCopy = lane.lastWaiting === entry.message
    if (lane.waiting.length >= WAITING_MAX || (!isCopy && lane.waitingBytes >= WAITING_BYTES_MAX)) {
      const text = `Cannot record a message: ${lane.waiting.length} stream writes of tenant "${stream.tenant}" are pending`
      return this.#finish(append, new BrokerError('OVERLOADED', text), null)
    }
    append.heldBytes = isCopy ? 0 : sizeOf(entry.message)
    lane.lastWaiting = entry.message
    lane.waitingBytes += append.heldBytes
    lane.waiting.push(append)
  }

  #targetOf(stream: StreamRef, partition: number): Target {
    const key = stream.id + partition
    let target = this.#targets.get(key)
    if (target === undefined) {
      const lane = this.#laneOf(`${stream.tenant}\0${this.#store.rangeOf(stream, partition)}`)
      lane.partitions++
      this.#targets.set(key, (target = { key, lane, unfinished: 0 }))
    }
    return target
  }

  #laneOf(key: string): Lane {
    let lane = this.#lanes.get(key)
    if (lane === undefined) {
      lane = { key, partitions: 0, sentBytes: 0, waiting: new Fifo(), waitingBytes: 0, lastWaiting: null }
      this.#lanes.set(key, lane)
    }
    return lane
  }

  #send(append: Append): void {
    const { lane } = append.target
    const bytes = APPEND_BYTES + sizeOf(append.entry.message)
    lane.sentBytes += bytes
    this.#store.append(append.stream, append.partition, append.entry, (error, outcome) => {
      lane.sentBytes -= bytes
      // The waiting appends fail with an earlier one, as in the range's queue. Otherwise they would overtake its retry.
      const failed: Append[] = []
      while (lane.waiting.length > 0 && (error !== null || lane.sentBytes < WINDOW_BYTES)) {
        const next = lane.waiting.shift()!
        lane.waitingBytes -= next.heldBytes
        if (error === null) this.#send(next)
        else failed.push(next)
      }
      if (lane.waiting.length === 0) lane.lastWaiting = null
      this.#finish(append, error, outcome)
      for (const each of failed) this.#finish(each, error, null)
    })
  }

  #finish({ target, done }: Append, ...result: Parameters<Done>): void {
    if (--target.unfinished === 0) {
      this.#targets.delete(target.key)
      if (--target.lane.partitions === 0) this.#lanes.delete(target.lane.key)
    }
    done(...result)
  }
}

function sizeOf({ topic, publisher, properties, payload }: Message): number {
  return topic.length + publisher.length + properties.length + payload.length
}
