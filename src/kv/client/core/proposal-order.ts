/**
 * The state machine that keeps a client's commands in order while ranges split and merge. `RoutedClient` drives it.
 *
 * A range applies the commands of one stream id in order, and drops one that arrives after a later one. It does not
 * order two streams. Each range has one *open* queue for new commands. A command that has been sent must keep its stream
 * id and number, so a split or merge moves it to a *draining* queue, which is a fork of its former one.
 *
 * Invariants:
 * - An open queue sends nothing, and has no sent command, while its range has a draining queue.
 * - No two draining queues have commands for the same key, so they send independently.
 * - A command that has failed may still be in flight. Its queue keeps draining until that command is *fenced*: the range
 *   has responded to a later command of the queue, or has a new epoch. The open queue's commands serve as fences.
 *
 * So a key's commands are applied in call order, and at most once, even those that have failed.
 *
 * Hot path: without a draining queue, `open`, `sender` and `settle` allocate nothing (`bench/micro/store.ts`).
 */

import { asBuffer } from '../../../base/bytes/binary.ts'
import type { RangeDescriptor } from '../../range/coprocessor.ts'
import type { RangeCache } from '../range-cache.ts'
import { type Call, ProposalStream } from './proposal-stream.ts'

type Matcher<Command, Response> = (call: Call<Command, Response>) => boolean

export class ProposalOrder<Command, Response> {
  /** The open queue of each range id. */
  readonly #open = new Map<string, ProposalStream<Command, Response>>()
  /** The draining queues of each range id that has any. */
  readonly #draining = new Map<string, ProposalStream<Command, Response>[]>()
  readonly #incarnation: string
  #streams = 0

  /** @param incarnation a globally unique prefix for the stream ids */
  constructor(incarnation: string) {
    this.#incarnation = incarnation
  }

  /** Returns the queue for a range's new commands. */
  open(descriptor: RangeDescriptor): ProposalStream<Command, Response> {
    let stream = this.#open.get(descriptor.id)
    if (stream === undefined) {
      stream = new ProposalStream(descriptor, this.#newStreamId(), false)
      this.#open.set(descriptor.id, stream)
    }
    return stream
  }

  *all(): Iterable<ProposalStream<Command, Response>> {
    for (const streams of this.#draining.values()) yield* streams
    yield* this.#open.values()
  }

  /**
   * Returns the queue that may send the next commands of `stream`, or null if they must wait. That is `stream` itself,
   * unless this call has moved them to a draining queue as its fence.
   */
  sender(stream: ProposalStream<Command, Response>): ProposalStream<Command, Response> | null {
    const draining = stream.isDraining ? undefined : this.#stillDraining(stream.descriptor.id)
    return draining === undefined ? stream : moveFences(stream, draining)
  }

  /**
   * Removes and returns the unanswered commands of `stream` that `fails` selects.
   * @param failsBehind selects further ones from the open queue that waits for `stream`
   */
  abandon(
    stream: ProposalStream<Command, Response>,
    fails: Matcher<Command, Response>,
    failsBehind: Matcher<Command, Response> | null = null,
  ): Call<Command, Response>[] {
    const calls = stream.abandon(fails)
    if (!stream.isDraining || stream.closed) return calls
    const { id } = stream.descriptor
    // The first queue takes the keys that no other has. Recording its keys too would let them grow without a bound.
    if (this.#draining.get(id)?.[0] !== stream) for (const { key } of calls) stream.abandonedKeys.add(keyText(key))
    const behind = failsBehind === null ? undefined : this.#open.get(id)?.abandon(failsBehind)
    return behind === undefined ? calls : calls.concat(behind)
  }

  /** Call it after commands have left `stream`. Returns the open queue if that has waited for them. */
  settle(stream: ProposalStream<Command, Response>): ProposalStream<Command, Response> | null {
    if (!stream.isDraining || stream.length > 0) return null
    this.#stillDraining(stream.descriptor.id)
    const open = this.#open.get(stream.descriptor.id)
    return open !== undefined && open.unsent > 0 ? open : null
  }

  /** Gives a queue a new stream id, because its range has no record of the commands that it has acknowledged. */
  renew(stream: ProposalStream<Command, Response>): void {
    stream.renew(this.#newStreamId())
  }

  /** Moves each pending command to a queue of the range that now holds its key. */
  reroute(rangeCache: RangeCache): void {
    const current = newest(rangeCache.list())
    for (const stream of this.all()) stream.follow(current.get(stream.descriptor.id))
    for (const stream of [...this.all()]) {
      const { id } = stream.descriptor
      const moved = new Map<string, Call<Command, Response>[]>()
      for (const call of stream.extract(({ key }) => (rangeCache.locate(key)?.id ?? id) !== id)) {
        const range = rangeCache.locate(call.key)!.id
        if (!moved.has(range)) moved.set(range, [])
        moved.get(range)!.push(call)
      }
      for (const [range, calls] of moved) this.#move(stream, calls, current.get(range)!)
    }
    for (const [id, open] of this.#open) {
      if (this.#stillDraining(id) !== undefined) {
        this.#move(
          open,
          open.extract((call) => open.hasSent(call)),
          open.descriptor,
        )
      }
      if (current.has(id) || open.length > 0) continue
      this.#open.delete(id)
      open.close()
    }
  }

  clear(): void {
    this.#open.clear()
    this.#draining.clear()
  }

  /** Queues commands of `source` for a range. The unsent ones of an open queue need no fork, and get new numbers. */
  #move(
    source: ProposalStream<Command, Response>,
    calls: readonly Call<Command, Response>[],
    to: RangeDescriptor,
  ): void {
    const forked = calls.filter((call) => source.isDraining || source.hasSent(call))
    if (forked.length > 0) this.#draining.set(to.id, [...(this.#draining.get(to.id) ?? []), source.fork(to, forked)])
    if (forked.length < calls.length) this.open(to).takeOver(source, calls.slice(forked.length))
  }

  /** Closes a range's draining queues that are empty and need no fence. Returns the others, if there are any. */
  #stillDraining(range: string): ProposalStream<Command, Response>[] | undefined {
    const streams = this.#draining.get(range)
    if (streams === undefined) return undefined
    for (const stream of streams) if (stream.length === 0 && !stream.needsFence) stream.close()
    const left = streams.filter(({ closed }) => !closed)
    if (left.length > 0) this.#draining.set(range, left)
    else this.#draining.delete(range)
    return this.#draining.get(range)
  }

  #newStreamId(): string {
    return `${this.#incarnation}.${++this.#streams}`
  }
}

/**
 * Once all of a range's draining queues are empty, moves the first commands of its open queue to one of them, and
 * returns that one. A command must go to the queue that has abandoned a command for the same key, if there is one.
 */
function moveFences<Command, Response>(
  open: ProposalStream<Command, Response>,
  draining: readonly ProposalStream<Command, Response>[],
): ProposalStream<Command, Response> | null {
  if (open.length === 0 || draining.some(({ length }) => length > 0)) return null
  const carrierOf = ({ key }: Call<Command, Response>) =>
    draining.find(({ abandonedKeys }) => abandonedKeys.size > 0 && abandonedKeys.has(keyText(key))) ?? draining[0]!
  const carrier = carrierOf(open.oldest!)
  let isPrefix = true
  carrier.takeOver(
    open,
    open.extract((call) => (isPrefix &&= carrierOf(call) === carrier)),
  )
  return carrier
}

function keyText(key: Uint8Array): string {
  return asBuffer(key).toString('latin1')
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
