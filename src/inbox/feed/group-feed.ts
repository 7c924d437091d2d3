import { unreachable } from '../../base/assert.ts'
import type { OrderBy } from '../../domain/group-order.ts'
import type { Message } from '../../domain/message.ts'
import type { Feed, FeedEntry, FeedOptions, FeedSink, SessionHandle } from '../contract.ts'
import type { OpenedResponse } from '../groups/store/types.ts'
import { nameOf } from '../store/schema.ts'
import type { Consumer } from './core/consumer.ts'
import { type GroupEffect, GroupMachine } from './core/group-machine.ts'
import { FeedDriver } from './driver.ts'
import type { FeedScheduler } from './feed-scheduler.ts'
import type { PacketIdBarrier } from './packet-id-barrier.ts'

/** What the feeds of one member have in common. `member-feeds.ts` implements it. */
export interface Membership extends Feed {
  readonly owner: SessionHandle
  readonly options: FeedOptions
  readonly barrier: PacketIdBarrier<GroupFeed>
  rejoin(): void
  /** Opens the children that the response names. */
  opened(feed: GroupFeed, response: OpenedResponse): void
  /** The client has stopped acknowledging, so it must leave all partitions. */
  fellSilent(): void
  /** The feed's partition has ended, or does not list the member. */
  absent(feed: GroupFeed): void
  lost: FeedSink['lost']
}

export interface FedPartition {
  key: Uint8Array
  consumer: Consumer
  sink: Pick<FeedSink, 'entries'>
  /** The feed of the partition from which this one was divided. Its entries up to `cut` are older, and are sent first. */
  parent: GroupFeed | null
  cut: number
}

/** Connects a {@link GroupMachine} to its member's other partitions and to the connection's packet ids. */
export class GroupFeed extends FeedDriver<GroupEffect, GroupMachine> {
  readonly membership: Membership
  readonly parent: GroupFeed | null
  readonly #onOpen: (() => void)[] = []

  constructor(scheduler: FeedScheduler, membership: Membership, { key, consumer, sink, parent, cut }: FedPartition) {
    const { owner, options } = membership
    const machine = new GroupMachine({
      environment: scheduler.environment,
      key,
      owner,
      options,
      consumer,
      bindsPacketIds: options.packetIds !== undefined,
      parent: parent?.machine ?? null,
      cut,
    })
    super(scheduler, nameOf(key), owner, machine, {
      entries: (entries) => sink.entries(entries),
      lost: (reason) => membership.lost(reason),
    })
    this.membership = membership
    this.parent = parent
  }

  get member(): SessionHandle {
    return this.owner
  }

  get watchedAs(): string {
    return this.owner.connection
  }

  get inbox(): string {
    return this.owner.inbox
  }

  get acceptsQos0(): boolean {
    return this.machine.acceptsQos0
  }

  get isOpening(): boolean {
    return this.machine.state === 'opening'
  }

  get isClosed(): boolean {
    return this.machine.isClosed
  }

  get orderBy(): OrderBy | undefined {
    return this.machine.orderBy
  }

  /** Whether the member's permissions and its Maximum Packet Size allow a QoS 0 message. */
  mayReceive(message: Message): boolean {
    return this.machine.declineReason(message, 0) === null
  }

  whenOpen(done: () => void): void {
    if (this.isOpening) this.#onOpen.push(done)
    else done()
  }

  resync(): void {
    this.machine.resync(this.scheduler.nowMs())
    this.flush()
  }

  rejoin(): void {
    this.machine.rejoin(this.scheduler.nowMs())
    this.flush()
  }

  renew(): void {
    this.machine.renew(this.scheduler.nowMs())
    this.flush()
  }

  assigned(entry: FeedEntry, atMs = Number.POSITIVE_INFINITY): void {
    this.machine.assigned(entry, atMs, this.scheduler.nowMs())
    this.flush()
  }

  reject(sequence: number): void {
    this.machine.reject(sequence, this.scheduler.nowMs())
    this.flush()
  }

  fallSilent(): void {
    this.machine.fallSilent()
    this.flush()
  }

  recordActivity(): void {
    this.machine.recordActivity(this.scheduler.nowMs())
    this.flush()
  }

  protected execute(effect: GroupEffect): void {
    const { scheduler, membership } = this
    switch (effect.type) {
      case 'opened':
        return this.#opened(effect.response)
      case 'take-packet-ids':
        return membership.barrier.whenOpen(() => {
          while (this.machine.needsPacketId) this.machine.bind(membership.options.packetIds!.take())
          this.flush()
        })
      case 'free-packet-ids':
        for (const packetId of effect.packetIds) membership.options.packetIds?.free(packetId)
        return
      case 'denied':
        return membership.options.denied?.(effect.entry.message!.topic, effect.entry.qos, effect.reason)
      case 'timed-out':
        return scheduler.timedOut(this, effect.count)
      case 'disconnect':
        return membership.options.worker!.disconnect()
      case 'silent':
        // The batch may hold QoS 0 messages, which no other member would get.
        this.run()
        if (!this.machine.isOnline) return
        scheduler.silent(this, effect.held)
        return membership.fellSilent()
      case 'absent':
        if (effect.isUnexpected) scheduler.refused(this, 'the session is not a member of the shared subscription group')
        return membership.absent(this)
      case 'departing':
        return scheduler.options.countClosing(effect.count)
      default:
        unreachable(effect)
    }
  }

  protected override closed(): void {
    this.#notifyOpen()
    this.membership.barrier.remove(this)
    super.closed()
  }

  #opened(response: OpenedResponse): void {
    // The children join the packet id barrier before this feed leaves it.
    this.membership.opened(this, response)
    this.run()
    this.membership.barrier.opened(this)
    this.machine.listed(response, this.scheduler.nowMs())
    this.run()
    this.#notifyOpen()
  }

  #notifyOpen(): void {
    for (const done of this.#onOpen.splice(0)) done()
  }
}
