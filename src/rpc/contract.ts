/**
 * The RPC interface for the layers above: typed channels, and {@link Peers} to send on them.
 *
 * Everything sent to one node in one event loop turn is batched into one frame per link. A call to the local node is
 * not encoded, but has the same deadline, cancellation and error behaviour.
 */

import type { BrokerError } from '../base/errors.ts'
import type { MetricSource } from '../base/metrics.ts'
import type { NodeId } from '../domain/ids.ts'
import type { BatchPacer } from './peers/batch-pacer.ts'

/**
 * The traffic classes between nodes. Each has its own connection to each peer, so that a snapshot cannot delay a Raft
 * heartbeat.
 */
export type LinkKind = 'raft' | 'deliveries' | 'bulk'

/** Encodes and decodes the values sent on an RPC channel. Values sent to the local node bypass it. */
export interface Codec<Value> {
  /** Returns the exact number of bytes that {@link write} produces. */
  bytes(value: Value): number
  write(target: Buffer, offset: number, value: Value): void
  /**
   * Decodes a value. `source` is a view into a frame, so copy bytes that are kept. If this throws, the message is
   * dropped and counted.
   */
  read(source: Buffer): Value
}

interface ChannelBase {
  /** The number that identifies the channel on the wire, from 1 to 255. It never changes. See channels.ts. */
  number: number
  /** The channel's name in metrics and logs. */
  name: string
  kind: LinkKind
}

/**
 * A channel for one-way messages. Each message arrives at most once. Messages from one sender arrive in order if they
 * use the same kind of link (connection). If a message may have been lost, the `discarded` callback is called.
 */
export interface MessageChannel<Message> extends ChannelBase {
  type: 'message'
  message: Codec<Message>
}

/** A channel for requests with one response each. Requests arrive in order, and responses in any order. */
export interface RequestChannel<Request, Response> extends ChannelBase {
  type: 'request'
  request: Codec<Request>
  answer: Codec<Response>
  /**
   * If true, requests that were in flight when a connection broke are dropped instead of being handled after the
   * reconnect. Use it if callers retry by themselves when a link breaks. Default: false.
   */
  dropOnDisconnect?: boolean
}

/** A channel for requests whose response is a stream of chunks, with credit-based flow control. */
export interface StreamChannel<Request, Chunk> extends ChannelBase {
  type: 'stream'
  request: Codec<Request>
  chunk: Codec<Chunk>
}

export type DiscardReason =
  /** The message was discarded because the peer node has restarted or was removed. It may have arrived before that. */
  | 'incarnation-gone'
  /**
   * The message was discarded after a reconnect, because the peer no longer has the state needed to resume where the
   * old connection ended. The message may have arrived before that.
   */
  | 'session-lost'
  /** The message was discarded because the local node is shutting down. */
  | 'closed'

/**
 * The result of `send`. `accepted` means that the message is buffered on the link, or was delivered if it is for the
 * local node.
 */
export type SendResult = 'accepted' | 'buffer-full' | 'unknown-peer' | 'too-large' | 'closed'

export interface MessageHandler<Message> {
  /**
   * Called for each message, in the order sent. There is no backpressure, so the handler must bound whatever it queues.
   */
  received(from: NodeId, message: Message): void
}

export interface DiscardObserver<Message> {
  /**
   * Called when the RPC layer gives up on a message that `send` had accepted. The message may or may not have reached
   * the peer.
   */
  discarded(to: NodeId, message: Message, reason: DiscardReason): void
}

/**
 * Receives the response or an error, and is never called before `request` returns. The error is TIMEOUT, UNAVAILABLE
 * (the peer is gone, and the request may have been applied), OVERLOADED (it was never sent), CANCELLED, CLOSED, or the
 * handler's own error.
 */
export type ResponseCallback<Response> = (error: BrokerError | null, answer: Response | null) => void

export interface CallOptions {
  /**
   * Time from now until the call fails with TIMEOUT. The handler can see the deadline, and is notified when it passes.
   */
  deadlineMs: number
}

/** The caller's handle on an RPC request in flight. */
export interface PendingCall {
  /** Fails the RPC call with CANCELLED and notifies its remote handler. Does nothing once the call has completed. */
  cancel(): void
}

