/**
 * Delivers QoS 0 messages to persistent sessions and to persistent members of shared subscriptions, without a Raft log
 * entry.
 *
 * Before a message is sent, its session is looked up in the session store. The lookup returns the node to which the
 * client is connected, and the last message in the session's stored queue. That node delivers the queue up to that
 * message first, so the QoS 0 message cannot overtake one that was acknowledged earlier.
 *
 * A message can use only a lookup that started after it arrived, because an older lookup could miss a client that has
 * just connected. A session has one lookup in flight at a time, shared by all messages that were waiting when it
 * started.
 *
 * Hot path: if this node holds the only replica of its ranges, a message goes straight to the connected client's queue
 * reader (bench: `persistent`).
 */

import { Fifo } from '../../base/collections/fifo.ts'
import { BY_PUBLISHER, orderingKey } from '../../domain/group-order.ts'
import type { InboxId, NodeId, TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import { QueueFull } from '../../domain/refusals.ts'
import type { Done, MutateOptions } from '../../kv/client/client.ts'
import type { InboxKey, Insert, InsertResult, InsertTarget, SessionHandle } from '../contract.ts'
import type { FeedScheduler } from '../feed/feed-scheduler.ts'
import type { GroupFeed } from '../feed/group-feed.ts'
import type { ForwardedQos0 } from '../feed/remote/codec.ts'
import type { Qos0Forwarder } from '../feed/remote/qos0-forwarder.ts'
import type { SessionFeed } from '../feed/session-feed.ts'
import { rendezvous } from '../groups/store/rendezvous.ts'
import type { InboxObserver } from '../observer.ts'
import type { PartitionRouter } from '../partitions/router.ts'
import { type InboxRanges, inboxKey } from '../ranges.ts'
import type { Identity, RepeatFilter } from '../repeat-filter.ts'
import type { InboxRef } from '../store/command.ts'
import { GROUP_MARK, isGroupStart, isOrderedGroup, nameOf, ownerNameOf, parseStart } from '../store/schema.ts'
import type { Response } from '../store/tables.ts'
import { type InsertLog, type TargetDone, toCommand } from './insert.ts'
import { Locator, type Lookup } from './locator.ts'
import { Qos0Budget } from './qos0-budget.ts'
import type { InsertCommand, Location, Receiver } from './store/types.ts'
import type { PendingWrite } from './topic-writes.ts'

export interface Qos0RouterOptions {
  ranges: InboxRanges
  partitions: PartitionRouter
  observer: InboxObserver
  scheduler: FeedScheduler
  defer: (callback: () => void) => void
  /** Forwards QoS 0 messages to other nodes. */
  forwarder: Qos0Forwarder
  repeats: RepeatFilter
  feedOf: (tenant: TenantId, inbox: InboxId) => SessionFeed | undefined
  /** Counts a QoS 0 message that another node forwarded here and that could not be delivered. */
  dropped: (key: InboxKey) => void
}

/** Maximum number of times that a QoS 0 message is forwarded between nodes on the way to its session. */
const HOPS_MAX = 2

/**
 * The QoS 0 messages accepted between two calls of {@link Qos0Router.whenSent}. `waiting` counts the unsent ones, and
 * `callbacks` run when all have been sent.
 */
interface Generation {
  waiting: number
  callbacks: (() => void)[]
}

/** One target's copy of a message. A burst has very many, so each gets its command only when it is delivered. */
interface WaitingMessage {
  type: 'message'
  tenant: TenantId
  insert: Insert
  target: InsertTarget
  hops: number
  bytes: number
  generation: Generation
  done: TargetDone
  tag: number
  /** A write that the message's lookup must see. It is null once a lookup can begin. */
  earlier: PendingWrite | null
}

/**
 * The write of a QoS 1 or 2 message to a session's queue, delayed so that it does not overtake earlier QoS 0 messages
 * for that session.
 */
interface WaitingInsert {
  type: 'insert'
  publisher: string
  /**
   * Starts writing this message to the session's queue, once the QoS 0 messages ahead of it are done. Passing an error
   * fails the write instead. Null after it has been called.
   */
  start: ((error: Error | null) => void) | null
}

/** A place among a session's QoS 0 messages, for messages that the connection sends itself. */
interface WaitingTurn {
  type: 'turn'
  incarnation: number
  /** @param after the last entry of the session's queue, or 0 if the lookup failed */
  located(after: number): void
}

interface WaitingInbox extends Lookup {
  name: string
  items: Fifo<WaitingMessage | WaitingInsert | WaitingTurn>
  /**
   * The number of waiting QoS 0 messages that arrived before this node began to look up where their client is
   * connected. Only these may use the result. Later messages need a new lookup.
   */
  covered: number
  /**
   * The number of QoS 0 messages from other nodes that are waiting for delivery to this session. While any are waiting,
   * new ones from other nodes wait too, so that the order is kept.
   */
  forwarded: number
}

export class Qos0Router implements InsertLog {
  readonly #options: Qos0RouterOptions
  readonly #locator: Locator
  readonly #inboxes = new Map<string, WaitingInbox>()
  readonly #budget = new Qos0Budget()
  /**
   * The QoS 1 and 2 messages whose write to a session's queue is delayed until earlier QoS 0 messages are delivered.
   * The key is the publisher's tenant and client id.
   */
  readonly #inserts = new Map<string, Set<WaitingInsert>>()
  readonly #generations = new Fifo<Generation>()
  #generation: Generation = { waiting: 0, callbacks: [] }
  /** The round-robin counter that picks the member of an unordered shared group for the next QoS 0 message. */
  #turn = 0

  constructor(options: Qos0RouterOptions) {
    this.#options = options
    this.#locator = new Locator(options.ranges, options.defer, () => this.#flush())
  }

  /**
   * Delivers a QoS 0 message to one persistent session or shared subscription. Returns the result, or null if it will
   * be passed to `done` later, with `tag`.
   * @param earlier a write that the message must follow
   */
  deliverQos0(
    tenant: TenantId,
    insert: Insert,
    target: InsertTarget,
    done: TargetDone,
    tag: number,
    earlier: PendingWrite | null = null,
  ): InsertResult | null {
    const { observer, scheduler, feedOf } = this.#options
    if (target.isDeclared) {
      const command = toCommand(tenant, insert, target)
      this.mutateWith(command.key, command, (error, response) => done(error, response as InsertResult | null, tag))
      return null
    }
    const { identity = null } = insert
    if (
      identity === null &&
      earlier === null &&
      observer.isOnlyReplica &&
      scheduler.watching === 0 &&
      !target.inbox.startsWith(GROUP_MARK)
    ) {
      const feed = feedOf(tenant, target.inbox)
      if (feed?.isOpen && !this.#inboxes.has(feed.name) && accepts(feed, target)) {
        feed.deliverQos0(insert.message, target, 0)
        return 'ok'
      }
    }
    return this.#enqueue({ tenant, insert, target, hops: 0, done, tag, earlier }) ? null : 'dropped'
  }

  /**
   * Proposes the write of a QoS 1 or 2 message to a session's queue. To keep the order, the write is delayed while
   * earlier QoS 0 messages for that session are waiting.
   */
  mutateWith(key: Uint8Array, command: InsertCommand, done: Done<Response>, options?: MutateOptions, tag = 0): void {
    const inbox = this.#inboxes.size === 0 ? undefined : this.#inboxes.get(nameOf(key))
    if (inbox === undefined) return this.#store(command, done, options, tag)
    const insert: WaitingInsert = {
      type: 'insert',
      publisher: publisherKey(parseStart(key).tenant, command.message),
      start: (error) => {
        if (error === null) this.#store(command, done, options, tag)
        else done(error, null, tag)
      },
    }
    inbox.items.push(insert)
    this.#inserts.set(insert.publisher, (this.#inserts.get(insert.publisher) ?? new Set()).add(insert))
  }

  #store(command: InsertCommand, done: Done<Response>, options?: MutateOptions, tag = 0): void {
    const { ranges, partitions } = this.#options
    if (isGroupStart(command.key)) partitions.insert(command, done, options, tag)
    else ranges.mutateWith(command.key, command, done, options, tag)
  }

  /**
   * Fails a publisher's waiting QoS 1 and 2 messages after an earlier one could not be stored in a session's queue.
   * Otherwise they would overtake that message, which the publisher will resend.
   */
  failed(tenant: TenantId, message: Message, error: Error): void {
    const publisher = publisherKey(tenant, message)
    const inserts = this.#inserts.get(publisher) ?? []
    this.#inserts.delete(publisher)
    for (const insert of inserts) this.#start(insert, error)
  }

  confirmRefusal(tenant: TenantId, { key, incarnation, message }: InsertCommand): void {
    if (this.#inserts.size > 0) this.failed(tenant, message, new QueueFull(ownerNameOf(parseStart(key).inbox)))
    // A group's refusal is confirmed to its partition. If this fails, the queue stops waiting at its deadline.
    if (isGroupStart(key)) return
    this.#options.ranges.mutateWith(key, { type: 'confirm-refusal', key, incarnation }, () => {})
  }

  /**
   * Handles a QoS 0 message that another node forwarded because the target session, or a member of the target shared
   * subscription, is connected to this node.
   */
  received(forwarded: ForwardedQos0): void {
    const { name, incarnation, hops, message, retain, subscriptionIds, position, identity = null } = forwarded
    const key = parseStart(Buffer.from(name, 'latin1'))
    const target: InsertTarget = { inbox: key.inbox, incarnation, qos: 0, retain, subscriptionIds }
    const orderBy = this.#options.observer.groups.get(name)?.[0]?.orderBy
    if (orderBy !== undefined) target.orderBy = orderBy
    const insert: Insert = { message, targets: [target], dedup: null, identity }
    const command = toCommand(key.tenant, insert, target)
    const mayDeliver = !this.#inboxes.get(name)?.forwarded && !this.#isDeniedHere(name, command)
    if (mayDeliver && this.#deliverLocally(name, command, identity, position)) return
    // Do not forward this QoS 0 message a second time if its client has moved to another node. The client may already
    // have received later messages there. There are two exceptions: shared subscriptions, and messages from a node on
    // an earlier release, which may have been misrouted by a stale cache.
    const follows = position === undefined || key.inbox.startsWith(GROUP_MARK)
    const done: TargetDone = (error, result) => {
      if (error !== null || result !== 'ok') this.#options.dropped(key)
    }
    const waiting = {
      tenant: key.tenant,
      insert,
      target,
      hops: follows ? hops + 1 : HOPS_MAX,
      done,
      tag: 0,
      earlier: null,
    }
    if (!this.#enqueue(waiting)) this.#options.dropped(key)
  }

  /**
   * Calls `done` when every QoS 0 message accepted so far has been passed to a local connection, a stored queue or
   * another node, or has been dropped.
   */
  whenSent(done: () => void): void {
    this.#generation.callbacks.push(done)
    this.#generations.push(this.#generation)
    this.#generation = { waiting: 0, callbacks: [] }
    this.#flush()
  }

  /** See `QueueCalls.awaitQos0Turn`. */
  awaitTurn(owner: SessionHandle, done: (earlierUpTo: number) => void): void {
    const { observer, scheduler, feedOf } = this.#options
    const feed = feedOf(owner.tenant, owner.inbox)
    if (feed === undefined) return done(0)
    const located = (after: number) => feed.awaitQos0Turn(after, done)
    const waiting = this.#inboxes.get(feed.name)
    if (waiting === undefined && observer.isOnlyReplica && scheduler.watching === 0) return located(0)
    const { incarnation } = owner
    const inbox = waiting ?? this.#addInbox(feed.name, { key: inboxKey(owner), incarnation })
    inbox.items.push({ type: 'turn', incarnation, located })
  }

  /**
   * Queues a QoS 0 message until the node to which its target session is connected has been looked up. Returns false if
   * too many messages wait.
   */
  #enqueue(waiting: Omit<WaitingMessage, 'type' | 'bytes' | 'generation'>): boolean {
    const { tenant, insert, target, hops, done, tag, earlier } = waiting
    const bytes = this.#budget.weightOf(insert)
    if (!this.#budget.take(tenant, bytes)) return false
    const generation = this.#generation
    generation.waiting++
    const command = toCommand(tenant, insert, target)
    const name = nameOf(command.key)
    const inbox = this.#inboxes.get(name) ?? this.#addInbox(name, command)
    if (hops > 0) inbox.forwarded++
    inbox.items.push({ type: 'message', tenant, insert, target, hops, bytes, generation, done, tag, earlier })
    return true
  }

  #addInbox(name: string, { key, incarnation }: InboxRef): WaitingInbox {
    const inbox: WaitingInbox = {
      name,
      key,
      incarnation,
      items: new Fifo(),
      covered: 0,
      forwarded: 0,
      reading: () => {
        inbox.covered = inbox.items.length
      },
      located: (location) => this.#located(inbox, location),
    }
    this.#inboxes.set(name, inbox)
    this.#locator.locate(inbox)
    return inbox
  }

  #located(inbox: WaitingInbox, location: Location | null): void {
    // `storing` counts the QoS 0 messages that are being written to the session's queue because they could not be
    // delivered directly. Later messages wait until those writes have committed, so that they do not overtake them.
    let storing = 1
    const stored = () => {
      if (--storing === 0) this.#continue(inbox)
    }
    for (let item = inbox.items.peek(); item !== undefined && inbox.covered-- > 0; item = inbox.items.peek()) {
      if (item.type !== 'insert' && incarnationOf(item) !== inbox.incarnation) break
      if (item.type === 'message' && item.earlier !== null) break
      // This lookup did not see the messages that are being stored.
      if (item.type === 'turn' && storing > 1) break
      inbox.items.shift()
      if (item.type === 'turn') {
        item.located(location === null || location === 'absent' ? 0 : (location.receivers[0]?.after ?? 0))
        continue
      }
      if (item.type === 'insert') {
        this.#start(item, null)
        continue
      }
      const message = item
      const command = toCommand(message.tenant, message.insert, message.target)
      const result = this.#deliver(inbox.name, message, command, location)
      if (result !== 'store') {
        this.#finish(inbox, message, null, result)
        continue
      }
      storing++
      this.#store(command, (error, response) => {
        this.#finish(inbox, message, error, response as InsertResult | null)
        stored()
        this.#flush()
      })
    }
    stored()
  }

  #continue(inbox: WaitingInbox): void {
    for (let item = inbox.items.peek(); item !== undefined; item = inbox.items.peek()) {
      if (item.type !== 'insert') {
        inbox.incarnation = incarnationOf(item)
        if (item.type === 'turn' || item.earlier === null) return this.#locator.locate(inbox)
        return item.earlier.whenEnded(() => {
          for (const each of inbox.items) if (each.type === 'message' && each.earlier?.hasEnded) each.earlier = null
          this.#locator.locate(inbox)
        })
      }
      inbox.items.shift()
      this.#start(item, null)
    }
    this.#inboxes.delete(inbox.name)
  }

  #start(insert: WaitingInsert, error: Error | null): void {
    const { start, publisher } = insert
    insert.start = null
    const inserts = this.#inserts.get(publisher)
    if (inserts?.delete(insert) && inserts.size === 0) this.#inserts.delete(publisher)
    start?.(error)
  }

  #finish(inbox: WaitingInbox, message: WaitingMessage, error: Error | null, result: InsertResult | null): void {
    const { tenant, hops, bytes, generation, done, tag } = message
    if (hops > 0) inbox.forwarded--
    this.#budget.release(tenant, bytes)
    generation.waiting--
    done(error, result, tag)
  }

  #flush(): void {
    this.#options.forwarder.flush()
    while (this.#generations.peek()?.waiting === 0) for (const done of this.#generations.shift()!.callbacks) done()
  }

  #deliver(
    name: string,
    { insert, hops }: WaitingMessage,
    command: InsertCommand,
    location: Location | null,
  ): InsertResult | 'store' {
    const { identity = null, sentTo } = insert
    const { forwarder, scheduler } = this.#options
    if (location === 'absent') return location
    // The lookup of the session's location timed out. The QoS 0 message can still be delivered if the client is
    // connected to this node.
    if (location === null) return this.#deliverLocally(name, command, identity) ? 'ok' : 'dropped'
    const otherwise = location.queue ? 'store' : 'dropped'
    const isDenied = this.#isDeniedHere(name, command)
    const receiver = isDenied
      ? this.#nextNode(location.receivers, hops)
      : this.#choose(name, command, identity, hops, location.receivers)
    const position = receiver && { inbox: receiver.inbox, after: receiver.after }
    if (receiver === undefined || receiver.node === scheduler.options.node) {
      return this.#deliverLocally(name, command, identity, position) ? 'ok' : otherwise
    }
    if (hops >= HOPS_MAX && !isDenied) return otherwise
    const { incarnation, retain, subscriptionIds } = command
    const forwarded: ForwardedQos0 = {
      type: 'pass',
      name,
      incarnation,
      hops,
      message: command.message,
      retain,
      subscriptionIds,
    }
    if (position !== undefined) forwarded.position = position
    if (identity !== null) forwarded.identity = identity
    forwarder.send(receiver.node as NodeId, forwarded)
    sentTo?.(receiver.node)
    return 'ok'
  }

  /** Whether this node has members of the group, and none of them may receive the message. */
  #isDeniedHere(name: string, { message }: InsertCommand): boolean {
    return this.#options.observer.groups.get(name)?.some((member) => member.mayReceive(message)) === false
  }

  /** A denied message visits the other nodes that have members, in the order of their ids, until it has seen all. */
  #nextNode(receivers: readonly Receiver[], hops: number): Receiver | undefined {
    const self = this.#options.scheduler.options.node
    const others = receivers.filter(({ node }) => node !== self).sort((a, b) => (a.node < b.node ? -1 : 1))
    if (hops > new Set(others.map(({ node }) => node)).size) return undefined
    return others.find(({ node }) => node > self) ?? others[0]
  }

  /**
   * Chooses which subscriber gets a QoS 0 message. An ordered shared subscription (`$oshare`) picks it with the same
   * hash as for queued messages. The messages with one key thus reach the same subscriber at every QoS.
   */
  #choose(
    name: string,
    command: InsertCommand,
    identity: Identity | null,
    hops: number,
    receivers: readonly Receiver[],
  ): Receiver | undefined {
    if (receivers.length <= 1) return receivers[0]
    const { forwarder, scheduler, observer } = this.#options
    // Choose this node only if one of its clients can really take the shared subscription's message. The list of
    // subscribers may still name one that has just disconnected.
    const isHere = observer.groups.get(name)?.some(({ acceptsQos0 }) => acceptsQos0) ?? false
    const usable = receivers.filter(({ node }) =>
      node === scheduler.options.node ? isHere : forwarder.reaches(node as NodeId),
    )
    let candidates = usable.length > 0 ? usable : receivers
    const local = hops > 0 && isHere ? candidates.filter(({ node }) => node === scheduler.options.node) : []
    if (local.length > 0) candidates = local
    const orderBy = command.orderBy ?? (isOrderedGroup(command.key) ? BY_PUBLISHER : undefined)
    if (orderBy !== undefined) return rendezvous(orderingKey(orderBy, command.message), candidates)
    // A repeat must reach the process that had the first attempt.
    if (identity !== null) return rendezvous(`${identity.number} ${identity.publisher}`, candidates)
    return candidates[this.#turn++ % candidates.length]
  }

  /**
   * Delivers a QoS 0 message for the session or shared subscription `name` to a client on this node. Returns false if
   * no such client accepts it.
   */
  #deliverLocally(
    name: string,
    command: InsertCommand,
    identity: Identity | null,
    position?: ForwardedQos0['position'],
  ): boolean {
    const { feeds, groups } = this.#options.observer
    const feed = feeds.get(name)
    if (feed !== undefined) {
      if (!accepts(feed, command)) return false
      if (this.#isFirst(name, command, identity)) feed.deliverQos0(command.message, command, position?.after ?? 0)
      return true
    }
    const ready = groups.get(name)?.filter(({ acceptsQos0 }) => acceptsQos0) ?? []
    if (ready.length === 0) return false
    if (!this.#isFirst(name, command, identity)) return true
    // If none may receive the message, one of them reports the drop.
    const allowed = ready.filter((member) => member.mayReceive(command.message))
    const members = allowed.length > 0 ? allowed : ready
    const named = members.find(({ inbox }) => inbox === position?.inbox)
    const member = named ?? this.#anyMember(command, members)
    member.deliverQos0(command.message, command, named === undefined ? 0 : position!.after)
    return true
  }

  /** Records a numbered message, and returns false for a repeat. Copies differ in their subscription identifiers. */
  #isFirst(name: string, { key, subscriptionIds }: InsertCommand, identity: Identity | null): boolean {
    if (identity === null) return true
    return this.#options.repeats.admit(parseStart(key).tenant, identity, `${name}\0${subscriptionIds[0] ?? 0}`)
  }

  #anyMember({ message }: InsertCommand, members: readonly GroupFeed[]): GroupFeed {
    const { orderBy } = members[0]!
    return orderBy === undefined
      ? members[this.#turn++ % members.length]!
      : rendezvous(orderingKey(orderBy, message), members)
  }
}

function accepts(feed: SessionFeed, { incarnation }: Pick<InsertTarget, 'incarnation'>): boolean {
  return feed.acceptsQos0 && feed.owner.incarnation === incarnation
}

function incarnationOf(item: WaitingMessage | WaitingTurn): number {
  return item.type === 'turn' ? item.incarnation : item.target.incarnation
}

function publisherKey(tenant: TenantId, { publisher }: Message): string {
  return `${tenant}\0${publisher}`
}
