import type { GroupQueues, SubscriptionOptions } from '../../dist/index.ts'
import { keepsOrder } from '../../domain/group-order.ts'
import type { Feed, FeedEntry, GroupKey } from '../../inbox/index.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import type { Dependencies } from '../dependencies.ts'
import type { ClientSender } from '../outbound/client-sender.ts'
import { packetLimitOf } from '../routing/groups/packet-limit.ts'
import { FEED_CREDIT_MAX, GROUP_OPEN_MS } from './feed-options.ts'
import { withGroupOrder } from './group-order.ts'

/**
 * Delay before a clean session tries again to join the queue of a shared subscription, after the queue refused or
 * removed it.
 */
const RETRY_MS = 1_000

export type MembershipDependencies = Dependencies<'clock' | 'inbox' | 'log' | 'nextConnectionId' | 'routes'>

/**
 * Lets a clean session consume from the stored queue of a shared subscription.
 *
 * A shared subscription gets a stored queue when a persistent session joins it. From then on, all of its messages go
 * through that queue. Clean sessions must read the queue too. Otherwise messages would wait for an offline member even
 * though a clean session is connected.
 *
 * Only a queue can hand over ordering keys, so with `queueOrderedGroups` a clean member of an ordered group creates one.
 * It joins before it adds the route, so that a failure leaves no queue that collects messages. Until then, it gets its
 * messages directly.
 */
export class QueueMembership {
  #options: SubscriptionOptions
  readonly #client: ClientInfo
  readonly #sender: ClientSender
  readonly #deps: MembershipDependencies
  readonly #group: GroupKey
  readonly #unwatch: () => void
  #feed: Feed | null = null
  /** The incarnation of the queue in the routing table, and of the one that the feed reads. */
  #routed: number | null = null
  #joined: number | null = null
  #isCreating = false
  #isClosed = false
  #cancelRetry: (() => void) | null = null
  readonly #onReady = new Set<() => void>()

  constructor(
    client: ClientInfo,
    sender: ClientSender,
    deps: MembershipDependencies,
    queues: GroupQueues,
    group: GroupKey,
    options: SubscriptionOptions,
  ) {
    this.#client = client
    this.#sender = sender
    this.#deps = deps
    this.#group = group
    this.#options = options
    this.#unwatch = queues.watch(group, (incarnation) => {
      this.#routed = incarnation
      this.#cancelRetry?.()
      this.#cancelRetry = null
      if (incarnation !== this.#joined) this.#leave()
      this.#advance()
    })
    this.#advance()
  }

  /** Replaces the subscription's options when the client subscribes to the same filter again. */
  setOptions(options: SubscriptionOptions): void {
    this.#options = options
    this.#advance()
  }

  settingsChanged(): void {
    this.#feed?.renew?.()
    this.#advance()
  }

  /** Calls `done` once the member reads the queue that its group's order needs, or after {@link GROUP_OPEN_MS}. */
  whenReady(done: () => void): void {
    if (!this.#needsQueue || !this.#managesQueue) return done()
    const finish = () => {
      cancel()
      if (this.#onReady.delete(finish)) done()
    }
    const cancel = this.#deps.clock.after(GROUP_OPEN_MS, finish)
    this.#onReady.add(finish)
    this.#advance()
  }

  close(): void {
    this.#isClosed = true
    this.#unwatch()
    this.#cancelRetry?.()
    const mayBeLast = (this.#routed ?? this.#joined) !== null && this.#isOrdered && this.#managesQueue
    this.#leave()
    if (mayBeLast) void this.#deps.routes.endUnusedGroupQueue(this.#group)
    for (const finish of this.#onReady) finish()
  }

  get #isOrdered(): boolean {
    return keepsOrder(this.#group, this.#client.session.settings!)
  }

  /** With `forceTransient`, the operator does not let clients store messages. */
  get #needsQueue(): boolean {
    const { queueOrderedGroups, forceTransient } = this.#client.session.settings!
    return queueOrderedGroups && !forceTransient && this.#options.qos > 0 && this.#isOrdered
  }

  get #managesQueue(): boolean {
    return this.#deps.inbox.declared.of(this.#group.tenant, this.#group) === undefined
  }

  /** Takes the next step towards an open feed of a routed queue. */
  #advance(): void {
    if (this.#isClosed || this.#cancelRetry !== null) return
    if (this.#routed === null) {
      if (this.#needsQueue && !this.#isCreating) void this.#create()
      return
    }
    if (this.#feed === null) this.#join(this.#routed)
    if (this.#onReady.size > 0) void this.#reportReady()
  }

  async #reportReady(): Promise<void> {
    if (await this.#opens()) for (const finish of this.#onReady) finish()
  }

  /** Resolves to whether the queue has accepted the current feed. */
  async #opens(): Promise<boolean> {
    const feed = this.#feed
    await new Promise<void>((resolve) => (feed?.whenOpen === undefined ? resolve() : feed.whenOpen(resolve)))
    return feed !== null && feed === this.#feed
  }

  async #create(): Promise<void> {
    if (!this.#managesQueue) return this.#retry()
    const { routes, log } = this.#deps
    const group = this.#group
    this.#isCreating = true
    try {
      const incarnation = await routes.createGroupQueue(group)
      if (this.#isClosed) return await routes.endUnusedGroupQueue(group)
      if (this.#feed === null) this.#join(incarnation)
      if ((await this.#opens()) && this.#routed !== incarnation) await routes.addGroupQueue(group, incarnation)
    } catch (error) {
      log.debug({ err: error, ...group }, 'Cannot create the queue of an ordered shared subscription: retrying')
    }
    this.#isCreating = false
    if (this.#routed === null) this.#retry()
  }

  /**
   * Starts consuming from the shared subscription's queue. The queue may be deleted and created again, and
   * `incarnation` identifies the current one.
   */
  #join(incarnation: number): void {
    const { session } = this.#client
    const { outbound, outputBytesMax } = this.#sender
    const { inbox, routes, nextConnectionId } = this.#deps
    const group = this.#group
    const options = {
      credit: Math.min(session.agreement!.clientReceiveMaximum, FEED_CREDIT_MAX),
      isClient: true,
      isWindowStated: session.agreement!.isWindowStated,
      bytesMax: outputBytesMax,
      memory: this.#sender.output.memory,
      packetIds: outbound.groupIds,
      subscription: () => this.#options,
      packetLimit: packetLimitOf(this.#sender, () => this.#options),
      absent: () => {
        if (this.#needsQueue) this.#rejoinLater(feed)
        routes.removeGroupQueue(group, incarnation)
      },
    }
    const feed: Feed = inbox.openTransient(
      group,
      nextConnectionId(),
      withGroupOrder(options, group, this.#client, this.#sender, inbox),
      {
        entries: (entries) => this.#deliver(feed, entries),
        lost: (reason) => {
          if (reason !== 'closed') this.#rejoinLater(feed)
        },
      },
      this.#client.clientId,
    )
    this.#feed = feed
    this.#joined = incarnation
  }

  #rejoinLater(ended: Feed): void {
    if (this.#feed !== ended) return
    this.#feed = this.#joined = null
    this.#retry()
  }

  #retry(): void {
    if (this.#isClosed) return
    this.#cancelRetry ??= this.#deps.clock.after(RETRY_MS, () => {
      this.#cancelRetry = null
      this.#advance()
    })
  }

  #leave(): void {
    this.#feed?.close()
    this.#feed = this.#joined = null
  }

  #deliver(feed: Feed, entries: readonly FeedEntry[]): void {
    if (this.#client.session.state === 'open') this.#sender.deliverEntries(feed, entries, 'shared')
  }
}
