/**
 * The one order of a connection's output. A SUBSCRIBE takes a place in it, and the messages behind that place are held
 * until its SUBACK and its retained messages have been sent.
 *
 *     sent ... | place 1 | held held | place 2 | held ...
 *
 * A SUBSCRIBE takes its place as late as it can: at its SUBACK, or at the first message that matches one of its filters.
 * A slow route therefore delays no other subscription. At the bound on time or bytes, all held messages are sent.
 */

import type { Clock } from '../../base/time/clock.ts'
import { FilterIndex } from '../../domain/filter-index.ts'
import { type Message, messageBytes } from '../../domain/message.ts'
import { crossed, THRESHOLD_DEFAULTS, thresholds } from '../../domain/thresholds.ts'
import type { MemoryAccount } from '../memory/account.ts'

/** Maximum wait of a held message of another subscription than the one whose retained messages are being sent. */
export const OTHERS_HOLD_MS_MAX = 250
/**
 * A message of that subscription would displace a retained one. It waits for this long, plus 1 ms for each retained
 * message that is sent meanwhile, up to the total.
 */
export const HOLD_MS_MAX = THRESHOLD_DEFAULTS.retainedHoldMsMax
export const HOLD_TOTAL_MS_MAX = 5_000

/** What a held message counts against the bound on bytes, besides its content. */
const OVERHEAD_BYTES = 200
/** The memory of a held message's record and closures. */
const HELD_BYTES = 600

/** The sequence number of a message that does not come from the session's queue. */
export const UNQUEUED = Number.POSITIVE_INFINITY

export class Place {
  /** Counts the SUBSCRIBEs in the order in which they began. */
  readonly serial: number
  /** True for a SUBSCRIBE of an earlier connection. */
  readonly isResumed: boolean
  /** When the broker began to handle the SUBSCRIBE, or 0 if that is unknown. */
  readonly beganAtMs: number
  /** Counts the places in the order in which they were taken. It is 0 before that. */
  number = 0
  /** The entries of the session's queue up to this one precede the SUBSCRIBE. Null while that is unknown. */
  earlierUpTo: number | null = null
  /** For a persistent session: true once the lookup of `earlierUpTo` has begun. */
  isLookedUp = false
  isAcknowledged = false
  /** What the messages behind it wait for: its SUBACK, its reads, and its retained messages that are not sent yet. */
  unfinished = 1
  isFinished = false
  readonly filters: string[] = []
  /** How many of its filters {@link SendOrder} has indexed. */
  indexed = 0

  constructor(serial: number, isResumed: boolean, beganAtMs: number) {
    this.serial = serial
    this.isResumed = isResumed
    this.beganAtMs = beganAtMs
  }
}

export interface Ordered {
  readonly topic: string
  readonly timestamp: number
  /** Its position in the session's queue, or {@link UNQUEUED}. */
  readonly sequence: number
  readonly publisher: string
  /** True for an entry of the session's queue at QoS 1 or 2, which its feed counts as in flight. */
  readonly awaitsAck?: boolean | undefined
}

interface Held extends Omit<Ordered, 'sequence'> {
  /** The number of the last place before it. */
  readonly follows: number
  readonly bytes: number
  /** A message, or the size of the packets that were copied for this client. */
  readonly content: Message | number
  readonly sinceMs: number
  /** {@link SendOrder.retainedSent} at that time. */
  readonly sentBefore: number
  /** Sends the message, and then whatever must directly follow it. */
  readonly actions: (() => void)[]
}

/** Reports whether one of the held topics belongs to another subscription than the one for which they wait. */
type HoldsOthers = (first: Place, topics: IteratorObject<string>) => boolean

export class SendOrder {
  bytes = 0
  /** The number of held entries of the session's queue at QoS 1 and 2. */
  entries = 0
  lastSerial = 0
  /** Counts the retained messages that have been sent. */
  retainedSent = 0
  readonly #clock: Pick<Clock, 'after' | 'monotonic' | 'now'>
  readonly #bytesMax: number
  readonly #memory: MemoryAccount
  readonly #holdsOthers: HoldsOthers
  #lastNumber = 0
  /** The number of places that are not finished, including those beyond the bound. */
  #unfinished = 0
  /** The SUBSCRIBEs that have not taken their places, in order. */
  readonly #pending = new Set<Place>()
  /** The same by their filters. Most get no message meanwhile, so they are indexed only when one arrives. */
  #byFilter: FilterIndex<Place> | null = null
  readonly #unindexed = new Set<Place>()
  /** The places that hold messages back, in order. */
  readonly #taken = new Set<Place>()
  #held: Held[] = []
  readonly #byTopic = new Map<string, Held[]>()
  readonly #waiters = new Set<() => void>()
  #cancelTimer: (() => void) | null = null
  #isReleasing = false

