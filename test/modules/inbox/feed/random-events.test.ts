/** Runs each feed against the real coprocessor, with its inputs in random order and with failing commands. */
import { expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { type Random, seededRandom } from '../../../../src/base/time/clock.ts'
import type { InboxId } from '../../../../src/domain/ids.ts'
import type { Feed, FeedEntry, FeedOptions, FeedSink, SessionHandle } from '../../../../src/inbox/contract.ts'
import { FeedScheduler, type FeedSchedulerOptions } from '../../../../src/inbox/feed/feed-scheduler.ts'
import type { GroupFeed } from '../../../../src/inbox/feed/group-feed.ts'
import { MemberFeeds } from '../../../../src/inbox/feed/member-feeds.ts'
import { PacketIdBarrier } from '../../../../src/inbox/feed/packet-id-barrier.ts'
import { SessionFeed } from '../../../../src/inbox/feed/session-feed.ts'
import { decodeQueueState, type QueueState } from '../../../../src/inbox/queue/store/queue-record.ts'
import type { Effect } from '../../../../src/inbox/store/effects.ts'
import { groupInbox, inboxStart, KIND_QUEUE_STATE, nameOf, withKind } from '../../../../src/inbox/store/schema.ts'
import type { Command, Query, Response } from '../../../../src/inbox/store/tables.ts'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import { readParts } from '../../../support/scheduler.ts'
import { LIMITS, message, TENANT, TestClock } from '../harness.ts'
import { Lone } from '../lone.ts'

type Lane = (() => void)[]

/** A node, a range and a client. Each lane keeps its own order, and the lanes advance independently. */
class Trial implements FeedSink {
  readonly random: Random
  readonly range = new Lone()
  readonly clock = new TestClock()
  readonly scheduler: FeedScheduler
  readonly options: FeedOptions
  readonly key: Uint8Array
  readonly delivered: number[] = []
  feed!: Feed & { resync(): void }
  onEffect: (effect: Effect, atMs: number) => void = () => {}
  onEntry: (entry: FeedEntry) => void = () => {}
  onApplied: (command: Command) => void = () => {}
  readonly #lanes: Record<'commands' | 'responses' | 'effects' | 'queries' | 'deferred', Lane> = {
    commands: [],
    responses: [],
    effects: [],
    queries: [],
    deferred: [],
  }
  /** The entries for which the client has yet to send a packet. */
  readonly #held: FeedEntry[] = []
  readonly #inFlight = new Set<number>()
  readonly #acknowledged = new Set<number>()
  #isFaulty = true
  #isClosed = false
  #departures = 0
  #receipts = 0

  constructor(seed: number, key: Uint8Array) {
    this.random = seededRandom(seed)
    this.key = key
    this.options = { credit: this.pick([1, 3, 20, 1_000]), bytesMax: this.pick([100, 1e6]), isClient: true }
    const query = (_key: Uint8Array, request: Query) =>
      new Promise((resolve, reject) => {
        this.#lanes.queries.push(() =>
          this.#fails() ? reject(new Error('timeout')) : resolve(this.range.query(request)),
        )
      })
    this.scheduler = new FeedScheduler({
      ranges: { leader: () => 'n1', mutateWith: this.#mutate.bind(this), query },
      clock: this.clock,
      defer: (callback: () => void) => this.#lanes.deferred.push(callback),
      ...readParts(this.clock, (callback) => this.#lanes.deferred.push(callback)),
      log: silentLogger,
      node: 'n1',
      nodeIncarnation: () => 1,
      lease: { untilMs: Number.POSITIVE_INFINITY },
      closed: () => {},
      countClosing: (count: number) => (this.#departures += count),
      isMember: () => false,
      covers: () => true,
      watches: { remove: () => {} },
      isOpen: () => true,
    } as unknown as FeedSchedulerOptions)
  }

  get queue(): QueueState {
    return decodeQueueState(this.range.reader.get(withKind(this.key, KIND_QUEUE_STATE))!)
  }

  pick<Item>(items: readonly Item[]): Item {
    return items[this.random.below(items.length)]!
  }

  entries(entries: readonly FeedEntry[]): void {
    expect(this.#isClosed).toBe(false)
    for (const entry of entries) {
      expect(this.#inFlight.has(entry.sequence)).toBe(false)
      this.onEntry(entry)
      this.delivered.push(entry.sequence)
      this.#inFlight.add(entry.sequence)
      if (!entry.dup) expect(this.#inFlight.size).toBeLessThanOrEqual(this.options.credit)
      if (this.random.below(10) === 0) this.#acknowledge(entry)
      else this.#held.push(entry)
    }
  }

  lost(reason: string): void {
    throw new Error(`The feed was lost: ${reason}`)
  }

  /** Runs random events, and then lets the feed finish without faults. One run in four closes the feed in between. */
  async run(): Promise<void> {
    const lanes = Object.values(this.#lanes).map((lane) => () => this.#advance(lane, 1 + this.random.below(8)))
    const rare = [() => this.feed.resync(), () => this.#pass(3_000), () => this.feed.acknowledge(1e9)]
    const events = [...lanes, () => this.#insert(), () => this.#respond(), () => this.#pass(this.pick([0, 1, 100]))]
    for (let phase = 0; phase < 12; phase++) {
      const stalled = this.pick(events)
      for (let step = 0; step < 60; step++) {
        const event = this.pick(this.random.below(25) === 0 ? rare : events)
        if (event !== stalled) event()
        await null
      }
    }
    if (this.random.below(4) === 0) this.#close()
    this.#isFaulty = false
    await this.#settle(() => this.#isClosed || this.queue.messages === 0)
    const { tail, messages } = this.queue
    if (!this.#isClosed) expect([messages, this.#acknowledged.size]).toEqual([0, tail])
    this.#close()
    await this.#settle(() => this.#departures + this.#receipts + this.#held.length === 0)
    expect(this.queue.messages).toBeGreaterThanOrEqual(tail - this.#acknowledged.size)
    expect([this.#departures, this.#receipts, this.scheduler.options.readBudget.queueBytes]).toEqual([0, 0, 0])
  }

  async #settle(isDone: () => boolean): Promise<void> {
    for (let round = 0; round < 2_000 && !isDone(); round++) {
      for (const lane of Object.values(this.#lanes)) this.#advance(lane, lane.length)
      while (this.#held.length > 0) this.#respond()
      this.#pass(50)
      await null
    }
  }

  #close(): void {
    this.#isClosed = true
    this.feed.close()
  }

  #advance(lane: Lane, count: number): void {
    for (const event of lane.splice(0, count)) event()
  }

  #pass(ms: number): void {
    this.range.nowMs += ms
    this.clock.advance(ms)
  }

  #fails(): boolean {
    return this.#isFaulty && this.random.below(12) === 0
  }

  /** A command can fail before or after it is applied. */
  #mutate(_key: Uint8Array, command: Command, done: (error: Error | null, response: Response | null) => void): void {
    this.#lanes.commands.push(() => {
      const response = this.#fails() ? null : this.#apply(command)
      const hasFailed = response === null || this.#fails()
      this.#lanes.responses.push(() => (hasFailed ? done(new Error('timeout'), null) : done(null, response)))
    })
  }

  #apply(command: Command): Response {
    const [response] = this.range.apply(command)
    const { effects, nowMs } = this.range
    this.onApplied(command)
    this.#lanes.effects.push(() => {
      for (const effect of effects) this.onEffect(effect, nowMs)
      this.scheduler.runWoken()
    })
    return response!
  }

  #insert(): void {
    const target = { key: this.key, incarnation: this.queue.incarnation, retain: false, standing: false }
    const qos = this.pick([1, 1, 2] as const)
    this.#apply({ type: 'insert', ...target, qos, subscriptionIds: [], dedup: null, message: message('m', { qos }) })
  }

  #respond(): void {
    if (this.#held.length === 0) return
    const entry = this.#held.splice(this.random.below(this.#held.length), 1)[0]!
    if (entry.qos === 1 || entry.released) return this.#acknowledge(entry)
    this.#receipts++
    this.feed.received(entry.sequence, entry.packetId, (error) => {
      this.#receipts--
      if (error === null) this.#held.push({ ...entry, released: true })
      else expect(this.#isClosed).toBe(true)
    })
  }

  #acknowledge({ sequence }: FeedEntry): void {
    this.#inFlight.delete(sequence)
    this.#acknowledged.add(sequence)
    this.feed.acknowledge(sequence)
  }
}

const OWNER: SessionHandle = { tenant: TENANT, inbox: 'c' as InboxId, incarnation: 1, connection: '1', attachment: 1 }

test.each(seeds(100, 8))('a session gets each entry once, in order and within the window (seed %i)', async (seed) => {
  const key = inboxStart(TENANT, OWNER.inbox)
  const trial = new Trial(seed, key)
  const client = { connection: '1', node: 'n1', nodeIncarnation: 1, user: '', address: '', protocol: 5 } as const
  trial.range.apply({
    type: 'attach',
    key,
    ...client,
    cleanStart: false,
    expirySeconds: 60,
    will: null,
    limits: LIMITS,
  })
  const owner = { ...OWNER, incarnation: trial.queue.incarnation }
  const feed = (trial.feed = new SessionFeed(trial.scheduler, nameOf(key), owner, trial.options, trial))
  trial.onEffect = (effect) => {
    if (effect.type !== 'grown') return
    if (trial.random.below(5) > 0) feed.grown(effect)
    else feed.tailIs(effect.entry.sequence, effect.incarnation)
    trial.scheduler.touch(feed)
  }
  trial.onEntry = ({ sequence }) => {
    expect(sequence).toBe(trial.delivered.length + 1)
    expect(sequence).toBeLessThanOrEqual(trial.queue.window)
  }
  feed.open()
  await trial.run()
})

test.each(seeds(200, 15))('a member gets each entry once, and QoS 2 with a stored id (seed %i)', async (seed) => {
  const ordered = seed % 2 === 0
  const key = inboxStart(TENANT, groupInbox({ tenant: TENANT, group: 'g', filter: 'f', ordered }))
  const trial = new Trial(seed, key)
  const subscription = { qos: trial.pick([1, 2] as const), noLocal: false, retainAsPublished: false, subscriptionId: 0 }
  trial.range.apply({ type: 'join', key, member: 'c', incarnation: 1, options: subscription, limits: LIMITS })
  const timeoutMs = trial.pick([0, 1_000])
  const isRemote = trial.pick([false, true])
  let packetId = 32_768
  const taken = new Set<number>()
  const packetIds = {
    take: () => {
      taken.add(packetId)
      return packetId++
    },
    free: (id: number) => expect(taken.delete(id)).toBe(true),
  }
  const options = { packetIds, silenceMs: ordered ? timeoutMs : 0, ackTimeoutMs: timeoutMs, ...trial.options }
  const register = (feed: GroupFeed): void => {
    trial.feed = feed
    trial.onEffect = (effect, atMs) => {
      if (effect.type !== 'assigned') return
      feed.assigned(effect.entry, isRemote ? undefined : atMs)
      trial.scheduler.touch(feed)
    }
  }
  const storedIds = new Map<number, number>()
  trial.onApplied = (command) => {
    if (command.type === 'member-bind') storedIds.set(command.sequence, command.packetId)
  }
  trial.onEntry = (entry) => {
    if (entry.qos === 2)
      expect([entry.packetId, taken.has(entry.packetId)]).toEqual([storedIds.get(entry.sequence), true])
    if (timeoutMs > 0) return
    expect(trial.delivered).not.toContain(entry.sequence)
    if (ordered) expect(entry.sequence).toBe(trial.delivered.length + 1)
  }
  new MemberFeeds(trial.scheduler, key, {
    owner: OWNER,
    options,
    sink: trial,
    barrier: new PacketIdBarrier(OWNER),
    register,
  })
  await trial.run()
  expect([...taken]).toEqual([])
})
