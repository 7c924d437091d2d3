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
import { type Message, messageBytes, remainingExpirySeconds } from '../../domain/message.ts'
import { crossed, THRESHOLD_DEFAULTS, thresholds } from '../../domain/thresholds.ts'
import type { MemoryAccount } from '../memory/account.ts'
import { type Live, type Place, UNQUEUED } from './place.ts'
import { SentLive } from './sent-live.ts'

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

type MutablePlace = { -readonly [Field in keyof Place]: Place[Field] }

interface Held {
  readonly live: Live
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
  readonly sent: SentLive
  isClosed = false
  bytes = 0
  /** The number of held entries of the session's queue at QoS 1 and 2. */
  entries = 0
  /** Counts the retained messages that have been sent. */
  retainedSent = 0
  readonly #clock: Pick<Clock, 'after' | 'monotonic' | 'now'>
  readonly #bytesMax: number
  readonly #memory: MemoryAccount
  readonly #holdsOthers: HoldsOthers
  #lastSerial = 0
  #lastNumber = 0
  /** The places that are not finished, including those beyond the bound. */
  readonly #unfinished = new Set<Place>()
  /** The SUBSCRIBEs that have not taken their places, in order. */
  readonly #pending = new Set<MutablePlace>()
  /** The same by their filters. Most get no message meanwhile, so the index is built only when one arrives. */
  #byFilter: FilterIndex<Place> | null = null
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
    this.sent = new SentLive(memory)
    this.#holdsOthers = holdsOthers
    this.#memory = memory
    this.#clock = clock
    this.#bytesMax = bytesMax
  }

  get isEmpty(): boolean {
    return this.#unfinished.size === 0 && !this.#isReleasing
  }

  begin(isResumed: boolean): Place {
    const start = { serial: ++this.#lastSerial, isResumed, beganAtMs: isResumed ? 0 : this.#clock.now() }
    const place = { filters: [], number: 0, earlierUpTo: null, isAcknowledged: false, unfinished: 1, ...start }
    this.#pending.add(place)
    this.#unfinished.add(place)
    return place
  }

  /** Call this before the filter can match a message. */
  addFilter(place: Place, filter: string): void {
    place.filters.push(filter)
    if (this.#pending.has(place)) this.#byFilter?.add(filter, place)
  }

  /**
   * Reports that the messages from now on may follow the SUBSCRIBE, except the queue's entries up to `earlierUpTo`. Only
   * the first report counts.
   */
  locate(place: MutablePlace, earlierUpTo: number): void {
    if (place.earlierUpTo !== null) return
    place.earlierUpTo = earlierUpTo
    // A place can finish before this. Its late retained messages still need a number, to tell which messages follow them.
    if (!this.#unfinished.has(place)) place.number = ++this.#lastNumber
    if (place.isAcknowledged) this.acknowledge(place)
  }

  /** Reports that the SUBACK is being sent, so that every later message follows the SUBSCRIBE. */
  acknowledge(place: MutablePlace): void {
    place.isAcknowledged = true
    if (place.earlierUpTo !== null) this.#takeUpTo(place.serial, UNQUEUED)
  }

  /** Adds one to the things that {@link Place.unfinished} counts. */
  extend(place: MutablePlace): void {
    place.unfinished++
  }

  /** Reports that one of those things is done. */
  finish(place: MutablePlace): void {
    if (--place.unfinished > 0 || !this.#unfinished.delete(place)) return
    this.#removePending(place)
    if (this.#taken.delete(place)) this.#release()
  }

  /**
   * Returns true if a live message may be sent now. Otherwise the caller must {@link hold} it.
   * @param isDropped true if it would then be dropped. It displaces no retained message, and is not tracked.
   */
  passes(live: Live, isDropped = false): boolean {
    const position = this.#position(live)
    if (this.#isReleasing || this.#firstTaken <= position) return false
    if (!isDropped) this.#noteSent(live, position)
    return true
  }

  hold(live: Live, content: Message | number, send: () => void): void {
    const follows = this.#position(live)
    const bytes = (typeof content === 'number' ? content : messageBytes(content)) + OVERHEAD_BYTES
    const sinceMs = this.#clock.monotonic()
    const sendNoted = () => {
      // A message that has expired is not sent, so it displaces no retained one.
      if (typeof content === 'number' || live.dup || remainingExpirySeconds(content, this.#clock.now()) !== 0)
        this.#noteSent(live, follows)
      send()
    }
    const held = { live, follows, bytes, content, sinceMs, sentBefore: this.retainedSent, actions: [sendNoted] }
    this.#held.splice(this.#held.findLastIndex((each) => each.follows <= follows) + 1, 0, held)
    this.#byTopic.getOrInsert(live.topic, []).push(held)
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
  afterOlder({ topic, timestamp, publisher }: Message, passesOthers: boolean, action: () => void): boolean {
    const counts = (live: Live) => !passesOthers || live.publisher === publisher
    const older = this.#byTopic.get(topic)?.findLast(({ live }) => live.timestamp <= timestamp && counts(live))
    older?.actions.push(action)
    return older !== undefined
  }

  /** Keeps the held messages on some topics from being sent. */
  discard(isUnwanted: (topic: string) => boolean): void {
    for (const [topic, held] of this.#byTopic)
      if (isUnwanted(topic)) for (const each of held) each.actions[0] = () => {}
  }

  close(): void {
    this.isClosed = true
    this.#cancelTimer?.()
    this.#pending.clear()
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

  /** Returns the number of the last place before a message that has just arrived. */
  #position({ topic, sequence }: Live): number {
    let last = 0
    for (const places of this.#pending.size === 0 ? [] : this.#index().match(topic))
      for (const { serial } of places) last = Math.max(last, serial)
    if (last > 0) this.#takeUpTo(last, sequence)
    if (sequence === UNQUEUED) return this.#lastNumber
    for (const { earlierUpTo, number } of this.#taken) if (sequence <= earlierUpTo!) return number - 1
    return this.#lastNumber
  }

  #takeUpTo(serial: number, sequence: number): void {
    for (const place of this.#pending) {
      if (place.serial > serial) return
      if (place.earlierUpTo === null || sequence <= place.earlierUpTo) continue
      this.#removePending(place)
      place.number = ++this.#lastNumber
      this.#taken.add(place)
    }
  }

  #removePending(place: Place): void {
    if (!this.#pending.delete(place)) return
    if (this.#pending.size === 0) this.#byFilter = null
    for (const filter of place.filters) this.#byFilter?.delete(filter, place)
  }

  #index(): FilterIndex<Place> {
    if (this.#byFilter !== null) return this.#byFilter
    this.#byFilter = new FilterIndex()
    for (const place of this.#pending) for (const filter of place.filters) this.#byFilter.add(filter, place)
    return this.#byFilter
  }

  #noteSent(live: Live, position: number): void {
    this.sent.note(live, position, live.dup ? 0 : this.#lastSerial)
  }

  #count({ bytes, live, content }: Held, change: 1 | -1): void {
    this.#memory.charge(change * HELD_BYTES, typeof content === 'number' ? change * content : 0)
    if (typeof content !== 'number') {
      if (change > 0) this.#memory.keep(content)
      else this.#memory.drop(content)
    }
    this.bytes += change * bytes
    if (live.awaitsAck) this.entries += change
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
      const onTopic = this.#byTopic.get(held.live.topic)!
      onTopic.splice(onTopic.indexOf(held), 1)
      if (onTopic.length === 0) this.#byTopic.delete(held.live.topic)
      this.#count(held, -1)
      for (const action of held.actions) action()
    }
    this.#isReleasing = false
    if (this.#held.length > 0) return
    this.#cancelTimer?.()
    this.#cancelTimer = null
  }
}
