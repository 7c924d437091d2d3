import type { GroupQueues, SubscriptionOptions } from '../../dist/index.ts'
import type { Feed, FeedEntry, GroupKey } from '../../inbox/index.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import type { ClientSender } from '../outbound/client-sender.ts'
import { packetLimitOf } from '../routing/packet-limit.ts'
import type { Services } from '../services.ts'
import { FEED_CREDIT_MAX } from './feed-options.ts'
import { withGroupOrder } from './group-order.ts'

/**
 * Delay before a clean session tries again to join the queue of a shared subscription, after the queue refused or
 * removed it.
 */
const RETRY_MS = 1_000

export type MembershipServices = Services<'clock' | 'inbox' | 'nextConnectionId' | 'routes'>

/**
 * Lets a clean session consume from the stored queue of a shared subscription.
 *
 * A shared subscription gets a stored queue when a persistent session joins it. From then on, all of its messages go
 * through that queue. Clean sessions must read the queue too. Otherwise messages would wait for an offline member even
 * though a clean session is connected.
 */
export class QueueMembership {
  #options: SubscriptionOptions
  readonly #client: ClientInfo
  readonly #sender: ClientSender
  readonly #services: MembershipServices
  readonly #group: GroupKey
  readonly #unwatch: () => void
  #feed: Feed | null = null
  #cancelRetry: (() => void) | null = null

  constructor(
    client: ClientInfo,
    sender: ClientSender,
    services: MembershipServices,
    queues: GroupQueues,
    group: GroupKey,
    options: SubscriptionOptions,
  ) {
    this.#client = client
    this.#sender = sender
    this.#services = services
    this.#group = group
    this.#options = options
    this.#unwatch = queues.watch(group, (incarnation) => {
      this.#leave()
      if (incarnation !== null) this.#join(incarnation)
    })
  }

  /** Replaces the subscription's options when the client subscribes to the same filter again. */
  setOptions(options: SubscriptionOptions): void {
    this.#options = options
  }

  settingsChanged(): void {
    this.#feed?.renew?.()
  }

  close(): void {
    this.#unwatch()
    this.#leave()
  }

  /**
   * Starts consuming from the shared subscription's queue. The queue may be deleted and created again, and
   * `incarnation` identifies the current one.
   */
  #join(incarnation: number): void {
    const { session } = this.#client
    const { outbound, outputBytesMax } = this.#sender
    const { inbox, routes, nextConnectionId } = this.#services
    if (!inbox.acceptsTransientMembers) return this.#retry(incarnation)
    const group = this.#group
    const options = {
      credit: Math.min(session.agreement!.clientReceiveMaximum, FEED_CREDIT_MAX),
      isClient: true,
      isWindowStated: session.agreement!.isWindowStated,
      bytesMax: outputBytesMax,
      packetIds: outbound.groupIds,
      subscription: () => this.#options,
      packetLimit: packetLimitOf(this.#sender, () => this.#options),
      absent: () => routes.removeGroupQueue(group, incarnation),
    }
    const feed: Feed = inbox.openTransient(
      group,
      nextConnectionId(),
      withGroupOrder(options, group, this.#client, this.#sender, inbox),
      {
        entries: (entries) => this.#deliver(feed, entries),
        lost: (reason) => {
          if (this.#feed === feed && reason !== 'closed') this.#retry(incarnation)
        },
      },
      this.#client.clientId,
    )
    this.#feed = feed
  }

  #retry(incarnation: number): void {
    this.#cancelRetry = this.#services.clock.after(RETRY_MS, () => this.#join(incarnation))
  }

  #leave(): void {
    this.#cancelRetry?.()
    this.#cancelRetry = null
    this.#feed?.close()
    this.#feed = null
  }

  #deliver(feed: Feed, entries: readonly FeedEntry[]): void {
    const sender = this.#sender
    if (this.#client.session.state !== 'open') return
    if (sender.streaming) {
      for (const { message } of entries) if (message !== null) sender.noteLive(message.topic, message.timestamp)
    }
    sender.deliverEntries(feed, entries, 'shared')
  }
}