  constructor(
    clock: Pick<Clock, 'after' | 'monotonic' | 'now'>,
    bytesMax: number,
    memory: MemoryAccount,
    holdsOthers: HoldsOthers,
  ) {
    this.#holdsOthers = holdsOthers
    this.#memory = memory
    this.#clock = clock
    this.#bytesMax = bytesMax
  }

  get isEmpty(): boolean {
    return this.#unfinished === 0 && !this.#isReleasing
  }

  begin(isResumed: boolean): Place {
    const place = new Place(++this.lastSerial, isResumed, isResumed ? 0 : this.#clock.now())
    this.#pending.add(place)
    this.#unfinished++
    return place
  }

  /** Call this before the filter can match a message. */
  addFilter(place: Place, filter: string): void {
    place.filters.push(filter)
    if (this.#pending.has(place)) this.#unindexed.add(place)
  }

  /** Reports that the messages from now on may follow the SUBSCRIBE, except the queue's entries up to `earlierUpTo`. */
  locate(place: Place, earlierUpTo: number): void {
    place.earlierUpTo = earlierUpTo
    // A place can finish before this. Its late retained messages still need a number, to tell which messages follow them.
    if (place.isFinished) place.number = ++this.#lastNumber
    if (place.isAcknowledged) this.acknowledge(place)
  }

  /** Reports that the SUBACK is being sent, so that every later message follows the SUBSCRIBE. */
  acknowledge(place: Place): void {
    place.isAcknowledged = true
    if (place.earlierUpTo !== null) this.#takeUpTo(place.serial, UNQUEUED)
  }

  /** Reports that one of the things that {@link Place.unfinished} counts is done. */
  finish(place: Place): void {
    if (--place.unfinished > 0 || place.isFinished) return
    place.isFinished = true
    this.#unfinished--
    this.#removePending(place)
    if (this.#taken.delete(place)) this.#release()
  }

  /** Returns the number of the last place before a message that has just arrived. */
  position({ topic, sequence }: Ordered): number {
    let last = 0
    for (const places of this.#pending.size === 0 ? [] : this.#index().match(topic))
      for (const { serial } of places) last = Math.max(last, serial)
    if (last > 0) this.#takeUpTo(last, sequence)
    if (sequence === UNQUEUED) return this.#lastNumber
    for (const { earlierUpTo, number } of this.#taken) if (sequence <= earlierUpTo!) return number - 1
    return this.#lastNumber
  }

  /** Whether a message at this position must be held. */
  isClosed(position: number): boolean {
    return this.#isReleasing || this.#firstTaken <= position
  }

  hold(message: Ordered, follows: number, content: Message | number, send: () => void): void {
    const { topic, timestamp, publisher, awaitsAck } = message
    const bytes = (typeof content === 'number' ? content : messageBytes(content)) + OVERHEAD_BYTES
    const sinceMs = this.#clock.monotonic()
    const sentBefore = this.retainedSent
    const held = {
      topic,
      timestamp,
      publisher,
      awaitsAck,
      follows,
      bytes,
      content,
      sinceMs,
      sentBefore,
      actions: [send],
    }
    this.#held.splice(this.#held.findLastIndex((each) => each.follows <= follows) + 1, 0, held)
    const onTopic = this.#byTopic.get(topic)
    if (onTopic === undefined) this.#byTopic.set(topic, [held])
    else onTopic.push(held)
    this.#count(held, 1)
    if (this.bytes > this.#bytesMax) this.#giveUp()
    else this.#startTimer()
  }

  /** Calls `action` after the held messages that precede the place, or after all. Returns false if there are none. */
  afterHeld(place: Place | null, action: () => void): boolean {
    if (!this.#holdsBefore(place)) return false
    this.#held.findLast(({ follows }) => place === null || follows < place.number)!.actions.push(action)
    return true
  }

  /** Like {@link afterHeld}, but it also resolves when the connection closes. Returns null if nothing is held there. */
  heldSent(place: Place | null): Promise<void> | null {
    if (!this.#holdsBefore(place)) return null
    return new Promise((resolve) => {
      const end = () => {
        this.#waiters.delete(end)
        resolve()
      }
      this.#waiters.add(end)
      this.afterHeld(place, end)
    })
  }

  /**
   * Calls `action` after the held messages on a topic up to a timestamp. Returns false if there are none.
   * @param passesOthers true if the older messages of other publishers do not count
   */
  afterOlder(message: Omit<Ordered, 'sequence'>, passesOthers: boolean, action: () => void): boolean {
    const { topic, timestamp, publisher } = message
    const counts = (each: Held) => !passesOthers || each.publisher === publisher
    const older = this.#byTopic.get(topic)?.findLast((each) => each.timestamp <= timestamp && counts(each))
    older?.actions.push(action)
    return older !== undefined
  }

  /** Keeps the held messages on some topics from being sent. */
  discard(isUnwanted: (topic: string) => boolean): void {
    for (const [topic, held] of this.#byTopic)
      if (isUnwanted(topic)) for (const each of held) each.actions[0] = () => {}
  }

  close(): void {
    this.#cancelTimer?.()
    this.#pending.clear()
    this.#unindexed.clear()
    this.#taken.clear()
    this.#byTopic.clear()
    for (const held of this.#held.splice(0)) this.#count(held, -1)
    for (const end of this.#waiters) end()
  }

  #holdsBefore(place: Place | null): boolean {
    return this.#held.length > 0 && (place === null || this.#held[0]!.follows < place.number)
  }

  get #firstTaken(): number {
    return this.#taken.values().next().value?.number ?? Number.POSITIVE_INFINITY
  }

  #takeUpTo(serial: number, sequence: number): void {
    for (const place of this.#pending) {
      if (place.serial > serial) return
      this.#take(place, sequence)
    }
  }

  #take(place: Place, sequence: number): void {
    if (place.earlierUpTo === null || sequence <= place.earlierUpTo || !this.#removePending(place)) return
    place.number = ++this.#lastNumber
    this.#taken.add(place)
  }

  #removePending(place: Place): boolean {
    if (!this.#pending.delete(place)) return false
    this.#unindexed.delete(place)
    if (this.#pending.size === 0) this.#byFilter = null
    else for (let at = 0; at < place.indexed; at++) this.#byFilter!.delete(place.filters[at]!, place)
    return true
  }

  #index(): FilterIndex<Place> {
    this.#byFilter ??= new FilterIndex()
    for (const place of this.#unindexed)
      while (place.indexed < place.filters.length) this.#byFilter.add(place.filters[place.indexed++]!, place)
    this.#unindexed.clear()
    return this.#byFilter
  }

  #count({ bytes, awaitsAck, content }: Held, change: 1 | -1): void {
    this.#memory.charge(change * HELD_BYTES, typeof content === 'number' ? change * content : 0)
    if (typeof content !== 'number') {
      if (change > 0) this.#memory.keep(content)
      else this.#memory.drop(content)
    }
    this.bytes += change * bytes
    if (awaitsAck) this.entries += change
  }

  /** The timer runs for as long as any message is held, so it checks each one within `OTHERS_HOLD_MS_MAX`. */
  #startTimer(): void {
    if (this.#cancelTimer !== null || this.#held.length === 0) return
    this.#cancelTimer = this.#clock.after(Math.min(OTHERS_HOLD_MS_MAX, Math.max(0, this.#leftMs)), () => {
      this.#cancelTimer = null
      const [first] = this.#taken
      if (this.#leftMs <= 0 || this.#holdsOthers(first!, this.#byTopic.keys())) this.#giveUp()
      else this.#startTimer()
    })
  }

  get #leftMs(): number {
    const { sinceMs, sentBefore } = this.#held[0]!
    const waitMs = Math.min(HOLD_TOTAL_MS_MAX, thresholds.retainedHoldMsMax + this.retainedSent - sentBefore)
    return Math.round(sinceMs + waitMs - this.#clock.monotonic())
  }

  /** The retained messages of the places beyond the bound still follow, unless a newer message has displaced them. */
  #giveUp(): void {
    crossed('retainedHoldMsMax')
    this.#taken.clear()
    this.#release()
  }

  /** A delivery can cause another message, such as an event. The new message is held, and the running loop sends it last. */
  #release(): void {
    if (this.#isReleasing) return
    this.#isReleasing = true
    while (this.#held.length > 0 && this.#held[0]!.follows < this.#firstTaken) {
      const held = this.#held.shift()!
      const onTopic = this.#byTopic.get(held.topic)!
      onTopic.splice(onTopic.indexOf(held), 1)
      if (onTopic.length === 0) this.#byTopic.delete(held.topic)
      this.#count(held, -1)
      for (const action of held.actions) action()
    }
    this.#isReleasing = false
    if (this.#held.length > 0) return
    this.#cancelTimer?.()
    this.#cancelTimer = null
  }
}
