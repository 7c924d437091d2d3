/**
 * Sends each insert for a group to the partition that its ordering key selects. A node starts at the root, and learns of
 * a division when a partition responds `moved`.
 *
 * A publisher's inserts that are in flight share a *lane*, which keeps the depths that it began with. When one is
 * rejected, the lane waits for the others and then sends them again in order, so no later message takes a shortcut.
 *
 * Hot path (benchmark: `scale-model --workloads group`).
 */

import { hashText, murmurFinish } from '../../base/bytes/hash.ts'
import { unpooled } from '../../base/bytes/unpooled.ts'
import { orderingKey } from '../../domain/group-order.ts'
import { QueueFull } from '../../domain/refusals.ts'
import type { Done, MutateOptions } from '../../kv/client/client.ts'
import type { InsertCommand } from '../queue/store/types.ts'
import type { InboxRanges } from '../ranges.ts'
import { nameOf, ownerNameOf, parseStart } from '../store/schema.ts'
import type { Response } from '../store/tables.ts'
import { childFor, firstDepth, partitionStart } from './store/partitions.ts'

/** Maximum groups whose depths are cached. Above it, all are forgotten and learned again. */
const GROUPS_MAX = 10_000
/** In place of a depth: the partition has ended with its last member, so its parent takes its messages. */
const ENDED = -1

/** The known depths of a group's partitions. It is never changed, so a lane can keep it. */
type Depths = ReadonlyMap<number, number>
const UNDIVIDED: Depths = new Map()

interface KnownGroup {
  incarnation: number
  depths: Depths
  keys: Uint8Array[]
}

interface PendingInsert {
  command: InsertCommand
  done: Done<Response>
  options: MutateOptions | undefined
  tag: number
  /** Its position in its lane. */
  number: number
}

class Lane {
  readonly group: string
  readonly name: string
  depths: Depths
  /** The depths with which the rejected inserts will be sent again. */
  learned: Depths
  inFlight = 0
  count = 0
  /** The inserts with a lower number have been sent at least once. */
  sentUpTo = 0
  /** The inserts that were rejected or have not been sent yet. */
  waiting: PendingInsert[] = []
  /** The latest failure. Inserts between these numbers must not be sent any more, or they would overtake its retry. */
  failure: { error: Error; after: number; before: number } | null = null

  constructor(group: string, name: string, depths: Depths) {
    this.group = group
    this.name = name
    this.depths = this.learned = depths
  }
}

export class PartitionRouter {
  readonly #ranges: Pick<InboxRanges, 'mutateWith'>
  readonly #mayDivide: () => boolean
  readonly #groups = new Map<string, KnownGroup>()
  readonly #lanes = new Map<string, Lane>()

  /** @param mayDivide whether the cluster is large enough to divide groups */
  constructor(ranges: Pick<InboxRanges, 'mutateWith'>, mayDivide: () => boolean) {
    this.#ranges = ranges
    this.#mayDivide = mayDivide
  }

  /** @param command names the root */
  insert(command: InsertCommand, done: Done<Response>, options: MutateOptions | undefined, tag: number): void {
    const group = nameOf(command.key)
    const name = group + command.message.publisher
    let lane = this.#lanes.get(name)
    if (lane === undefined) {
      const known = this.#groups.get(group)
      lane = new Lane(group, name, known?.incarnation === command.incarnation ? known.depths : UNDIVIDED)
      this.#lanes.set(name, lane)
    }
    const insert = { command, done, options, tag, number: lane.count++ }
    if (lane.waiting.length === 0 && mayJoin(lane, insert)) return this.#send(lane, insert)
    lane.waiting.push(insert)
    this.#resume(lane)
  }

  #send(lane: Lane, insert: PendingInsert): void {
    const { partition, depth } = locate(lane.depths, insert.command)
    const command: InsertCommand =
      depth === 0
        ? insert.command
        : { ...insert.command, key: this.#keyOf(lane, insert.command, partition), countsDrops: true, depth }
    let { options } = insert
    // A command that a quorum has received may still be rejected, so only its response acknowledges it.
    const received = options?.received !== undefined && this.#mayBeMoved(lane, command) ? options.received : undefined
    if (received !== undefined) options = { ...options, received: undefined }
    lane.inFlight++
    lane.sentUpTo = Math.max(lane.sentUpTo, insert.number + 1)
    const onResponse: Done<Response> = (error, response) => {
      const moved = typeof response === 'object' && response?.type === 'moved' ? response.depth : null
      if (moved !== null || (response === 'absent' && partition > 0)) {
        this.#learn(lane, command.incarnation, partition, moved ?? ENDED)
        lane.waiting.push(insert)
      } else {
        if (error === null) received?.(insert.tag)
        if (received !== undefined && response === 'ok' && depth === 0) this.#groupOf(lane, command.incarnation)
        this.#finish(lane, insert, command.key, error, response)
      }
      lane.inFlight--
      this.#resume(lane)
    }
    this.#ranges.mutateWith(command.key, command, onResponse, options, insert.tag)
  }

