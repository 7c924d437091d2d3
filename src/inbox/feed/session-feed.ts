import { unreachable } from '../../base/assert.ts'
import type { ScheduledRead } from '../../kv/flow/read-scheduler.ts'
import type { FeedEntry, FeedOptions, FeedSink, SessionHandle } from '../contract.ts'
import { type SessionEffect, SessionMachine } from './core/session-machine.ts'
import { FeedDriver } from './driver.ts'
import type { FeedScheduler } from './feed-scheduler.ts'
import type { FeedUpdate } from './remote/codec.ts'

/**
 * What a read counts in the read scheduler. Under load, about 128 entries then start per event loop turn, which take a few
 * milliseconds to read and send. The maximum lets two full pages overlap in the smallest window.
 */
const COST_BYTES = { read: 2_048, entry: 512, max: 128 * 1024 }

const TURN: FeedEntry = {
  sequence: 0,
  packetId: 0,
  dup: false,
  released: false,
  qos: 0,
  message: null,
  retain: false,
  standing: false,
  subscriptionIds: [],
}

type QueueRead = { entries: number; finished: Promise<void> }

export type Grown = Extract<FeedUpdate, { type: 'grown' }>

/** Connects a {@link SessionMachine} to the updates and reads of its queue. */
export class SessionFeed extends FeedDriver<SessionEffect, SessionMachine> {
  readonly watchedAs = ''
  readonly #options: FeedOptions
  readonly #sink: FeedSink
  /** The callers of {@link awaitQos0Turn}, by the empty QoS 0 entries that stand for them. Null if there are none. */
  #turns: Map<FeedEntry, () => void> | null = null

  constructor(scheduler: FeedScheduler, name: string, owner: SessionHandle, options: FeedOptions, sink: FeedSink) {
    super(scheduler, name, owner, new SessionMachine(scheduler.environment, name, owner, options), sink)
    this.#options = options
    this.#sink = sink
  }

  get acceptsQos0(): boolean {
    return this.machine.acceptsQos0
  }

  get isOpen(): boolean {
    return this.machine.state === 'open'
  }

  /** The number of the trim that covers all acknowledgements so far. */
  get nextTrim(): number {
    return this.machine.sent?.trims.covering ?? 0
  }

  /** The number of the last committed trim. */
  get trimmed(): number {
    return this.machine.sent?.trims.committed ?? 0
  }

  override acknowledge(sequence: number): void {
    super.acknowledge(sequence)
    this.#options.acknowledged?.(sequence)
  }

  override received(sequence: number, packetId: number, done: (error: Error | null) => void): void {
    super.received(sequence, packetId, done)
    this.#options.acknowledged?.(sequence)
  }

  get hasUnsent(): boolean {
    return this.machine.hasUnsent
  }

  get hasPostponed(): boolean {
    return this.machine.hasPostponed
  }

  postpone(entry: FeedEntry): boolean {
    const isPostponed = this.machine.postpone(entry)
    if (isPostponed) this.flush()
    return isPostponed
  }

  get spareUpTo(): number {
    return this.machine.sent?.spareUpTo ?? 0
  }

  resync(): void {
    this.machine.resync(!this.remote)
    this.flush()
  }

  /** Called when the local replica has applied this connection's attach. */
  attachApplied(): void {
    if (this.machine.state === 'awaiting-attach') this.resync()
  }

  grown(update: Grown): void {
    this.machine.grown(update, update.incarnation, this.scheduler.nowMs())
  }

  tailIs(sequence: number, incarnation: number | undefined): void {
    this.machine.tailIs(sequence, incarnation)
  }

  /**
   * Calls `done` where `deliverQos0` would deliver a message with this `after`, or when the feed closes. It passes the
   * last queue entry that precedes that message.
   */
  awaitQos0Turn(after: number, done: (earlierUpTo: number) => void): void {
    const last = Math.max(after, this.machine.tail)
    if (this.machine.state === 'closed') return done(last)
    const turn = { ...TURN }
    this.#turns ??= new Map()
    this.#turns.set(turn, () => done(last))
    this.machine.addQos0(turn, last)
    this.flush()
  }

  override run(): void {
    const { machine, scheduler } = this
    super.run()
    if (this.remote) machine.allowPushes(scheduler.nowMs())
    this.flush()
  }

  protected override closed(): void {
    super.closed()
    for (const done of this.#turns?.values() ?? []) done()
    this.#turns = null
  }

  protected override deliver(entries: readonly FeedEntry[]): void {
    let start = 0
    for (let i = 0; this.#turns !== null && i < entries.length; i++) {
      const done = this.#turns.get(entries[i]!)
      if (done === undefined) continue
      this.#turns.delete(entries[i]!)
      if (this.#turns.size === 0) this.#turns = null
      if (i > start) super.deliver(entries.slice(start, i))
      start = i + 1
      done()
    }
    if (start === 0) super.deliver(entries)
    else if (start < entries.length && this.isOpen) super.deliver(entries.slice(start))
  }

  protected execute(effect: SessionEffect): void {
    switch (effect.type) {
      case 'run':
        return this.run()
      case 'read-position':
        if (effect.isLocal || !this.isOpen) return void this.#readPosition(effect.isLocal)
        // After a leader change, all open feeds of the range read again. They take turns, so that live commands do not
        // queue behind a query for each session.
        return this.#inTurn(() => (this.isOpen ? { entries: 1, finished: this.#readPosition(false) } : null))
      case 'read-page':
        return this.#inTurn(() => this.#readPage())
      case 'resume':
        this.isDelivering = true
        this.#sink.resumed!(effect.entries)
        this.isDelivering = false
        return
      case 'allow':
        return this.scheduler.allow(this, effect.upTo)
      case 'blocked':
        return this.#options.blocked?.(effect.packetId)
      default:
        unreachable(effect)
    }
  }

  /** Schedules one read. The queues of each leader have their own window, so that a slow node delays no other. */
  #inTurn(begin: () => QueueRead | null): void {
    const source = this.scheduler.ranges.leader(this.key)
    let hasBegun = false
    const beginRead = (): ScheduledRead | null => {
      const read = hasBegun ? null : begin()
      hasBegun = true
      if (read === null) return null
      const bytes = Math.min(COST_BYTES.max, COST_BYTES.read + read.entries * COST_BYTES.entry)
      return { source, bytes, finished: read.finished }
    }
    this.scheduler.options.readScheduler.add(`queues/${source}`, { tenant: this.owner.tenant, beginRead })
  }

  #readPosition(here: boolean): Promise<void> {
    const { ranges, options } = this.scheduler
    const { fence } = this.machine
    return ranges.query(fence.key, { type: 'open', ...fence }, { here }).then(
      (response) => {
        if (response === 'conflict' && here) this.machine.replicaLags(ranges.leader(fence.key) === options.node)
        else this.machine.positionRead(response)
        this.flush()
      },
      (error: unknown) => this.retryLater(error, () => this.resync()),
    )
  }

  #readPage(): QueueRead | null {
    const page = this.machine.beginPage(this.scheduler.nowMs())
    if (page === null) return null
    const { key } = this
    const finished = this.scheduler.ranges
      .query(key, { type: 'entries', key, incarnation: this.owner.incarnation, ...page })
      .then(
        (response) => {
          this.machine.pageRead(response)
          this.flush()
        },
        (error: unknown) => this.retryLater(error, () => this.machine.retryPage()),
      )
    return { entries: Math.min(page.limit, page.to - page.from + 1), finished }
  }
}