/** The handler's side of an RPC request, used to respond. Only the first call of `answer` or `fail` has an effect. */
export interface IncomingCall<Response> {
  readonly from: NodeId
  /** The monotonic time in ms at which the caller of this RPC request stops waiting for the response. */
  readonly deadlineMs: number
  /** True once the caller has cancelled the request, the deadline has passed, or the caller's node is gone. */
  readonly cancelled: boolean
  /** A callback that the RPC handler may set, to be notified when the call is cancelled. */
  onCancel: (() => void) | null
  answer(value: Response): void
  /**
   * Fails the RPC call. The caller receives the error's code, message and `hint` (details such as the current leader).
   */
  fail(error: BrokerError): void
}

export type RequestHandler<Request, Response> = (request: Request, call: IncomingCall<Response>) => void

export interface StreamOptions {
  /** The initial flow control credit of an RPC stream, in bytes. At least one chunk can always be sent. */
  creditBytes: number
  /**
   * Idle timeout in ms: the RPC stream fails with TIMEOUT if no chunk arrives for this long while the sender has flow
   * control credit.
   */
  idleMs: number
}

/** The callbacks that receive the chunks and the end of a streamed RPC response. */
export interface StreamReceiver<Chunk> {
  /**
   * Called for each chunk of an RPC stream. After processing it, pass its size `bytes` to {@link StreamCall.grant}, so
   * that the sender may send more.
   */
  chunk(chunk: Chunk, bytes: number): void
  /** Called once, when the RPC stream ends. A null error means that it ended normally and all chunks arrived. */
  ended(error: BrokerError | null): void
}

/** The receiver's handle on an open RPC stream, with which it grants flow control credit or cancels the stream. */
export interface StreamCall {
  grant(bytes: number): void
  cancel(): void
}

/** The server's end of an RPC stream, to which the handler writes chunks. */
export interface StreamSink<Chunk> {
  readonly from: NodeId
  readonly cancelled: boolean
  onCancel: (() => void) | null
  /** Called when the RPC stream can accept chunks again, that is, when {@link ready} changes back to true. */
  onReady: (() => void) | null
  /** True while the RPC stream has flow control credit and buffer space. Write chunks only while it is true. */
  readonly ready: boolean
  write(chunk: Chunk): void
  end(): void
  fail(error: BrokerError): void
}

export type StreamHandler<Request, Chunk> = (request: Request, sink: StreamSink<Chunk>) => void

/** A node and its RPC address. */
export interface PeerAddress {
  node: NodeId
  /** `host:port` of the RPC listener, with an IPv6 address in brackets. */
  address: string
}

export type LinkState =
  /** No message has been sent on this RPC link yet, so it has not connected. */
  | 'idle'
  | 'connecting'
  | 'open'
  /** The RPC link is backing off before its next connection attempt, or its connections carry no data. */
  | 'waiting'
  /**
   * The peer refused the handshake, for example because the secret or the cluster is wrong, or because it knows a newer
   * run (incarnation) of this node. The link keeps retrying.
   */
  | 'refused'

/** @param idleMs the part of the round trip in which this node's event loop had nothing to do */
export type RoundTripListener = (node: NodeId, ms: number, idleMs: number) => void

/** The clock differences between this node and its peers. */
export interface PeerClocks {
  /**
   * Nodes whose links are refused because of clock skew, with how far their clock is ahead in ms (negative if behind).
   */
  readonly apart: ReadonlyMap<NodeId, number>
  /**
   * The connected nodes whose wall clock differs from this node's by more than a minute, each with how far its clock is
   * ahead in ms.
   */
  readonly skewed: ReadonlyMap<NodeId, number>
  /** Returns how far a node's wall clock is ahead of cluster time in ms, or null if it has not reported that lately. */
  wallOffsetOf(node: NodeId): number | null
  /**
   * Sends this node's hybrid logical clock to all connected nodes, so that their future timestamps are greater than any
   * that this node has issued so far. The promise resolves when that is done, which takes one or two round trips and at
   * most 200 ms. Returns null if there is no node to wait for.
   */
  propagate(): Promise<void> | null
  /** Sets the nodes that {@link propagate} does not wait for. */
  skipWhile(isSkipped: (node: NodeId) => boolean): void
  /**
   * Calls `listener` with the round trips of the clock synchronization: one per second and node, and up to five while
   * {@link propagate} is being called. There can be only one listener. Returns a function that removes it.
   */
  watchRoundTrips(listener: RoundTripListener): () => void
  /**
   * Calls `listener` when this node starts or stops refusing a peer's links because of clock skew. Returns a function
   * that unsubscribes.
   */
  watch(listener: () => void): () => void
}

