import { unpooled } from '../../../base/bytes/unpooled.ts'
import { BackgroundTask } from '../../../base/scheduling/background-task.ts'
import { coalesce } from '../../../base/scheduling/coalesce.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { NodeId } from '../../../domain/ids.ts'
import { crossed, thresholds } from '../../../domain/thresholds.ts'
import { within } from '../../../kv/engine/bytes.ts'
import type { RangeDescriptor } from '../../../kv/range/coprocessor.ts'
import type { TenantFences } from '../../../kv/remote/tenant-fence.ts'
import type { Peers, StreamSink } from '../../../rpc/index.ts'
import { tenantOf } from '../../backlog/backlog-index.ts'
import type { Effect } from '../../store/effects.ts'
import { FEED, type FeedRequest, WATCH } from './channels.ts'
import { FeedUpdateWriter, type ForwardedQos0, readWatchRequests, type WatchRequest } from './codec.ts'

export interface FeedWatchServerOptions {
  peers: Peers
  clock: Clock
  fences?: TenantFences | undefined
  /** The ranges that this node's store leads. */
  led: () => readonly RangeDescriptor[]
  /**
   * Called when another node forwards a QoS 0 message for a persistent session whose client it believes to be connected
   * to this node.
   */
  onQos0: (request: ForwardedQos0) => void
}

/**
 * The changes to a stored session queue that are forwarded to another node, when the queue's client is connected there.
 */
export type ForwardedEffect = Extract<
  Effect,
  { type: 'grown' | 'assigned' | 'attached' | 'ended' | 'edited' | 'divided' }
>

/** Another node's request to be notified of changes to one stored message queue. */
interface Watch {
  name: string
  key: Uint8Array
  /**
   * For a shared subscription's queue, the id of the client connection that reads from it. Empty for the queue of a
   * single session.
   */
  connection: string
  upTo: number
  stream: Stream
}

/**
 * Maximum bytes of session queue updates buffered for a node that is not reading them. Above it, the RPC stream to that
 * node is closed.
 */
const HELD_BYTES_MAX = 16 * 1024 * 1024
/**
 * Interval in ms between heartbeats to the nodes that receive their clients' queued messages from this node. At the
 * same interval, this node checks that it is still the Raft leader for those queues.
 */
export const HEARTBEAT_MS = 1_000
/**
 * Maximum number of sessions for which one other node may request notifications of queued messages. Further requests
 * are rejected.
 */
const WATCHES_MAX = 1_000_000

/**
 * Streams the changes of a session's message queue from the Raft leader that stores it to the node where the client is
 * connected.
 *
 * To miss no change, that node subscribes, waits for the confirmation `watching`, and only then reads the queue. If
 * backpressure makes this server skip changes, it sends `watching` again, so that the queue is read again.
 *
 * Hot path: a queue entry is encoded once, into a buffer that is sent at the end of the event loop turn.
 */
export class FeedWatchServer {
  /**
   * `pushed` counts the queue entries sent to other nodes. `malformed` counts the requests from other nodes that could
   * not be decoded.
   */
  pushed = 0
  malformed = 0
  readonly #options: FeedWatchServerOptions
  readonly #streams = new Map<NodeId, Stream>()
  readonly #watches = new Map<string, Watch[]>()
  /** Ids of the ranges that store a session queue that another node watches. */
  readonly #ranges = new Set<string>()
  #count = 0
  readonly #heartbeats: BackgroundTask

