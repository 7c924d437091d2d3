import { assert } from '../../base/assert.ts'

/** Once the oldest connection of a lane has waited this long, the newest is served first. */
export const FIFO_MS_MAX = 500
/** Maximum number of unverified lanes. Further connections share one lane, so that invented names gain nothing. */
const UNVERIFIED_LANES_MAX = 64
const OVERFLOW_LANE = '?'
/** Maximum number of lanes that are compared to choose one. The chosen lane moves to the back, so all get their turn. */
const COMPARED_MAX = 128

/** Names a lane. */
export interface LaneKey {
  readonly name: string
  /** False if the client could have chosen the name freely. All such lanes together get the share of one tenant. */
  readonly isVerified: boolean
}

/** The connections that share one fair share of admissions, normally those of one tenant. */
export interface Lane<Item> extends LaneKey {
  /** The number of the lane's arrivals that count against the limit. */
  inProgress: number
  /** The number of the lane's connections that wait. */
  waiting: number
  oldest: Item | null
  newest: Item | null
  /** The waiting connections that go first. Allocated lazily, because most lanes last for one arrival. */
  preferred: Set<Item> | null
  /** Whether the lane's last admission went to one of them. */
  wasPreferred: boolean
}

/** What decides a lane's place in the order of admission. */
type LaneLoad = Pick<Lane<unknown>, 'isVerified' | 'inProgress'>

/** A connection in a lane. The waiting ones form a doubly linked list, so that any of them can leave in constant time. */
export interface Queued<Item> {
  readonly key: LaneKey
  /** The memory that the connection holds while it waits. */
  readonly bytes: number
  /** When the connection began to wait, on the monotonic clock. */
  sinceMs: number
  /** Set while the connection waits or counts against the limit. */
  lane: Lane<Item> | null
  older: Item | null
  newer: Item | null
}

/**
 * Decides which waiting connection is admitted next: one from the lane with the fewest arrivals in progress. Within a
 * lane the order is first in, first out, until the wait grows long. Then the newest goes first, because the oldest are
 * about to give up. Preferred connections get every second admission of their lane. This is a pure data structure.
 */
export class WaitQueue<Item extends Queued<Item>> {
  inProgress = 0
  waiting = 0
  waitingBytes = 0
  readonly #lanes = new Map<string, Lane<Item>>()
  /** The lanes with waiting connections, in round-robin order. */
  readonly #backlogged = new Set<Lane<Item>>()
  #unverifiedLanes = 0
  #unverifiedInProgress = 0

  /** Whether `key` has no connection in progress or waiting, and is not one of many unverified names. */
  isIdle(key: LaneKey): boolean {
    return !this.#lanes.has(key.name) && (key.isVerified || this.#unverifiedLanes < UNVERIFIED_LANES_MAX)
  }

  /** Whether `key` is idle, and would be served before the lanes that wait. Among equals, those go first. */
  goesFirst(key: LaneKey): boolean {
    if (!this.isIdle(key)) return false
    return this.waiting === 0 || this.#compare({ isVerified: key.isVerified, inProgress: 0 }, this.#next()) < 0
  }