/**
 * The RPC interface for exchanging messages, requests and streams with all other nodes. There is one instance per
 * process.
 */
export interface Peers extends MetricSource {
  /** The id of the local node. */
  readonly node: NodeId
  readonly clocks: PeerClocks
  /** Returns the total time in ms for which this process's event loop has been busy. */
  readonly busyMs?: (() => number) | undefined

  /** Registers a peer or updates its address. Idempotent. A new address applies from the next connection attempt. */
  join(peer: PeerAddress): void
  /** Removes a peer, and discards and reports everything queued for it. It can be registered again with `join`. */
  forget(node: NodeId): void
  /** Like `forget`, but also refuses the peer's own connections, until the next `join` or `forget`. */
  refuse(node: NodeId): void
  /**
   * Tells the RPC layer that a peer has restarted. The messages that are still queued for the peer's old process are
   * dropped.
   * @param lastIncarnation the last incarnation number under which the old process ran
   */
  restarted(node: NodeId, lastIncarnation: number): void
  /**
   * Reports that a peer may be reachable again. Links that are backing off reconnect immediately, and open links send a
   * ping.
   */
  alive(node: NodeId): void

  /** Registers the only handler of an RPC channel. Call it before the first message can arrive. */
  handleMessages<Message>(channel: MessageChannel<Message>, handler: MessageHandler<Message>): void
  handleRequests<Request, Response>(
    channel: RequestChannel<Request, Response>,
    handler: RequestHandler<Request, Response>,
  ): void
  handleStreams<Request, Chunk>(channel: StreamChannel<Request, Chunk>, handler: StreamHandler<Request, Chunk>): void
  /** Registers an observer for accepted messages that are later discarded. Without one, they are only counted. */
  observeDiscards<Message>(channel: MessageChannel<Message>, observer: DiscardObserver<Message>): void

  /**
   * Queues a one-way message in the frame (batch) that is sent to the peer at the end of this event loop turn. Hot
   * path: it allocates nothing else.
   */
  send<Message>(to: NodeId, channel: MessageChannel<Message>, message: Message): SendResult
  /**
   * Calls `callback` once, just before the messages queued in this event loop turn are sent. Use it to flush a batch as
   * one message.
   */
  beforeFrames(callback: () => void): void
  /** Decides when frames are sent. On a busy node, that can be some milliseconds after the end of the turn. */
  readonly pacer: BatchPacer
  request<Request, Response>(
    to: NodeId,
    channel: RequestChannel<Request, Response>,
    request: Request,
    options: CallOptions,
    callback: ResponseCallback<Response>,
  ): PendingCall
  open<Request, Chunk>(
    to: NodeId,
    channel: StreamChannel<Request, Chunk>,
    request: Request,
    options: StreamOptions,
    receiver: StreamReceiver<Chunk>,
  ): StreamCall

  /** Bytes that the peer has not acknowledged. Use it to apply backpressure before `send` returns `buffer-full`. */
  bufferedBytes(to: NodeId, kind: LinkKind): number
  linkState(to: NodeId, kind: LinkKind): LinkState
  /**
   * Tests whether the peer's machine refuses a new TCP connection to the RPC port. A refusal means that the peer's
   * process has ended, unless a firewall or proxy rejected the connection. Resolves with false for a peer that is
   * connected, paused or unreachable.
   */
  refusesConnections(to: NodeId): Promise<boolean>
  /**
   * Resets the connection to a peer if it is stalled. Call this after giving up on a request. Otherwise the request
   * could still be in transit, and the peer would execute it once the network recovers.
   *
   * The reset drops only the requests on channels that set {@link RequestChannel.dropOnDisconnect}. All other messages
   * are resent on the new connection.
   */
  resetIfStalled(to: NodeId, kind: LinkKind): void
  /**
   * Calls `watcher` whenever a link changes state, so that a caller can look for a new leader, for example. Returns a
   * function that removes it.
   */
  watchLinks(watcher: (node: NodeId, kind: LinkKind, state: LinkState) => void): () => void
}
