import { coalesce } from '../../../base/scheduling/coalesce.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { NodeId } from '../../../domain/ids.ts'
import type { Peers, StreamCall } from '../../../rpc/index.ts'
import type { InboxRanges } from '../../ranges.ts'
import type { RunningFeed } from '../types.ts'
import { FEED, WATCH } from './channels.ts'
import { FEED_UPDATE_FORMAT, type FeedUpdate, readFeedUpdates, type WatchRequest, WatchRequestWriter } from './codec.ts'
import { HEARTBEAT_MS } from './watch-server.ts'

/** A reader that delivers a stored session queue to a client and can get the queue's updates from another node. */
export interface WatchingFeed extends RunningFeed {
  readonly key: Uint8Array
  /**
   * Identifies this reader to the range leader: the connection id if it reads a shared subscription's queue, or '' if
   * it reads the session's own queue.
   */
  readonly watchedAs: string
  /**
   * True if this reader of a session's queue gets its updates from a range leader on another node, instead of from a
   * local replica.
   */
  remote: boolean
  /**
   * Called once the range leader has started sending updates about the queue. The queue's reader must then query the
   * queue state, to catch up on the updates that it missed.
   */
  resync(): void
}

export interface FeedWatchClientOptions {
  peers: Peers
  ranges: InboxRanges
  clock: Clock
  /** Called for each queue update that a range leader sends for a queue that this node reads. */
  onUpdate: (update: FeedUpdate) => void
  /** Called after all queue updates in one chunk of the RPC stream have been passed to `onUpdate`. */
  done: () => void
}

/**
 * A subscription to the updates of one session's queue. The queue is read on this node, but its range leader is on
 * another node.
 */
interface Watch {
  feed: WatchingFeed
  /**
   * The node that leads the Raft group storing this message queue, and therefore sends the queue's updates. Null while
   * that leader is being looked up.
   */
  source: Source | null
  finding: boolean
}

interface Source {
  node: NodeId
  number: number
  call: StreamCall | null
  watches: Set<Watch>
  requests: WatchRequestWriter
}

/** Flow control window, in bytes, of the stream of session queue updates from one node. */
const CREDIT_BYTES = 4 * 1024 * 1024
/** A stream of queue updates from a range leader is closed after this many ms without data. */
const IDLE_MS = 4 * HEARTBEAT_MS
/**
 * Delays in ms before the range leader is looked up after a stream of queue updates was lost: FIND_MS for the first
 * attempt, and FIND_RETRY_MS for later ones.
 */
const FIND_MS = 50
const FIND_RETRY_MS = 500
/**
 * Requests for queued messages are batched per destination node. A batch is sent at the end of the event loop turn, or
 * once it reaches this many bytes.
 */
const BATCH_BYTES = 256 * 1024

/**
 * Streams queued messages to this node for sessions whose queue has no replica here. The messages come from the Raft
 * leader of each queue. If that stream breaks or the leader changes, the new leader is looked up.
 */
export class FeedWatchClient {
  readonly #options: FeedWatchClientOptions
  readonly #sources = new Map<NodeId, Source>()
  readonly #watches = new Map<WatchingFeed, Watch>()
  /**
   * This node's subscriptions to updates of session queues on other nodes, by queue name and connection id. Used to
   * find the recipient of an incoming update.
   */
  readonly #named = new Map<string, Watch>()
  /** The leader lookups in flight, by range id. */
  readonly #lookups = new Map<string, Promise<unknown>>()
  readonly #unwatch: () => void
  #number = 0
  readonly #sendSoon = coalesce(
    (callback) => this.#options.peers.beforeFrames(callback),
    () => {
      for (const each of this.#sources.values()) if (each.requests.length > 0) this.#send(each)
    },
  )
  #stopped = false