  /** A queue stays divided when the cluster shrinks, so only a response shows that it is not. */
  #mayBeMoved({ group }: Lane, { incarnation }: InsertCommand): boolean {
    const known = this.#groups.get(group)
    return known?.incarnation !== incarnation || known.depths !== UNDIVIDED || this.#mayDivide()
  }

  #finish(lane: Lane, insert: PendingInsert, key: Uint8Array, error: Error | null, response: Response | null): void {
    if (error !== null || response === 'full') {
      const after = Math.min(insert.number, lane.failure?.after ?? insert.number)
      lane.failure = { error: error ?? new QueueFull(ownerNameOf(parseStart(key).inbox)), after, before: lane.count }
    }
    insert.done(error, response, insert.tag)
    const { incarnation, allowance } = insert.command
    if (response !== 'full' || allowance !== undefined) return
    // See `refusal.ts`. If this fails, the partition stops waiting at its deadline.
    this.#ranges.mutateWith(key, { type: 'confirm-refusal', key, incarnation }, () => {})
  }

  #resume(lane: Lane): void {
    if (lane.inFlight > 0) return
    const { waiting } = lane
    if (waiting.length === 0) return void this.#lanes.delete(lane.name)
    // The lane counts as busy meanwhile, because a callback may run synchronously.
    lane.inFlight++
    waiting.sort((a, b) => a.number - b.number)
    // A rejected insert continues from the partition that rejected it. Any other may have to begin at the root.
    const { sentUpTo } = lane
    const restarts = waiting[0]!.number >= sentUpTo && mayBeRepeated(waiting[0]!)
    lane.depths = lane.learned = restarts ? UNDIVIDED : lane.learned
    let count = 0
    for (const insert of [...waiting]) {
      const { failure } = lane
      if (failure !== null && insert.number > failure.after && insert.number < failure.before) {
        insert.done(failure.error, null, insert.tag)
      } else if (insert.number < sentUpTo || mayJoin(lane, insert)) this.#send(lane, insert)
      else break
      count++
    }
    waiting.splice(0, count)
    lane.inFlight--
    this.#resume(lane)
  }

  #learn(lane: Lane, incarnation: number, partition: number, depth: number): void {
    lane.learned = new Map(lane.learned).set(partition, depth)
    // An ended partition may be created again with fewer children.
    if (depth === ENDED) return void this.#groups.delete(lane.group)
    const known = this.#groupOf(lane, incarnation)
    if (depth > (known.depths.get(partition) ?? 0)) known.depths = new Map(known.depths).set(partition, depth)
  }

  #groupOf({ group }: Lane, incarnation: number): KnownGroup {
    let known = this.#groups.get(group)
    if (known?.incarnation === incarnation) return known
    if (this.#groups.size >= GROUPS_MAX) this.#groups.clear()
    this.#groups.set(group, (known = { incarnation, depths: UNDIVIDED, keys: [] }))
    return known
  }

  #keyOf({ group }: Lane, { key }: InsertCommand, partition: number): Uint8Array {
    const keys = this.#groups.get(group)?.keys ?? []
    return (keys[partition] ??= unpooled(partitionStart(key, partition)))
  }
}

/**
 * Whether the message may have been stored before a division. It then begins at the root and passes every partition that
 * once took its key, because each detects only its own duplicates.
 */
function mayBeRepeated({ command: { dedup } }: PendingInsert): boolean {
  return dedup !== null && dedup.isFirstAttempt !== true
}

function mayJoin(lane: Lane, insert: PendingInsert): boolean {
  return lane.depths === UNDIVIDED || !mayBeRepeated(insert)
}

function locate(depths: Depths, { message, orderBy }: InsertCommand): { partition: number; depth: number } {
  if (depths === UNDIVIDED) return { partition: 0, depth: 0 }
  // An unordered group spreads even one publisher's topics, and keeps the order within each.
  const key = orderBy === undefined ? message.publisher + message.topic : orderingKey(orderBy, message)
  const hash = murmurFinish(hashText(key))
  for (let partition = 0; ;) {
    const depth = depths.get(partition) ?? firstDepth(partition)
    const child = childFor(partition, depth, hash)
    if (child === null || depths.get(child) === ENDED) return { partition, depth }
    partition = child
  }
}
