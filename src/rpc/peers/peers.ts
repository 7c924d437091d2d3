import { assert } from '../../base/assert.ts'
import { BrokerError } from '../../base/errors.ts'
import type { MetricSink } from '../../base/metrics.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { NodeId } from '../../domain/ids.ts'
import type {
  CallOptions,
  DiscardObserver,
  LinkKind,
  LinkState,
  MessageChannel,
  MessageHandler,
  PeerAddress,
  Peers,
  PendingCall,
  RequestChannel,
  RequestHandler,
  ResponseCallback,
  SendResult,
  StreamCall,
  StreamChannel,
  StreamHandler,
  StreamOptions,
  StreamReceiver,
} from '../contract.ts'
import { LinkMetrics } from '../link/core/index.ts'
import type { AcceptedWire, WireEvents } from '../link/transport.ts'
import { BatchPacer } from './batch-pacer.ts'
import { ClockSkewMonitor } from './clock-skew-monitor.ts'
import type { PeersContext, PeersOptions } from './context.ts'
import { DEADLINE_STEP_MS, Deadlines } from './deadlines.ts'
import type { FrameSender } from './frame-sender.ts'
import { Handlers } from './handlers.ts'
import { InProcessCalls } from './in-process.ts'
import { IncomingLinks } from './incoming.ts'
import { collectLinks } from './metrics.ts'
import { OutgoingLink } from './outgoing.ts'
import { PortProbe } from './port-probe.ts'

interface Peer {
  address: string
  links: Map<LinkKind, OutgoingLink>
}

type LinkWatcher = (node: NodeId, kind: LinkKind, state: LinkState) => void

const NO_CALL: PendingCall & StreamCall = { cancel() {}, grant() {} }

/**
 * Implements the node-to-node RPC interface ({@link Peers}). It keeps a separate connection (link) to each node for
 * each traffic class, such as Raft or bulk transfers, and opens it on first use. Calls to the local node use no
 * connection.
 */
export class LinkedPeers implements Peers {
  readonly busyMs: (() => number) | undefined
  readonly node: NodeId
  readonly clocks: ClockSkewMonitor
  readonly pacer: BatchPacer
  readonly #context: PeersContext
  readonly #incoming: IncomingLinks
  readonly #local: InProcessCalls
  readonly #probe: PortProbe
  readonly #peers = new Map<NodeId, Peer>()
  readonly #refused = new Set<NodeId>()
  readonly #watchers = new Set<LinkWatcher>()
  readonly #counts = { unreadable: 0, unknown: 0, unanswered: 0 }
  #flushing: FrameSender[] = []
  #beforeFrames: (() => void)[] = []
  #flushPlanned = false
  #draining = false
  #closed = false
  readonly #ticks: BackgroundTask

