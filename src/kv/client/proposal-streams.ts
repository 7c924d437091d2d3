import type { RangeDescriptor } from '../range/coprocessor.ts'
import type { Call, ProposalStream } from './proposal-stream.ts'
import type { RangeCache } from './range-cache.ts'

/**
 * A storage client's queues (streams) of commands to be proposed to ranges. Each range has one open queue for new
 * commands. After a split or merge, it may also have older queues that are still draining. A range's queues send one at
 * a time, oldest first, so that each key's commands stay in order.
 */
export class ProposalStreams<Command, Response> {
  /** For each range id, the ordered stream through which this client proposes new commands to that range. */
  readonly #open = new Map<string, ProposalStream<Command, Response>>()
  /**
   * The queues of commands that were pending when a range split or merged, oldest first. They finish sending those
   * commands, and accept a new one only as a fence.
   */
  #draining: ProposalStream<Command, Response>[] = []
  #ages = 0

  /**
   * Returns the ordered stream through which new commands are proposed to a range, or undefined if there is none yet.
   */
  of(range: string): ProposalStream<Command, Response> | undefined {
    return this.#open.get(range)
  }

  add(stream: ProposalStream<Command, Response>): void {
    this.#open.set(stream.descriptor.id, stream)
  }

  *all(): Iterable<ProposalStream<Command, Response>> {
    yield* this.#draining
    yield* this.#open.values()
  }

  /**
   * Returns true if this queue of commands must not send yet, because an older queue for the same range still has
   * commands pending.
   */
  isHeld(stream: ProposalStream<Command, Response>): boolean {
    const { id } = stream.descriptor
    for (const each of this.#draining) {
      if (stream.age > 0 && each.age >= stream.age) return false
      if (each.descriptor.id === id && each.length > 0) return true
    }
    return false
  }

  /**
   * Returns the newer command queues for the same range, which must wait until `stream` is empty so that commands stay
   * in order. A range has several queues only after a split or merge.
   */
  behind(stream: ProposalStream<Command, Response>): ProposalStream<Command, Response>[] {
    if (stream.age === 0) return []
    const { id } = stream.descriptor
    return [...this.all()].filter(({ descriptor, age }) => descriptor.id === id && (age === 0 || age > stream.age))
  }

  /**
   * Closes the command queues left over from a range split or merge that are now empty. Returns true if it closed any,
   * which means that newer queues may start sending.
   */
  settle(): boolean {
    const finished = this.#draining.filter((stream) => stream.length === 0 && !stream.needsFence)
    for (const stream of finished) stream.close()
    this.#draining = this.#draining.filter((stream) => !stream.closed)
    return finished.length > 0
  }

  /**
   * Returns the draining queue that must carry a range's next command, if there is one. A command that has timed out may
   * still be in flight, and the range drops it only after a later command with the same stream id. Without that fence,
   * it could be applied after the commands of the open queue.
   */
  takeUnfenced(range: string): ProposalStream<Command, Response> | undefined {
    if (this.#draining.length === 0) return undefined
    const unfenced = this.#draining.find(({ descriptor, needsFence }) => needsFence && descriptor.id === range)
    if (unfenced === undefined) return undefined
    // A draining queue goes first, so the new command would overtake any that are pending.
    for (const each of this.all()) if (each.descriptor.id === range && each.length > 0) return undefined
    unfenced.needsFence = false
    return unfenced
  }

  clear(): void {
    this.#open.clear()
    this.#draining = []
  }

  /**
   * After a range split or merge, moves each pending command to a queue for the range that now holds the command's key.
   * The commands keep their order and sequence numbers.
   */
  reroute(rangeCache: RangeCache): void {
    const current = newest(rangeCache.list())
    const age = ++this.#ages
    const arrived: ProposalStream<Command, Response>[] = []
    for (const stream of [...this.all()]) {
      const own = current.get(stream.descriptor.id)
      if (own === undefined || own.epoch.version !== stream.descriptor.epoch.version) {
        stream.rewind()
        // The range rejects whatever was sent for its earlier epoch.
        stream.needsFence = false
      }
      if (own !== undefined) stream.descriptor = own
      arrived.push(...this.#moved(stream, rangeCache, age))
      if (own === undefined && stream.length === 0 && stream.age === 0) this.#close(stream)
    }
    // After a split or merge, newer commands must not overtake the pending ones that were redirected to another range.
    // So close that range's current queue. Newer commands go into a new queue, which is sent after the redirected ones.
    for (const { descriptor } of arrived) {
      const taking = this.#open.get(descriptor.id)
      if (taking === undefined || taking.length === 0) continue
      this.#open.delete(descriptor.id)
      taking.age = age
      this.#draining.push(taking)
    }
    this.#draining = [...this.#draining, ...arrived].sort((a, b) => a.age - b.age)
  }

  #moved(
    stream: ProposalStream<Command, Response>,
    rangeCache: RangeCache,
    age: number,
  ): Iterable<ProposalStream<Command, Response>> {
    const { id } = stream.descriptor
    const forks = new Map<string, ProposalStream<Command, Response>>()
    const calls: Call<Command, Response>[] = stream.extract((call) => (rangeCache.locate(call.key)?.id ?? id) !== id)
    for (const call of calls) {
      const descriptor = rangeCache.locate(call.key)!
      let fork = forks.get(descriptor.id)
      if (fork === undefined) {
        fork = stream.fork(descriptor, stream.age === 0 ? age : stream.age)
        fork.progressMs = stream.progressMs
        fork.answeredMs = stream.answeredMs
        forks.set(descriptor.id, fork)
      }
      fork.adopt(call)
    }
    return forks.values()
  }

  #close(stream: ProposalStream<Command, Response>): void {
    this.#open.delete(stream.descriptor.id)
    stream.close()
  }
}

/**
 * Returns the newest descriptor for each range id. `ranges` can list an id more than once, because the range cache may
 * still hold an outdated descriptor for some of the range's keys.
 */
function newest(ranges: readonly RangeDescriptor[]): Map<string, RangeDescriptor> {
  const current = new Map<string, RangeDescriptor>()
  for (const each of ranges) {
    const known = current.get(each.id)
    if (known === undefined || known.epoch.version < each.epoch.version) current.set(each.id, each)
  }
  return current
}