  constructor(options: FeedWatchClientOptions) {
    this.#options = options
    this.#unwatch = options.peers.watchLinks((node, kind, state) => {
      if (kind === FEED.kind && state === 'waiting') this.#sources.get(node)?.call?.cancel()
    })
  }

  /** The number of readers on this node whose session queue is on another node, from which they receive its updates. */
  get count(): number {
    return this.#watches.size
  }

  add(feed: WatchingFeed): void {
    if (this.#stopped || this.#watches.has(feed)) return
    const watch: Watch = { feed, source: null, finding: false }
    this.#watches.set(feed, watch)
    this.#named.set(idOf(feed), watch)
    this.#place(watch)
  }

  remove(feed: WatchingFeed): void {
    const watch = this.#watches.get(feed)
    if (watch === undefined) return
    feed.remote = false
    this.#watches.delete(feed)
    if (this.#named.get(idOf(feed)) !== watch) return
    this.#named.delete(idOf(feed))
    const { source } = watch
    if (source === null) return
    source.watches.delete(watch)
    this.#write(source, { type: 'unwatch', name: feed.name, connection: feed.watchedAs })
  }

  /**
   * Flow control: allows the leader that stores a message queue to send this node the queue's messages up to the
   * sequence number `upTo`.
   */
  limit({ feed, upTo }: { feed: WatchingFeed; upTo: number }): void {
    const source = this.#watches.get(feed)?.source ?? null
    if (source !== null) this.#write(source, { type: 'limit', name: feed.name, upTo })
  }

  stop(): void {
    this.#stopped = true
    this.#unwatch()
    for (const { call } of [...this.#sources.values()]) call?.cancel()
  }

  #place(watch: Watch): void {
    const { ranges, peers } = this.#options
    const { key, name, watchedAs } = watch.feed
    const node = ranges.leader(key) as NodeId
    if (node === '' || node === peers.node) return this.#findLater(watch, FIND_RETRY_MS)
    const source = this.#sources.get(node) ?? this.#open(node)
    watch.source = source
    source.watches.add(watch)
    this.#write(source, { type: 'watch', name, connection: watchedAs })
  }

  #open(node: NodeId): Source {
    const requests = new WatchRequestWriter()
    const source: Source = { node, number: ++this.#number, call: null, watches: new Set(), requests }
    this.#sources.set(node, source)
    const options = { creditBytes: CREDIT_BYTES, idleMs: IDLE_MS }
    source.call = this.#options.peers.open(node, FEED, { number: source.number, format: FEED_UPDATE_FORMAT }, options, {
      chunk: (chunk, bytes) => this.#chunk(source, chunk, bytes),
      ended: () => this.#ended(source),
    })
    return source
  }

  #chunk(source: Source, chunk: Uint8Array, bytes: number): void {
    let all: FeedUpdate[]
    try {
      all = readFeedUpdates(chunk)
    } catch {
      source.call?.cancel()
      return
    }
    source.call?.grant(bytes)
    for (const update of all) {
      if (update.type === 'watching') this.#watching(source, update)
      else if (update.type === 'lost') this.#lost(source, update)
      else this.#options.onUpdate(update)
    }
    this.#options.done()
  }

  #watching(source: Source, { name, connection }: FeedUpdate & { type: 'watching' }): void {
    const watch = this.#named.get(name + connection)
    if (watch === undefined || watch.source !== source) return
    watch.feed.remote = true
    watch.feed.resync()
  }

  #lost(source: Source, { name, connection }: FeedUpdate & { type: 'lost' }): void {
    const watch = this.#named.get(name + connection)
    if (watch === undefined || watch.source !== source) return
    source.watches.delete(watch)
    this.#findLater(watch, FIND_MS)
  }

  #ended(source: Source): void {
    if (this.#sources.get(source.node) === source) this.#sources.delete(source.node)
    for (const watch of source.watches) this.#findLater(watch, FIND_MS)
    source.watches.clear()
  }

  #findLater(watch: Watch, ms: number): void {
    watch.source = null
    watch.feed.remote = false
    if (watch.finding || this.#stopped) return
    watch.finding = true
    this.#options.clock.after(ms, () => this.#find(watch))
  }

  /** Watches the queue again, once the leader of its range is known. */
  #find(watch: Watch): void {
    const { key } = watch.feed
    if (this.#gone(watch)) return
    this.#lookUpLeader(key).then(
      () => {
        watch.finding = false
        if (!this.#gone(watch)) this.#place(watch)
      },
      () => {
        watch.finding = false
        if (!this.#gone(watch)) this.#findLater(watch, FIND_RETRY_MS)
      },
    )
  }

  /**
   * Sends a query and ignores the response, because any query caches the leader as a side effect. All watches of a range
   * lose their leader together, so they share one query.
   */
  #lookUpLeader(key: Uint8Array): Promise<unknown> {
    const { ranges } = this.#options
    const range = ranges.leader(key) === '' ? '' : ranges.locate(key).id
    let lookup = this.#lookups.get(range)
    if (lookup === undefined) {
      lookup = ranges.query(key, { type: 'head', key }).finally(() => this.#lookups.delete(range))
      this.#lookups.set(range, lookup)
    }
    return lookup
  }

  #gone(watch: Watch): boolean {
    return this.#stopped || this.#watches.get(watch.feed) !== watch
  }

  #write(source: Source, request: WatchRequest): void {
    source.requests.write(source.number, request)
    if (source.requests.length >= BATCH_BYTES) this.#send(source)
    this.#sendSoon()
  }

  #send(source: Source): void {
    const result = this.#options.peers.send(source.node, WATCH, source.requests.finish())
    if (result !== 'accepted') source.call?.cancel()
  }
}

function idOf({ name, watchedAs }: WatchingFeed): string {
  return name + watchedAs
}
