import type { Logger } from '../../base/logging.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { coalesce } from '../../base/scheduling/coalesce.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Gate } from '../../cluster/feature-gates.ts'
import { crossed, thresholds } from '../../domain/thresholds.ts'
import type { ReadBudget } from '../../kv/flow/read-budget.ts'
import type { ReadScheduler } from '../../kv/flow/read-scheduler.ts'
import type { InboxKey } from '../contract.ts'
import type { LeaseWatch } from '../leases/contract.ts'
import type { InboxRanges } from '../ranges.ts'
import type { FeedEnvironment } from './core/machine.ts'
import type { FeedWatchClient, WatchingFeed } from './remote/watch-client.ts'
import type { DelayedWriter, RunningFeed } from './types.ts'

export interface FeedSchedulerOptions {
  ranges: InboxRanges
  clock: Clock
  defer: (callback: () => void) => void
  readScheduler: ReadScheduler
  readBudget: ReadBudget
  log: Logger
  /** The id of this node. */
  node: string
  nodeIncarnation: () => number
  /**
   * This node's time-limited right (lease) to serve persistent sessions. Messages are pushed to clients only while it
   * is valid.
   */
  lease: LeaseWatch
  /** Reports the number of a session's queued messages that expired before they were sent. */
  expired: (key: InboxKey, count: number) => void
  /**
   * Reports the number of QoS 0 messages that were dropped because they were still waiting in memory when delivery to
   * their client stopped.
   */
  undelivered: (key: InboxKey, count: number) => void
  closed: (feed: RunningFeed) => void
  /**
   * Adds `count`, which may be negative, to the number of clients that have left a shared subscription but whose
   * departure is not yet committed through Raft.
   */
  countClosing: (count: number) => void
  /** Whether the connection is consuming from the queue of the given shared subscription. */
  isMember: (group: string, connection: string) => boolean
  /** Whether this node has a replica of the range that stores the given session's queue. */
  covers: (key: Uint8Array) => boolean
  /** Fetches queue updates from other nodes, for sessions whose range has no replica on this node. */
  watches: FeedWatchClient
  /** Whether a feature gate is open. */
  isOpen: (gate: Gate) => boolean
}

/** Delay in ms before a failed request is retried. */
const RETRY_MS = 500

/**
 * Schedules the sending of queued messages to all clients of this node, with one shared deferred callback and one
 * timer.
 */
export class FeedScheduler {
  readonly ranges: InboxRanges
  readonly environment: FeedEnvironment
  readonly options: FeedSchedulerOptions
  #woken = new Set<RunningFeed>()
  #ticking = new Set<DelayedWriter>()
  readonly #runSoon: () => void
  readonly #ticks: BackgroundTask

  constructor(options: FeedSchedulerOptions) {
    const { node, nodeIncarnation, isOpen, isMember } = options
    this.environment = { node, nodeIncarnation, isOpen, isMember, budget: options.readBudget }
    this.options = options
    this.#runSoon = coalesce(options.defer, () => this.runWoken())
    this.ranges = options.ranges
    this.#ticks = new BackgroundTask(options.clock, () => {
      crossed('trimMs')
      this.tickAll()
    })
  }

  /**
   * Number of stored message queues that this node delivers to its clients while receiving their updates from another
   * node.
   */
  get watching(): number {
    return this.options.watches.count
  }

  /**
   * Starts watching a stored queue for messages to send to a client. The updates come from this node's replica of the
   * queue if there is one, and otherwise from the Raft leader.
   */
  listen(feed: WatchingFeed): void {
    const { watches, covers } = this.options
    if (!covers(feed.key)) return watches.add(feed)
    watches.remove(feed)
    feed.resync()
  }

  /**
   * Allows the node that stores a session's queue to send this node the messages up to sequence number `upTo` (flow
   * control).
   */
  allow(feed: WatchingFeed, upTo: number): void {
    this.options.watches.limit({ feed, upTo })
  }

  /**
   * Schedules sending a client its queued messages at the end of the event loop turn. Repeated calls in one turn have
   * no further effect.
   */
  wake(feed: RunningFeed): void {
    this.#woken.add(feed)
    this.#runSoon()
  }

  /** Sends clients their queued messages now, instead of at the end of the event loop turn. */
  runWoken(): void {
    if (this.#woken.size === 0) return
    const { lease, clock } = this.options
    const nowMs = clock.monotonic()
    if (nowMs >= lease.untilMs) lease.check(nowMs)
    const woken = this.#woken
    this.#woken = new Set()
    for (const feed of woken) feed.run()
  }

  /**
   * Marks a client's queue as having messages to send, without scheduling the sending. The caller must call {@link
   * runWoken} afterwards.
   */
  touch(feed: RunningFeed): void {
    this.#woken.add(feed)
  }

  tickLater(lazy: DelayedWriter): void {
    this.#ticking.add(lazy)
    if (this.#ticks.state !== 'scheduled') this.#ticks.wake({ periodMs: thresholds.trimMs })
  }

  tickAll(): void {
    const ticking = this.#ticking
    this.#ticking = new Set()
    for (const each of ticking) each.tick()
  }

  retry(feed: RunningFeed, again: () => void, error: unknown): void {
    this.options.log.warn(
      { err: error, inbox: feed.name },
      'Cannot access the message queue of a persistent session: retrying',
    )
    this.options.clock.after(RETRY_MS, again)
  }

  silent({ member, name }: RunningFeed & { member: InboxKey }, messages: number): void {
    const text =
      'Member of an ordered shared subscription is not acknowledging: sending its messages to other members until it does'
    this.options.log.info({ tenant: member.tenant, inbox: member.inbox, group: name, messages }, text)
  }

  timedOut({ member, name }: RunningFeed & { member: InboxKey }, messages: number): void {
    const fields = { tenant: member.tenant, inbox: member.inbox, group: name, messages }
    this.options.log.info(fields, 'Acknowledgement timeout: returning messages to their shared subscription')
  }

  refused(feed: RunningFeed, reason: string): void {
    this.options.log.warn({ inbox: feed.name }, `Failed to open a session queue: ${reason}`)
  }

  nowMs(): number {
    return this.options.clock.monotonic()
  }

  closed(feed: WatchingFeed): void {
    this.options.watches.remove(feed)
    this.#ticking.delete(feed)
    this.#woken.delete(feed)
    this.options.closed(feed)
  }

  stop(): void {
    this.tickAll()
    this.options.watches.stop()
    this.#ticks.cancel()
  }
}
