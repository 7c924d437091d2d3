import { asBuffer } from '../../base/bytes/binary.ts'
import { bufferCapacity } from '../../base/collections/capacity.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import type { Clock, Random } from '../../base/time/clock.ts'
import type { MatchedGroup } from '../../dist/index.ts'
import type { NodeId, TenantId } from '../../domain/ids.ts'
import { type QoS, remainingExpirySeconds } from '../../domain/message.ts'
import type { DropReason, EventBus } from '../../events/index.ts'
import type { Inbox } from '../../inbox/index.ts'
import { bytesCodec, CHANNEL, type MessageChannel, type Peers, type RequestChannel } from '../../rpc/index.ts'
import type { GroupMessage, NodeRoute, OtherNodes } from '../routing/clean/remote-route.ts'
import type { LocalTable } from '../routing/lookup/local-table.ts'
import { mayRepeat, type UnackedSharedMessage } from '../session/shared-inflight.ts'
import { FlushBarrier } from './flush-barrier.ts'
import { discardBatch, type Lost, NODE_LIMITS, type NodeLimits, PeerSender } from './peer-sender.ts'
import { Receipts } from './receipts.ts'
import { Receiver, type ReceiverParts } from './receiver.ts'
import { SHARED_DISPATCH_LIMITS, SharedDispatcher, type SharedDispatchLimits } from './shared-dispatch.ts'

const DELIVER: MessageChannel<Uint8Array> = {
  type: 'message',
  number: CHANNEL.deliver,
  name: 'deliver',
  kind: 'deliveries',
  message: bytesCodec,
}

const GROUP: RequestChannel<Uint8Array, Uint8Array> = {
  type: 'request',
  number: CHANNEL.group,
  name: 'group',
  kind: 'deliveries',
  request: bytesCodec,
  answer: bytesCodec,
}

/** Interval in ms between attempts to forward messages that wait because the link to their node is full. */
const RETRY_MS = 10
/**
 * Delay in ms before retrying a failed redelivery of a shared subscription's unacknowledged message to another member.
 * Redelivery can fail, for example, while this node's routing table may be out of date.
 */
const REDELIVERY_RETRY_MS = 1_000
/** Timeout for a node's response to a batch of shared-group messages. */
const RESPONSE_TIMEOUT_MS = 5_000

export interface ForwarderOptions {
  peers: Peers
  /** This node's incarnation, which increases with every start. */
  incarnation: number
  table: LocalTable
  settings?: ReceiverParts['settings']
  fences?: ReceiverParts['fences']
  /**
   * Returns a handle to the cached list of a topic's subscribers. Its `alive` field turns false when a matching
   * subscription changes.
   */
  matchOf: (tenant: TenantId, topic: string) => { readonly alive: boolean }
  events: Pick<EventBus, 'drop'>
  /** Redelivers a shared-group message to another member. */
  redeliver: (message: UnackedSharedMessage, expirySeconds: number, done: (error: Error | null) => void) => void
  /**
   * This node's time-limited right to serve its stored sessions. Before messages from another node are delivered, it is
   * checked for expiry.
   */
  lease: Inbox['lease']
  clock: Clock
  random: Random
  limits?: Partial<NodeLimits>
  groupLimits?: Partial<SharedDispatchLimits>
}

/**
 * Forwards published messages between this node and the others over RPC. The caller must call {@link joined} once RPC
 * knows a node's address, and {@link left} when that node is dead or has left.
 */
export class Forwarder implements OtherNodes, MetricSource {
  readonly receipts: Receipts
  readonly siblings = new Set<string>()
  readonly #options: ForwarderOptions
  readonly #limits: NodeLimits
  readonly #senders = new Map<string, PeerSender>()
  readonly #dispatcher: SharedDispatcher
  readonly #receiver: Receiver
  readonly #barrier: FlushBarrier
  #pending: PeerSender[] = []
  #dispatchPending = false
  #flushScheduled = false
  #retrying = false
  #stopped = false

