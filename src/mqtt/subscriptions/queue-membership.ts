import type { GroupQueues, SubscriptionOptions } from '../../dist/index.ts'
import type { Feed, FeedEntry, GroupKey } from '../../inbox/index.ts'
import type { Connection } from '../connection/connection.ts'

/** Maximum entries in flight from one group queue, as for a persistent member. */
const CREDIT_MAX = 32_766
/** Delay before the next attempt to join, after the queue refused or removed the member. */
const RETRY_MS = 1_000

/**
 * One shared subscription of a clean session, as a consumer of the group's queue.
 *
 * A group has a queue from the moment a persistent session joins it, and all its messages then go through that queue. This class
 * joins the queue whenever it exists, so messages never wait for an offline member while this client is connected.
 */
export class QueueMembership {
  /** Replaced when the client subscribes to the same filter again. */
  options: SubscriptionOptions
  readonly #connection: Connection
  readonly #group: GroupKey
  readonly #unwatch: () => void
  #feed: Feed | null = null
  #cancelRetry: (() => void) | null = null

  constructor(connection: Connection, queues: GroupQueues, group: GroupKey, options: SubscriptionOptions) {
    this.#connection = connection
    this.#group = group
    this.options = options
    this.#unwatch = queues.watch(group, (incarnation) => {
      this.#leave()
      if (incarnation !== null) this.#join(incarnation)
    })
  }

  close(): void {
    this.#unwatch()
    this.#leave()
  }

  /** @param incarnation of the group's queue */
  #join(incarnation: number): void {
    const { front, session, outbound, outputBytesMax } = this.#connection
    if (!front.inbox.acceptsTransientMembers) return this.#retry(incarnation)
    const group = this.#group
    const options = {
      credit: Math.min(session.agreement!.clientReceiveMaximum, CREDIT_MAX),
      bytesMax: outputBytesMax,
      packetIds: outbound!.groupIds,
      get silenceMs() {
        return group.ordered ? session.settings!.groupSilenceSecondsMax * 1_000 : 0
      },
      subscription: () => this.options,
      absent: () => front.routes.removeGroupQueue(group, incarnation),
    }
    const feed: Feed = front.inbox.openTransient(group, front.nextConnectionId(), options, {
      entries: (entries) => this.#deliver(feed, entries),
      lost: (reason) => {
        if (this.#feed === feed && reason !== 'closed') this.#retry(incarnation)
      },
    })
    this.#feed = feed
  }

  #retry(incarnation: number): void {
    this.#cancelRetry = this.#connection.front.clock.after(RETRY_MS, () => this.#join(incarnation))
  }

  #leave(): void {
    this.#cancelRetry?.()
    this.#cancelRetry = null
    this.#feed?.close()
    this.#feed = null
  }

  #deliver(feed: Feed, entries: readonly FeedEntry[]): void {
    const connection = this.#connection
    if (connection.session.state !== 'open') return
    if (connection.streaming) {
      for (const { message } of entries) if (message !== null) connection.noteLive(message.topic, message.timestamp)
    }
    connection.outbound!.deliverEntries(feed, entries)
  }
}