  constructor(options: PeersOptions) {
    this.busyMs = options.busyMs
    this.node = options.node
    this.pacer = new BatchPacer(options)
    const deadlines = new Deadlines(options.clock.monotonic())
    this.#ticks = new BackgroundTask(options.clock, () => {
      deadlines.advance(options.clock.monotonic())
      return deadlines.size > 0 ? DEADLINE_STEP_MS : null
    })
    const handlers = new Handlers()
    const counts = this.#counts
    this.clocks = new ClockSkewMonitor(options.log)
    this.#context = {
      ...options,
      meters: { raft: new LinkMetrics(), deliveries: new LinkMetrics(), bulk: new LinkMetrics() },
      handlers,
      deadlines,
      schedule: (sender) => this.#schedule(sender),
      stateChanged: (peer, kind, state) => {
        for (const watcher of this.#watchers) watcher(peer, kind, state)
      },
      clockCompared: (peer, verdict) => this.clocks.compared(peer, verdict),
      unreadable: () => counts.unreadable++,
      unknown: () => counts.unknown++,
      unanswered: () => counts.unanswered++,
      draining: () => this.#draining,
    }
    this.#incoming = new IncomingLinks(this.#context, this.#refused)
    const { node, clock, defer } = options
    this.#probe = new PortProbe(options.transport, clock)
    this.#local = new InProcessCalls({ node, handlers, deadlines, nowMs: clock.monotonic, defer })
    if (options.clusterClock !== undefined) this.clocks.synchronize(this, options.clusterClock)
  }

  join({ node, address }: PeerAddress): void {
    if (node === this.node || this.#closed) return
    this.#refused.delete(node)
    const peer = this.#peers.get(node)
    if (peer === undefined) this.#peers.set(node, { address, links: new Map() })
    else if (peer.address !== address) {
      peer.address = address
      this.alive(node)
    }
  }

  forget(node: NodeId): void {
    const peer = this.#peers.get(node)
    this.#peers.delete(node)
    this.#refused.delete(node)
    this.clocks.forget(node)
    for (const link of peer?.links.values() ?? []) link.close('incarnation-gone')
    this.#incoming.forget(node)
  }

  refuse(node: NodeId): void {
    this.forget(node)
    this.#refused.add(node)
  }

  restarted(node: NodeId, lastIncarnation: number): void {
    for (const link of this.#peers.get(node)?.links.values() ?? []) link.restarted(lastIncarnation)
  }

  alive(node: NodeId): void {
    for (const link of this.#peers.get(node)?.links.values() ?? []) link.hint()
  }

  handleMessages<Message>(channel: MessageChannel<Message>, handler: MessageHandler<Message>): void {
    this.#context.handlers.messages(channel, handler)
  }

  handleRequests<Request, Response>(
    channel: RequestChannel<Request, Response>,
    handler: RequestHandler<Request, Response>,
  ): void {
    this.#context.handlers.requests(channel, handler)
  }

  handleStreams<Request, Chunk>(channel: StreamChannel<Request, Chunk>, handler: StreamHandler<Request, Chunk>): void {
    this.#context.handlers.streams(channel, handler)
  }

  observeDiscards<Message>(channel: MessageChannel<Message>, observer: DiscardObserver<Message>): void {
    this.#context.handlers.discards(channel, observer)
  }

  send<Message>(to: NodeId, channel: MessageChannel<Message>, message: Message): SendResult {
    if (to === this.node) return this.#sendLocal(channel, message)
    const link = this.#link(to, channel.kind)
    if (link === null) return this.#closed ? 'closed' : 'unknown-peer'
    return link.send(channel, message)
  }

  beforeFrames(callback: () => void): void {
    this.#beforeFrames.push(callback)
    this.#planFlush()
  }

  request<Request, Response>(
    to: NodeId,
    channel: RequestChannel<Request, Response>,
    request: Request,
    options: CallOptions,
    callback: ResponseCallback<Response>,
  ): PendingCall {
    const { deadlineMs } = options
    assert(deadlineMs > 0, 'The deadline of a call must be positive')
    const link = to === this.node ? null : this.#link(to, channel.kind)
    if (this.#closed || (link === null && to !== this.node)) {
      const error = this.#unreachable(to, channel.name)
      this.#context.defer(() => callback(error, null))
      return NO_CALL
    }
    this.#ticks.wake(DEADLINE_STEP_MS)
    if (link === null) return this.#local.request(channel, request, deadlineMs, callback)
    return link.caller.request(channel, request, deadlineMs, callback)
  }

  open<Request, Chunk>(
    to: NodeId,
    channel: StreamChannel<Request, Chunk>,
    request: Request,
    options: StreamOptions,
    receiver: StreamReceiver<Chunk>,
  ): StreamCall {
    const link = to === this.node ? null : this.#link(to, channel.kind)
    if (this.#closed || (link === null && to !== this.node)) {
      const error = this.#unreachable(to, channel.name)
      this.#context.defer(() => receiver.ended(error))
      return NO_CALL
    }
    this.#ticks.wake(DEADLINE_STEP_MS)
    if (link === null) return this.#local.open(channel, request, options, receiver)
    return link.caller.open(channel, request, options, receiver)
  }

  bufferedBytes(to: NodeId, kind: LinkKind): number {
    return this.#peers.get(to)?.links.get(kind)?.bufferedBytes ?? 0
  }

  resetIfStalled(to: NodeId, kind: LinkKind): void {
    this.#peers.get(to)?.links.get(kind)?.resetIfStalled()
  }

  linkState(to: NodeId, kind: LinkKind): LinkState {
    if (to === this.node) return 'open'
    return this.#peers.get(to)?.links.get(kind)?.state ?? (this.#refused.has(to) ? 'refused' : 'idle')
  }

  async refusesConnections(to: NodeId): Promise<boolean> {
    const peer = this.#peers.get(to)
    if (peer === undefined || this.#closed || this.linkState(to, 'raft') === 'open') return false
    return await this.#probe.isRefused({ node: to, address: peer.address, kind: 'raft' })
  }

  watchLinks(watcher: LinkWatcher): () => void {
    this.#watchers.add(watcher)
    return () => void this.#watchers.delete(watcher)
  }

  /** Handles a connection that the listener has accepted. */
  accept(wire: AcceptedWire): WireEvents {
    return this.#incoming.accept(wire)
  }

  /**
   * Starts rejecting new RPC calls, for a shutdown. Returns true once no incoming call is pending and connected peers
   * have acknowledged all messages sent to them.
   */
  drain(): boolean {
    this.#draining = true
    if (this.#incoming.pending > 0 || this.#incoming.bufferedBytes > 0) return false
    for (const { links } of this.#peers.values()) {
      for (const link of links.values()) if (link.state === 'open' && link.bufferedBytes > 0) return false
    }
    return true
  }

  /** Closes all links. Pending calls fail with CLOSED, and unacknowledged messages are reported as discarded. */
  close(): void {
    if (this.#closed) return
    this.#flush()
    this.#closed = true
    this.clocks.stop()
    for (const { links } of this.#peers.values()) for (const link of links.values()) link.close('closed')
    this.#incoming.close()
  }

  collect(sink: MetricSink): void {
    const outgoing: { kind: LinkKind; state: LinkState; bufferedBytes: number; pending: number }[] = []
    for (const { links } of this.#peers.values()) {
      for (const { kind, state, bufferedBytes, caller } of links.values()) {
        outgoing.push({ kind, state, bufferedBytes, pending: caller.pending })
      }
    }
    const { meters } = this.#context
    collectLinks(sink, {
      meters,
      outgoing,
      incoming: this.#incoming,
      counts: this.#counts,
      localCalls: this.#local.calls,
    })
  }

  #sendLocal<Message>(channel: MessageChannel<Message>, message: Message): SendResult {
    if (this.#closed) return 'closed'
    const handler = this.#context.handlers.get(channel.number)?.received ?? null
    if (handler === null) this.#counts.unknown++
    else handler.received(this.node, message)
    return 'accepted'
  }

  #link(to: NodeId, kind: LinkKind): OutgoingLink | null {
    const peer = this.#peers.get(to)
    if (peer === undefined || this.#closed) return null
    let link = peer.links.get(kind)
    if (link === undefined) {
      link = new OutgoingLink(this.#context, to, kind, () => peer.address)
      peer.links.set(kind, link)
    }
    return link
  }

  #unreachable(to: NodeId, name: string): BrokerError {
    if (this.#closed) return new BrokerError('CLOSED', `Cannot send the RPC "${name}": this node is shutting down`)
    return new BrokerError('UNAVAILABLE', `Cannot send the RPC "${name}": node "${to}" is not a known peer`)
  }

  #schedule(sender: FrameSender): void {
    this.#flushing.push(sender)
    this.#planFlush()
  }

  #planFlush(): void {
    if (this.#flushPlanned) return
    this.#flushPlanned = true
    this.pacer.send(() => this.#flush())
  }

  #flush(): void {
    const callbacks = this.#beforeFrames
    this.#beforeFrames = []
    for (const callback of callbacks) callback()
    this.#flushPlanned = false
    // A callback that runs just before outgoing RPC frames are sent may register further callbacks. If one did,
    // schedule another flush to run them.
    if (this.#beforeFrames.length > 0) this.#planFlush()
    const senders = this.#flushing
    this.#flushing = []
    for (const sender of senders) sender.flush()
  }
}