  constructor(options: ForwarderOptions) {
    this.#options = options
    this.#limits = { ...NODE_LIMITS, waitingBytesMax: bufferCapacity(NODE_LIMITS.waitingBytesMax), ...options.limits }
    const { peers, table, settings, matchOf, clock } = options
    const dropped = (reason: DropReason, tenant: TenantId, topic: string, qos: QoS, count: number) =>
      this.#drop(reason, tenant, topic, qos, count)
    const redeliver = (message: UnackedSharedMessage) => this.#redeliver(message)
    this.#receiver = new Receiver({
      node: peers.node,
      table,
      settings,
      fences: options.fences,
      matchOf,
      nowMs: () => clock.now(),
      dropped,
      redeliver,
    })
    this.#dispatcher = this.#createDispatcher()
    this.#barrier = this.#createBarrier()
    this.receipts = this.#createReceipts()
    peers.handleMessages(DELIVER, { received: (from, batch) => this.#receiving().received(from, asBuffer(batch)) })
    peers.observeDiscards(DELIVER, {
      discarded: (_to, batch) => this.#discarded(asBuffer(batch)),
    })
    peers.handleRequests(GROUP, (batch, call) =>
      call.answer(Uint8Array.from(this.#receiving().receivedShared(call.from, asBuffer(batch)) ?? [])),
    )
  }

  /** @param isSibling true if `node` is another process of this node */
  joined(node: string, isSibling = false): void {
    if (isSibling) this.siblings.add(node)
    this.#sender(node).joined()
  }

  left(node: string): void {
    this.siblings.delete(node)
    this.#sender(node).gone()
    this.#dispatcher.forget(node)
    this.receipts.forget(node)
    this.#receiver.forget(node)
  }

  route(node: string, tenant: TenantId, topic: string, filters: readonly string[]): NodeRoute {
    return this.#sender(node).topic({ tenant, topic, filters, group: null })
  }

  groupRoute(node: string, tenant: TenantId, topic: string, { group, filter, ordered }: MatchedGroup): NodeRoute {
    return this.#sender(node).topic({ tenant, topic, filters: [filter], group: { name: group, ordered } })
  }

  isGone(node: string): boolean {
    return this.#senders.get(node)?.state === 'gone'
  }

  groupCredit(node: string, group: MatchedGroup): number {
    return this.#dispatcher.credit(node, group)
  }

  dispatchShared(message: GroupMessage): boolean {
    return this.#dispatcher.dispatch(message)
  }

  /**
   * Calls `done` when every message accepted so far has reached its node or been dropped, or after a few seconds at
   * most. Synchronous if nothing is in flight.
   */
  whenFlushed(done: () => void): void {
    this.#barrier.await(done)
  }

  /** Like {@link whenFlushed}, for the messages to one node. */
  whenArrived(node: string, done: () => void): void {
    this.#barrier.awaitAt(node, done)
  }

  /**
   * Stops forwarding. Messages that are still waiting are handed to the RPC layer one last time, and nothing is retried
   * afterwards.
   */
  stop(): void {
    this.#flush()
    this.#stopped = true
  }

  collect(sink: MetricSink): void {
    let held = 0
    let waiting = 0
    let sent = 0
    for (const sender of this.#senders.values()) {
      held += sender.heldBytes
      waiting += sender.waitingMessages
      sent += sender.sent
    }
    const { messages, delivered, stale, malformed } = this.#receiver
    sink.counter('flockmq_deliver_sent_total', 'Messages forwarded to other nodes, counted once per target node', sent)
    sink.counter('flockmq_deliver_received_total', 'Messages received from other nodes', messages)
    sink.counter('flockmq_deliver_deliveries_total', 'Deliveries of forwarded messages to local subscribers', delivered)
    sink.counter(
      'flockmq_deliver_stale_total',
      'Batches of forwarded messages ignored because their sender has since restarted or rejoined',
      stale,
    )
    sink.counter(
      'flockmq_deliver_malformed_total',
      'Malformed batches of forwarded messages received from other nodes',
      malformed,
    )
    sink.gauge('flockmq_deliver_held_bytes', 'Bytes of messages waiting to be forwarded to other nodes', held)
    sink.gauge('flockmq_deliver_waiting', 'Messages waiting for buffer space on a link to another node', waiting)
    sink.counter(
      'flockmq_deliver_asked_total',
      'Shared-subscription messages offered to another node',
      this.#dispatcher.offered,
    )
    sink.counter(
      'flockmq_deliver_asked_again_total',
      'Shared-subscription messages offered to another subscriber after one node declined them',
      this.#dispatcher.reoffered,
    )
    sink.gauge(
      'flockmq_deliver_asks',
      'Shared-subscription messages waiting for a member to accept them',
      this.#dispatcher.pendingMessages,
    )
  }

  /**
   * Returns the handler for messages that other nodes forward to this node. It first checks that this node may still
   * serve its clients, because its lease may have expired during a process stall. If the lease has expired, the
   * affected clients are disconnected before any message reaches them.
   */
  #receiving(): Receiver {
    const { lease, clock } = this.#options
    lease.check(clock.monotonic())
    return this.#receiver
  }

  #createDispatcher(): SharedDispatcher {
    const { peers, clock, random, incarnation, groupLimits } = this.#options
    return new SharedDispatcher(
      incarnation,
      random,
      {
        nowMs: () => clock.monotonic(),
        reaches: (node) => this.#senders.get(node)?.state === 'joined',
        request: (node, batch, onResponse) =>
          void peers.request(node as NodeId, GROUP, batch, { deadlineMs: RESPONSE_TIMEOUT_MS }, onResponse),
        pending: () => {
          this.#dispatchPending = true
          this.#scheduleFlush()
        },
        lost: (reason, { tenant, message }) => this.#drop(reason, tenant, message.topic, message.qos, 1),
      },
      { ...SHARED_DISPATCH_LIMITS, ...groupLimits },
    )
  }

  #createBarrier(): FlushBarrier {
    const { peers, clock, incarnation } = this.#options
    return new FlushBarrier(incarnation, {
      activeSenders: () =>
        [...this.#senders.values()].filter(
          ({ node, state, heldBytes, busy }) =>
            state === 'joined' && (busy || heldBytes + peers.bufferedBytes(node as NodeId, 'deliveries') > 0),
        ),
      request: (node, batch, deadlineMs, onResponse) =>
        void peers.request(node as NodeId, GROUP, batch, { deadlineMs }, onResponse),
      pending: () => this.#scheduleFlush(),
      clock,
    })
  }

  #createReceipts(): Receipts {
    const { peers, incarnation } = this.#options
    return new Receipts(incarnation, {
      isFlowing: (node) => {
        const sender = this.#sender(node)
        const link = peers.linkState(node as NodeId, 'deliveries')
        return sender.state === 'joined' && !sender.busy && link !== 'waiting' && link !== 'refused'
      },
      request: (node, batch, deadlineMs, onResponse) =>
        void peers.request(node as NodeId, GROUP, batch, { deadlineMs }, onResponse),
      pending: () => this.#scheduleFlush(),
    })
  }

  #sender(node: string): PeerSender {
    let sender = this.#senders.get(node)
    if (sender === undefined) {
      sender = this.#createSender(node)
      this.#senders.set(node, sender)
    }
    return sender
  }

  #createSender(node: string): PeerSender {
    const { peers, clock, incarnation } = this.#options
    const link = {
      send: (batch: Buffer) => peers.send(node as NodeId, DELIVER, batch),
      bufferedBytes: () => peers.bufferedBytes(node as NodeId, 'deliveries'),
      nowMs: () => clock.monotonic(),
      pending: (sender: PeerSender) => {
        this.#pending.push(sender)
        this.#scheduleFlush()
      },
      waiting: () => this.#retryLater(),
      dropped: (reason: DropReason, tenant: TenantId, topic: string, qos: QoS, count: number) =>
        this.#drop(reason, tenant, topic, qos, count),
      redeliver: (message: UnackedSharedMessage) => this.#redeliver(message),
    }
    return new PeerSender(node, incarnation, link, this.#limits)
  }

  /**
   * Handles a batch of forwarded messages that the RPC layer discarded. The target node may still have received the
   * batch. Its QoS 2 messages are therefore not redelivered to another shared subscription member [MQTT-4.8.2-5].
   */
  #discarded(batch: Buffer): void {
    const lost: Lost = (tenant, topic, qos, count) => this.#drop('link-lost', tenant, topic, qos, count)
    discardBatch(batch, lost, (message) => {
      if (message.message.qos === 2 || this.#stopped) return false
      this.#redeliver(message)
      return true
    })
  }

  /**
   * Redelivers an unacknowledged message to another member of its shared subscription. This always runs asynchronously,
   * so that it cannot re-enter the caller.
   */
  #redeliver(unfinished: UnackedSharedMessage, afterMs = 0): void {
    const { clock, redeliver } = this.#options
    const { group, message } = unfinished
    const { topic, qos } = message
    clock.after(afterMs, () => {
      const expirySeconds = remainingExpirySeconds(message, clock.now())
      if (expirySeconds === 0) return this.#drop('expired', group.tenant, topic, qos, 1)
      redeliver(unfinished, expirySeconds, (error) => {
        if (error === null) return
        if (mayRepeat(error, qos) && !this.#stopped) this.#redeliver(unfinished, REDELIVERY_RETRY_MS)
        else this.#drop('unroutable', group.tenant, topic, qos, 1)
      })
    })
  }

  /**
   * Reports a message that was dropped on its way to another node. The event has no client id, because this node does
   * not know the message's subscribers.
   */
  #drop(reason: DropReason, tenant: TenantId, topic: string, qos: QoS, count: number): void {
    this.#options.events.drop(reason, tenant, '', topic, qos, count)
  }

  #scheduleFlush(): void {
    if (this.#flushScheduled) return
    this.#flushScheduled = true
    this.#options.peers.beforeFrames(() => this.#flush())
  }

  #flush(): void {
    this.#flushScheduled = false
    const pending = this.#pending
    this.#pending = []
    for (const sender of pending) sender.flush()
    this.#barrier.flush()
    this.receipts.flush()
    if (!this.#dispatchPending) return
    this.#dispatchPending = false
    this.#dispatcher.flush()
  }

  #retryLater(): void {
    if (this.#retrying || this.#stopped) return
    this.#retrying = true
    const { clock } = this.#options
    clock.after(RETRY_MS, () => {
      this.#retrying = false
      let busy = false
      for (const sender of this.#senders.values()) {
        if (sender.busy) sender.tick(clock.monotonic())
        if (sender.busy) busy = true
      }
      if (busy) this.#retryLater()
    })
  }
}
