import type { Feed, FeedEntry, FeedOptions, FeedSink, SessionHandle } from '../contract.ts'
import type { OpenedResponse } from '../groups/store/types.ts'
import { partitionOfSequence, partitionStart, sequenceBase } from '../partitions/store/partitions.ts'
import { isTransientMember, nameOf } from '../store/schema.ts'
import { ClientWindow, OPENING } from './core/client-window.ts'
import { Consumer, type SharedWindow } from './core/consumer.ts'
import type { FeedScheduler } from './feed-scheduler.ts'
import { GroupFeed, type Membership } from './group-feed.ts'
import type { PacketIdBarrier } from './packet-id-barrier.ts'
import type { RunningFeed } from './types.ts'

/** Delay in ms before a member tries again to read a partition that has ended, or does not list it. */
const REOPEN_MS = 1_000

export interface MemberFeedsOptions {
  owner: SessionHandle
  options: FeedOptions
  sink: FeedSink
  /**
   * Keeps a connection from allocating a packet id that is already in use. New ids are held back until each of the
   * connection's shared subscriptions has loaded its in-flight messages and reserved their ids.
   */
  barrier: PacketIdBarrier<GroupFeed>
  /** Makes a new feed receive the updates of its partition. */
  register: (feed: GroupFeed) => void
}

/**
 * Delivers a group's queue to one member, through one feed for each partition. The feeds share the client's window, and
 * take turns to fill it. The client's side sees one queue, whose sequence numbers include the partition.
 */
export class MemberFeeds implements Feed, RunningFeed, Membership {
  readonly name: string
  readonly owner: SessionHandle
  readonly options: FeedOptions
  readonly barrier: PacketIdBarrier<GroupFeed>
  readonly #scheduler: FeedScheduler
  readonly #sink: FeedSink
  readonly #register: MemberFeedsOptions['register']
  readonly #key: Uint8Array
  readonly #window: SharedWindow = { client: new ClientWindow(OPENING.shallow), consumers: [] }
  /** By partition. */
  readonly #feeds = new Map<number, GroupFeed>()
  #turn = 0
  #isLost = false

  constructor(
    scheduler: FeedScheduler,
    key: Uint8Array,
    { owner, options, sink, barrier, register }: MemberFeedsOptions,
  ) {
    this.name = nameOf(key)
    this.owner = owner
    this.options = options
    this.barrier = barrier
    this.#scheduler = scheduler
    this.#key = key
    this.#sink = sink
    this.#register = register
    this.#open(0, null, 0)
  }

  acknowledge(sequence: number): void {
    this.#feedOf(sequence).acknowledge(sequence - sequenceBase(partitionOfSequence(sequence)))
  }

  reject(sequence: number): void {
    this.#feedOf(sequence).reject(sequence - sequenceBase(partitionOfSequence(sequence)))
  }

  received(sequence: number, packetId: number, done: (error: Error | null) => void): void {
    this.#feedOf(sequence).received(sequence - sequenceBase(partitionOfSequence(sequence)), packetId, done)
  }

  /** Returns the feed of an entry that the client has answered. That answer also concerns the other feeds. */
  #feedOf(sequence: number): GroupFeed {
    if (this.#feeds.size > 1) this.#scheduler.wake(this)
    return this.#feeds.get(partitionOfSequence(sequence))!
  }

  run(): void {
    const feeds = [...this.#feeds.values()]
    this.#turn++
    for (let i = 0; i < feeds.length; i++) {
      const feed = feeds[(this.#turn + i) % feeds.length]!
      feed.recordActivity()
      feed.run()
    }
  }

  tick(): void {}

  whenOpen(done: () => void): void {
    const opening = [...this.#feeds.values()].find(({ isOpening }) => isOpening)
    if (opening === undefined) done()
    else opening.whenOpen(() => this.whenOpen(done))
  }

  renew(): void {
    for (const feed of this.#feeds.values()) feed.renew()
  }

  /** Repeats the member's registration, as after a second SUBSCRIBE. */
  rejoin(): void {
    for (const feed of this.#feeds.values()) feed.rejoin()
  }

  close(): void {
    for (const feed of this.#feeds.values()) feed.close()
  }

  opened(parent: GroupFeed, { children = [], cut = 0 }: OpenedResponse): void {
    for (const child of children) {
      if (this.#isClosed || this.#feeds.get(child)?.isClosed === false) continue
      this.#open(child, parent, child === children.at(-1) ? cut : 0)
    }
  }

  fellSilent(): void {
    for (const feed of this.#feeds.values()) feed.fallSilent()
  }

  absent({ parent }: GroupFeed): void {
    // For a clean member, the caller removes the group's route, which only the root has.
    if (parent === null || !isTransientMember(this.owner)) this.options.absent?.()
    // A member that joins again gets new feeds. Closing ends `whenOpen`, so the caller is notified first.
    if (parent === null) this.close()
    if (parent !== null && !this.#isClosed) this.#scheduler.options.clock.after(REOPEN_MS, () => parent.rejoin())
  }

  lost(reason: Parameters<FeedSink['lost']>[0]): void {
    if (this.#isLost) return
    this.#isLost = true
    // A clean member stays connected, and joins again with new feeds.
    if (isTransientMember(this.owner) && reason !== 'closed') this.close()
    this.#sink.lost(reason)
  }

  get #isClosed(): boolean {
    return this.#isLost || this.#feeds.get(0)!.isClosed
  }

  #open(partition: number, parent: GroupFeed | null, cut: number): void {
    const base = sequenceBase(partition)
    const numbered = (entry: FeedEntry): FeedEntry => ({ ...entry, sequence: base + entry.sequence })
    const sink: Pick<FeedSink, 'entries'> =
      partition === 0 ? this.#sink : { entries: (entries) => this.#sink.entries(entries.map(numbered)) }
    const key = partitionStart(this.#key, partition)
    const consumer = new Consumer(this.options, { window: this.#window, base })
    const feed = new GroupFeed(this.#scheduler, this, { key, consumer, sink, parent, cut })
    this.#window.consumers[[...this.#feeds.set(partition, feed).keys()].indexOf(partition)] = consumer
    this.barrier.add(feed)
    this.#register(feed)
    feed.open()
  }
}