  constructor(options: FeedWatchServerOptions) {
    this.#options = options
    const { peers, clock } = options
    this.#heartbeats = new BackgroundTask(clock, () => this.#heartbeat())
    peers.handleStreams(FEED, (request, sink) => this.#opened(request, sink))
    peers.handleMessages(WATCH, { received: (from, bytes) => this.#received(from, bytes) })
  }

  /** Number of subscriptions that other nodes have to this node's queue updates. */
  get watched(): number {
    return this.#count
  }

  /** Forwards an applied change of a session's queue to the nodes that watch that queue. */
  forward(effect: ForwardedEffect): void {
    const watches = this.#watches.get(effect.name)
    if (watches === undefined) return
    for (const watch of watches) {
      const isForMember =
        effect.type === 'assigned' || effect.type === 'divided' || (effect.type === 'edited' && watch.connection !== '')
      if (isForMember ? effect.connection !== watch.connection : watch.connection !== '') continue
      if (watch.stream.writeEffect(watch, effect)) this.pushed++
    }
  }

  /**
   * Called when this node stops leading a range. Other nodes' subscriptions to updates of that range's session queues
   * are cancelled.
   */
  follows(range: RangeDescriptor): void {
    if (this.#ranges.delete(range.id)) this.#lose((key) => within(key, range))
  }

  split(parent: RangeDescriptor, child: RangeDescriptor): void {
    if (this.#ranges.has(parent.id)) this.#ranges.add(child.id)
  }

  merged(left: RangeDescriptor, right: RangeDescriptor): void {
    if (this.#ranges.delete(right.id)) this.#ranges.add(left.id)
  }

  stop(): void {
    this.#heartbeats.stop()
    for (const stream of [...this.#streams.values()]) this.#end(stream)
  }

  #opened(request: FeedRequest, sink: StreamSink<Uint8Array>): void {
    const before = this.#streams.get(sink.from)
    if (before !== undefined) this.#end(before)
    const stream = new Stream(request, sink, this.#options.peers)
    this.#streams.set(sink.from, stream)
    sink.onCancel = () => this.#end(stream)
    sink.onReady = () => stream.ready()
    this.#heartbeats.wake(HEARTBEAT_MS)
  }

  #received(from: NodeId, bytes: Uint8Array): void {
    let read: { stream: number; requests: WatchRequest[] }
    try {
      read = readWatchRequests(bytes)
    } catch {
      this.malformed++
      return
    }
    const stream = this.#streams.get(from)
    const current = stream?.number === read.stream ? stream : null
    let led: readonly RangeDescriptor[] | null = null
    for (const request of read.requests) {
      if (request.type === 'pass') this.#pass(from, request)
      else if (current === null) continue
      else if (request.type === 'watch') this.#watch(current, request, (led ??= this.#options.led()))
      else if (request.type === 'unwatch') this.#unwatch(current, request)
      else this.#limit(current, request)
    }
  }

  #pass(from: NodeId, request: ForwardedQos0): void {
    if (this.#options.fences?.has(from, tenantOf(request.name))) return
    try {
      this.#options.onQos0(request)
    } catch {
      this.malformed++
    }
  }

  #watch(
    stream: Stream,
    { name, connection }: WatchRequest & { type: 'watch' },
    led: readonly RangeDescriptor[],
  ): void {
    const key = unpooled(Buffer.from(name, 'latin1'))
    const range = led.find((each) => within(key, each))
    if (range === undefined || stream.watches.size >= WATCHES_MAX) return stream.writeControl('lost', name, connection)
    this.#unwatch(stream, { name, connection })
    const watch: Watch = { name, key, connection, upTo: 0, stream }
    const known = this.#watches.get(name)
    if (known === undefined) this.#watches.set(name, [watch])
    else known.push(watch)
    stream.watches.add(watch)
    this.#ranges.add(range.id)
    this.#count++
    stream.writeControl('watching', name, connection)
  }

  #unwatch(stream: Stream, { name, connection }: { name: string; connection: string }): void {
    const watch = this.#find(stream, name, connection)
    if (watch !== undefined) this.#remove(watch)
  }

  #limit(stream: Stream, { name, upTo }: WatchRequest & { type: 'limit' }): void {
    const watch = this.#find(stream, name, '')
    if (watch !== undefined) watch.upTo = upTo
  }

  #find(stream: Stream, name: string, connection: string): Watch | undefined {
    return this.#watches.get(name)?.find((each) => each.stream === stream && each.connection === connection)
  }

  #remove(watch: Watch): void {
    const { name, stream } = watch
    const rest = this.#watches.get(name)!.filter((each) => each !== watch)
    if (rest.length === 0) this.#watches.delete(name)
    else this.#watches.set(name, rest)
    stream.forget(watch)
    this.#count--
  }

  #lose(matches: (key: Uint8Array) => boolean): void {
    for (const { watches } of this.#streams.values()) {
      for (const watch of [...watches]) {
        if (!matches(watch.key)) continue
        this.#remove(watch)
        watch.stream.writeControl('lost', watch.name, watch.connection)
      }
    }
  }

  #end(stream: Stream): void {
    for (const watch of [...stream.watches]) this.#remove(watch)
    if (this.#streams.get(stream.sink.from) === stream) this.#streams.delete(stream.sink.from)
    stream.end()
  }

  #heartbeat(): number | null {
    if (this.#count > 0) {
      const led = this.#options.led()
      const ids = new Set(led.map(({ id }) => id))
      if ([...this.#ranges].some((id) => !ids.has(id))) {
        this.#lose((key) => !led.some((range) => within(key, range)))
        for (const id of [...this.#ranges]) if (!ids.has(id)) this.#ranges.delete(id)
      }
    }
    for (const stream of this.#streams.values()) stream.heartbeat()
    return this.#streams.size > 0 ? HEARTBEAT_MS : null
  }
}

/**
 * The RPC stream that notifies one other node of changes to its clients' message queues. Under backpressure,
 * notifications are dropped instead of buffered. The node later learns which queues have changed.
 */
class Stream {
  readonly number: number
  readonly sink: StreamSink<Uint8Array>
  readonly watches = new Set<Watch>()
  readonly #writer: FeedUpdateWriter
  /**
   * For each session whose new messages could not be sent to the client's node because of backpressure, the sequence
   * number of the newest one.
   */
  readonly #tails = new Map<string, { sequence: number; incarnation: number }>()
  readonly #missed = new Set<Watch>()
  #stalled = false
  readonly #flushSoon: () => void
  #ended = false
  #hasSent = false

  constructor({ number, format }: FeedRequest, sink: StreamSink<Uint8Array>, peers: Peers) {
    this.number = number
    this.sink = sink
    this.#writer = new FeedUpdateWriter(format)
    this.#flushSoon = coalesce(
      (callback) => peers.beforeFrames(callback),
      () => this.#flush(),
    )
  }

  writeControl(type: 'watching' | 'lost', name: string, connection: string): void {
    this.#writer.watch(type, name, connection)
    this.#wrote()
  }

  /**
   * Sends one change of a session's message queue to the node where the client is connected. Returns true if a queued
   * message itself was sent, rather than only a notification.
   */
  writeEffect(watch: Watch, effect: ForwardedEffect): boolean {
    if (this.#stalled) {
      this.#missed.add(watch)
      return false
    }
    const pushed = this.#write(watch, effect)
    this.#wrote()
    return pushed
  }

  forget(watch: Watch): void {
    this.watches.delete(watch)
    this.#missed.delete(watch)
  }

  /**
   * Called when flow control unblocks the stream. Resumes sending updates of session queues, and tells the receiving
   * node which queues had updates dropped meanwhile.
   */
  ready(): void {
    if (!this.#stalled) return
    this.#stalled = false
    const missed = [...this.#missed]
    this.#missed.clear()
    for (const { name, connection } of missed) this.writeControl('watching', name, connection)
    this.#flush()
  }

  heartbeat(): void {
    if (!this.#hasSent && !this.#stalled) this.#send()
    this.#hasSent = false
  }

  end(): void {
    this.#ended = true
    this.sink.end()
  }

  #write({ upTo }: Watch, effect: ForwardedEffect): boolean {
    const writer = this.#writer
    const { name } = effect
    switch (effect.type) {
      case 'grown': {
        const { sequence } = effect.entry
        if (sequence > upTo) {
          this.#tails.set(name, { sequence, incarnation: effect.incarnation })
          return false
        }
        writer.grown(name, effect.entry, effect.incarnation)
        return true
      }
      case 'assigned':
        writer.assigned(name, effect.member, effect.connection, effect.entry)
        return true
      case 'divided':
        writer.watch('divided', name, effect.connection)
        return false
      case 'edited':
        writer.edited(name, effect.connection)
        return false
      case 'attached':
        writer.attached(name, effect.incarnation, effect.connection, effect.attachment)
        return false
      default:
        writer.ended(name, effect.incarnation, effect.reason)
        return false
    }
  }

  #wrote(): void {
    if (this.#writer.length > HELD_BYTES_MAX) this.end()
    if (this.#writer.length >= thresholds.feedChunkBytes) {
      crossed('feedChunkBytes')
      this.#flush()
    }
    if (!this.#stalled) this.#flushSoon()
  }

  #flush(): void {
    if (this.#ended || this.#stalled) return
    for (const [name, { sequence, incarnation }] of this.#tails) this.#writer.tail(name, sequence, incarnation)
    this.#tails.clear()
    if (this.#writer.length > 0) this.#send()
  }

  /**
   * Sends the buffered changes of sessions' message queues to the node where their clients are connected. Under
   * backpressure the buffer is kept, and further changes are dropped until the stream resumes. Only notices that a
   * queue's updates start or end are still buffered.
   */
  #send(): void {
    if (this.#ended) return
    if (!this.sink.ready) {
      this.#stalled = true
      return
    }
    this.#hasSent = true
    this.sink.write(this.#writer.finish())
  }
}