  /** Counts a connection against the limit. It must be neither waiting nor counted. */
  count(item: Item): void {
    const lane = (item.lane = this.#laneOf(item.key))
    this.#addInProgress(lane, 1)
  }

  /** Undoes {@link count}. */
  uncount(item: Item): void {
    this.#addInProgress(item.lane!, -1)
    this.#leave(item)
  }

  /** Makes a connection wait. It must be neither waiting nor counted. */
  push(item: Item): void {
    const lane = (item.lane = this.#laneOf(item.key))
    item.older = lane.newest
    if (lane.newest === null) lane.oldest = item
    else lane.newest.newer = item
    lane.newest = item
    if (lane.waiting++ === 0) this.#backlogged.add(lane)
    this.waiting++
    this.waitingBytes += item.bytes
  }

  /** Lets a waiting connection go first in its lane. */
  prefer(item: Item): void {
    const lane = item.lane!
    lane.preferred ??= new Set()
    lane.preferred.add(item)
  }

  /** Ends all preferences, and returns the waiting connections, each lane's newest first. */
  resetPreferences(): Item[] {
    const items: Item[] = []
    for (const lane of this.#backlogged) {
      lane.preferred = null
      for (let item = lane.newest; item !== null; item = item.older) items.push(item)
    }
    return items
  }

  /** Undoes {@link push}. */
  remove(item: Item): void {
    const { older, newer } = item
    const lane = item.lane!
    assert(older !== null || lane.oldest === item, 'Only a waiting connection can leave the queue')
    if (older === null) lane.oldest = newer
    else older.newer = newer
    if (newer === null) lane.newest = older
    else newer.older = older
    item.older = item.newer = null
    lane.preferred?.delete(item)
    if (--lane.waiting === 0) this.#backlogged.delete(lane)
    this.waiting--
    this.waitingBytes -= item.bytes
    this.#leave(item)
  }

  /** Removes and returns the connection to admit next. At least one must be waiting. */
  take(nowMs: number): Item {
    const lane = this.#next()
    const preferred = lane.wasPreferred ? undefined : lane.preferred?.values().next().value
    lane.wasPreferred = preferred !== undefined
    const item = preferred ?? (nowMs - lane.oldest!.sinceMs > FIFO_MS_MAX ? lane.newest! : lane.oldest!)
    this.#backlogged.delete(lane)
    this.#backlogged.add(lane)
    this.remove(item)
    return item
  }

  /** Returns the connection to refuse when too many wait: the oldest of the longest lane. At least one must be waiting. */
  victim(): Item {
    return this.#first((a, b) => b.waiting - a.waiting).oldest!
  }

  /** Returns the connections that have waited since before `beforeMs`, up to `limit`. */
  waitingSince(beforeMs: number, limit: number): Item[] {
    const found: Item[] = []
    for (const { oldest } of this.#backlogged) {
      for (let item = oldest; item !== null && item.sinceMs < beforeMs; item = item.newer) {
        if (found.push(item) === limit) return found
      }
    }
    return found
  }

  #next(): Lane<Item> {
    return this.#first((a, b) => this.#compare(a, b))
  }

  #compare(a: LaneLoad, b: LaneLoad): number {
    return this.#shareOf(a) - this.#shareOf(b) || a.inProgress - b.inProgress
  }

  #first(compare: (a: Lane<Item>, b: Lane<Item>) => number): Lane<Item> {
    let best: Lane<Item> | null = null
    let left = COMPARED_MAX
    for (const lane of this.#backlogged) {
      if (best === null || compare(lane, best) < 0) best = lane
      if (--left === 0) break
    }
    return best!
  }

  #shareOf(lane: LaneLoad): number {
    return lane.isVerified ? lane.inProgress : this.#unverifiedInProgress
  }

  #addInProgress(lane: Lane<Item>, count: number): void {
    lane.inProgress += count
    this.inProgress += count
    if (!lane.isVerified) this.#unverifiedInProgress += count
  }

  #laneOf({ name, isVerified }: LaneKey): Lane<Item> {
    const known = this.#lanes.get(name)
    if (known !== undefined) return known
    if (!isVerified && name !== OVERFLOW_LANE && this.#unverifiedLanes >= UNVERIFIED_LANES_MAX) {
      return this.#laneOf({ name: OVERFLOW_LANE, isVerified })
    }
    const lane: Lane<Item> = {
      name,
      isVerified,
      inProgress: 0,
      waiting: 0,
      oldest: null,
      newest: null,
      preferred: null,
      wasPreferred: false,
    }
    this.#lanes.set(name, lane)
    if (!isVerified) this.#unverifiedLanes++
    return lane
  }

  /** Deletes the connection's lane if that is now empty. */
  #leave(item: Item): void {
    const lane = item.lane!
    item.lane = null
    if (lane.inProgress + lane.waiting > 0) return
    this.#lanes.delete(lane.name)
    if (!lane.isVerified) this.#unverifiedLanes--
  }
}
