import type { RangeDescriptor } from '../range/coprocessor.ts'
import type { Call, Lane } from './proposal-stream.ts'
import type { Landscape } from './range-cache.ts'

/**
 * All proposal streams of a client: one open stream per range for new calls, plus streams that are draining the calls
 * moved by a split or merge.
 *
 * To keep the calls for each key in order, a range's open stream waits for its draining streams, which drain oldest
 * first.
 */
export class Lanes<Command, Response> {
  /** The open streams, by range id. */
  readonly #open = new Map<string, Lane<Command, Response>>()
  /** The draining streams, oldest first. */
  #draining: Lane<Command, Response>[] = []
  #ages = 0

  /** Returns the stream for a range's new calls. */
  of(range: string): Lane<Command, Response> | undefined {
    return this.#open.get(range)
  }

  add(lane: Lane<Command, Response>): void {
    this.#open.set(lane.descriptor.id, lane)
  }

  *all(): Iterable<Lane<Command, Response>> {
    yield* this.#draining
    yield* this.#open.values()
  }

  /** Whether the stream must wait for older streams of the same range to drain. */
  isHeld(lane: Lane<Command, Response>): boolean {
    const { id } = lane.descriptor
    for (const each of this.#draining) {
      if (lane.age > 0 && each.age >= lane.age) return false
      if (each.descriptor.id === id && each.length > 0) return true
    }
    return false
  }

  /** Returns the streams that are waiting for this one; see {@link isHeld}. */
  behind(lane: Lane<Command, Response>): Lane<Command, Response>[] {
    if (lane.age === 0) return []
    const { id } = lane.descriptor
    return [...this.all()].filter(({ descriptor, age }) => descriptor.id === id && (age === 0 || age > lane.age))
  }

  /** Closes the streams that have finished draining. Returns true if there were any, so that others may proceed. */
  settle(): boolean {
    if (!this.#draining.some((lane) => lane.length === 0)) return false
    for (const lane of this.#draining) if (lane.length === 0) lane.close()
    this.#draining = this.#draining.filter((lane) => lane.length > 0)
    return true
  }

  clear(): void {
    this.#open.clear()
    this.#draining = []
  }

  /** Moves calls whose keys now belong to another range, keeping their order and sequence numbers. */
  reroute(rangeCache: Landscape): void {
    const current = newest(rangeCache.list())
    const age = ++this.#ages
    const arrived: Lane<Command, Response>[] = []
    for (const lane of [...this.all()]) {
      const own = current.get(lane.descriptor.id)
      if (own === undefined || own.epoch.version !== lane.descriptor.epoch.version) lane.rewind()
      if (own !== undefined) lane.descriptor = own
      arrived.push(...this.#moved(lane, rangeCache, age))
      if (own === undefined && lane.length === 0 && lane.age === 0) this.#close(lane)
    }
    // Make the target's open stream drain too, so that future calls queue behind the moved ones.
    for (const { descriptor } of arrived) {
      const taking = this.#open.get(descriptor.id)
      if (taking === undefined || taking.length === 0) continue
      this.#open.delete(descriptor.id)
      taking.age = age
      this.#draining.push(taking)
    }
    this.#draining = [...this.#draining, ...arrived].sort((a, b) => a.age - b.age)
  }

  #moved(lane: Lane<Command, Response>, rangeCache: Landscape, age: number): Iterable<Lane<Command, Response>> {
    const { id } = lane.descriptor
    const forks = new Map<string, Lane<Command, Response>>()
    const calls: Call<Command, Response>[] = lane.extract((call) => (rangeCache.locate(call.key)?.id ?? id) !== id)
    for (const call of calls) {
      const descriptor = rangeCache.locate(call.key)!
      let fork = forks.get(descriptor.id)
      if (fork === undefined) {
        fork = lane.fork(descriptor, lane.age === 0 ? age : lane.age)
        fork.progressMs = lane.progressMs
        fork.answeredMs = lane.answeredMs
        fork.servedMs = lane.servedMs
        forks.set(descriptor.id, fork)
      }
      fork.adopt(call)
    }
    return forks.values()
  }

  #close(lane: Lane<Command, Response>): void {
    this.#open.delete(lane.descriptor.id)
    lane.close()
  }
}

/** Returns the newest descriptor of each range. The cache may also hold a fragment of an older one. */
function newest(ranges: readonly RangeDescriptor[]): Map<string, RangeDescriptor> {
  const current = new Map<string, RangeDescriptor>()
  for (const each of ranges) {
    const known = current.get(each.id)
    if (known === undefined || known.epoch.version < each.epoch.version) current.set(each.id, each)
  }
  return current
}
