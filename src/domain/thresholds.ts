/**
 * The internal sizes and times at which delivery takes another path although nothing has failed, like FoundationDB's
 * knobs. The product always runs with the defaults. Tests lower the values, so that a few clients take every path, and
 * read the counters to check that they did.
 *
 * Hot path: {@link crossed}, {@link exceeds} and {@link reaches} look the name up. Code that runs for every message
 * therefore reads `thresholds.name`, and calls them only beyond it (bench/main.ts).
 */

const DEFAULTS = {
  // Reading from a client

  /** Number of packets parsed between two checks of the parsing time that is left in the current event loop turn. */
  packetsPerCheck: 64,
  /**
   * Maximum storage requests that one client may have pending, such as subscription changes, PUBRELs and writes that
   * need no acknowledgement. Above it, reading from the client pauses, so that it cannot fill the Raft proposal queue
   * that all clients share.
   */
  clientRequestsMax: 1_000,
  /**
   * When reads have been paused for this many periodic checks (1 s), the connection reads ahead to answer pings. During
   * a shorter pause, a PINGRESP keeps its place behind the responses to earlier packets.
   */
  readAheadAfterChecks: 4,
  /**
   * Maximum packets in a client's queue, and their bytes. Beyond them, its reads pause. Publishes at QoS 1 and 2 count
   * against its in-flight limits instead.
   */
  heldPacketsMax: 1_000,
  heldBytesMax: 256 * 1024,
  /** A packet of which more than this has arrived is charged in full, and waits for its turn while memory is short. */
  largePacketBytes: 16 * 1024,
  /** Caps the bytes above which the clients' memory is short, and their shares. By default, only the budget decides. */
  memoryShortBytes: Number.MAX_SAFE_INTEGER,
  /**
   * A SUBSCRIBE or UNSUBSCRIBE with more wildcard filters passes no publish, because each is compared with every held
   * topic. Likewise, a publish is compared with at most this many wildcard filters of unfinished UNSUBSCRIBEs.
   */
  passingWildcardsMax: 32,
  /** A SUBSCRIBE or UNSUBSCRIBE with more filters is applied in slices of this size, which take turns with other work. */
  filtersPerTurn: 500,
  /**
   * A burst pauses after this many publishes until the first has its outcome. That outcome shows whether their queue
   * has space for the rest.
   */
  burstPublishes: 32,
  /**
   * Maximum size of a run of QoS 0 packets that is forwarded to another node, so that it fits in an RPC frame with
   * other messages.
   */
  remoteRunBytesMax: 16 * 1024,

  // Matching

  /** Maximum length in bytes of a topic in `TopicCache`. Longer topics are not cached. */
  cachedTopicBytesMax: 256,
  /** Caps the size of the cache of each topic's subscribers. By default, only the node's memory plan limits it. */
  matchCacheBytesMax: Number.MAX_SAFE_INTEGER,
  /**
   * A search for the cached topics that match a changed filter may visit this many trie nodes (about 0.2 ms), and some
   * more for each topic that it finds. Beyond that, all of the tenant's topics are invalidated.
   */
  invalidationVisitsMax: 4_096,
  /**
   * Maximum concurrent route removals. Thousands of clients may disconnect together, and new subscriptions must not
   * wait behind them.
   */
  routeRemovalsMax: 500,
  /** A route is kept for one to two times this many ms after its last clean subscriber has left. */
  keptRouteMs: 2_000,
  /** Maximum memory of the kept routes of one process: about 10,000 with short filters. Others are removed immediately. */
  keptRouteBytesMax: 2_400_000,

  // Routing

  /**
   * A topic with at least this many subscribers and other receivers counts as expensive to deliver to (`Fanout.wide`).
   */
  wideFanout: 1_000,
  /** A publish is heavy if it meets a rule or causes more writes than this. Its further writes count as its surplus. */
  lightWritesMax: 8,
  /**
   * A tenant's heavy publishes wait before they are routed while it has this many surplus writes, which would fill one
   * log entry.
   */
  surplusWritesMax: 4_096,
  /**
   * A process may have this part of a tenant's quota for retained messages in flight without reading the store.
   */
  uncheckedQuotaPart: 0.01,

  // Broadcasts

  /** A message is a broadcast if one of its filters has more persistent sessions than this. */
  broadcastSessionsMax: 5_000,
  /**
   * A message is a broadcast if one of its filters has more clean sessions in one process than this. They cost less
   * than persistent ones, because nothing is stored for them.
   */
  broadcastCleanSessionsMax: 10_000,
  /** A message is a broadcast too if its copies for persistent sessions take more than this. */
  broadcastBytesMax: 16 * 1024 * 1024,
  /** Maximum receivers in one slice of a broadcast. */
  broadcastSlice: 128,
  /** The slices in flight of one broadcast. A second one is replicated while the first is applied. */
  ownSlicesMax: 3,
  /**
   * The slices in flight of all broadcasts. Their writes stay below `surplusWritesMax`, which holds back heavy
   * publishes.
   */
  allSlicesMax: 6,
  /** Maximum messages that share one walk of the sessions. Each slice delivers them all in one step. */
  walkMessagesMax: 32,
  /** Maximum stored copies of the messages that share a walk, because the first is acknowledged only with the last. */
  walkCopiesMax: 200_000,
  /** Maximum subscriptions of a walk that is kept for the next broadcast. Their sessions take about 5 MB. */
  keptWalkSubscriptionsMax: 25_000,

  // Forwarding between nodes

  /** A node that takes longer than this to confirm receipt of a batch of forwarded messages counts as lagging. */
  receiptMsMax: 500,
  /**
   * Maximum memory in bytes of the forwarded topics that are cached with their subscribers, on a large host. Above it,
   * the cache is cleared.
   */
  forwardCacheBytesMax: 64 * 1024 * 1024,
  /** Maximum number of sessions whose location is looked up in one query: about 2 ms of reads on the range leader. */
  locateBatchMax: 256,
  /**
   * QoS 0 messages for sessions on another node are sent in batches. A batch that reaches this many bytes is sent
   * immediately, without waiting for the next flush.
   */
  qos0BatchBytes: 256 * 1024,
  /**
   * Session queue updates for another node are buffered and sent at the end of the event loop turn, or as soon as the
   * buffer holds this many bytes.
   */
  feedChunkBytes: 256 * 1024,

  // Retained messages

  /**
   * Maximum time that a live message waits behind the SUBACK and the retained messages of its own subscription. Each of
   * those that is sent adds 1 ms, up to 5 s in total. The wait also ends at a limit in bytes, and after 250 ms if it holds
   * back another subscription. Both count as crossing this threshold.
   */
  retainedHoldMsMax: 750,
  /**
   * Maximum topics of live messages that are tracked for a subscriber that receives retained ones, besides the topics
   * of the pages that have been read.
   */
  liveTopicsMax: 10_000,
  /** Maximum waiting filters whose first page of retained messages is read ahead. */
  filtersAheadMax: 32,
  /** Maximum messages in the first page of a filter's retained messages. A page that is read ahead is larger. */
  retainedPageMessages: 256,
  /** Maximum bytes in the first page of a filter's retained messages. A page has at least one message. */
  retainedPageBytes: 128 * 1024,
  /** The size of a first page of retained messages that is read while an earlier filter is still being served. */
  retainedPreviewBytes: 16 * 1024,
  /** Maximum messages that one query of the retained store returns, however many were requested. */
  retainQueryMessagesMax: 500,
  /**
   * Limits the work of one query for retained messages, so that it takes about 3 ms on RocksDB for any filter, or 1 ms
   * in memory (bench/micro/retain.ts). `retain/store/costed-cursor.ts` defines the units.
   */
  retainQueryCostMax: 1_000,
  /** Maximum retained messages that wait in a persistent session's queue, however fast its client is. */
  queuedRetainedMessagesMax: 4_096,
  /** Maximum bytes of the retained messages that wait in a persistent session's queue. One may always wait. */
  queuedRetainedBytesMax: 8 * 1024 * 1024,

  // Storing a queue

  /**
   * This many consecutive entries that one batch appends to a queue are stored as one row. It is part of the stored
   * format, so the default never changes, and a test keeps one value for all nodes and the whole life of their data.
   */
  spanEntries: 16,

  // Reading a queue

  /** Maximum entries in one read from a session's stored queue. */
  feedPageEntries: 1_024,
  /** Maximum bytes in one read from a session's stored queue. It returns at least one entry. */
  feedPageBytes: 1024 * 1024,
  /** Another node may always push this many entries of a session ahead of their delivery to the client. */
  feedPushedEntries: 512,
  /** A feed may always keep this many newly appended entries, if the budget allows. That saves reading a burst back. */
  feedAppendedMin: 1_024,
  /**
   * Maximum memory of the entries that one feed holds ahead of its consumer. It is at most a quarter of the read
   * budget.
   */
  feedBytesMax: 8 * 1024 * 1024,
  /** Maximum entries that a feed takes from its range ahead of the consumer. */
  storageWindowMax: 8_192,
  /** After a client has been silent for this many ms, the feed frees the memory of its read-ahead. */
  feedPausedMs: 2_000,
  /** The estimated window of a new connection: the number of queued messages that it may have in flight. */
  firstWindowLimit: 32,
  /** The estimated window of a new client that is silent soon grows to this size, which fits a batch of a thousand. */
  batchWindowLimit: 1_024,
  /**
   * Maximum time in ms that a QoS 0 message waits for an earlier queued message to be delivered. The wait is bounded
   * because that message may have been reassigned to another group member.
   */
  groupQos0HoldMsMax: 2_000,
  /**
   * This many acknowledged messages are deleted without waiting for the timer. The sooner a message is deleted, the
   * less likely it is to be written to the queue on disk.
   */
  trimEntries: 64,
  /**
   * The number of a group member's acknowledged messages at which they are deleted from the queue without waiting for
   * the timer, unless more are still unacknowledged. They are also deleted early once they reach a quarter of the
   * member's credit.
   */
  memberTrimMin: 64,
  /**
   * The longest time in ms for which a client's acknowledgements are collected before one command deletes their queue
   * entries. The timer is aligned with Raft's tick, so that it needs no wake-up of its own.
   */
  trimMs: 100,

  // Writing to a client

  /**
   * Maximum bytes in the write buffers of all connections together. Above it, they are flushed without waiting for the
   * end of the event loop turn.
   */
  bufferedBytesMax: 32 * 1024 * 1024,
  /**
   * The load counts as low if an event loop turn has at most this many socket reads. Output is then written after each
   * read, for low latency, instead of once per turn.
   */
  quietReadsMax: 3,
  /** A payload of at least this size is not copied into each subscriber's output. It takes a write of its own instead. */
  sharedPayloadBytes: 32 * 1024,

  // Sessions, wills and delayed messages

  /** Maximum sessions in one query that checks whether connecting clients have a stored session. */
  sessionLookupsMax: 256,
  /**
   * Maximum detaches that one process has in flight. A leader applies this many in about 20 ms. A fleet that
   * disconnects together would otherwise queue tens of thousands there, ahead of publishes and lease renewals.
   */
  detachesInFlightMax: 512,
  /** No timed commands are proposed while this node is publishing this many wills. */
  willsInFlightMax: 64,
  /** The size of the first batch of due delayed messages. Later batches double while they delay no other work. */
  delayedBatchMin: 8,
  /**
   * Maximum delayed messages in one batch. It also bounds the duplicates that a clean session gets when a leader fails.
   */
  delayedBatchMax: 256,
  /** Maximum bytes in one batch of delayed messages. A batch has at least one message. */
  delayedBatchBytesMax: 256 * 1024,
}

export type ThresholdName = keyof typeof DEFAULTS
export type Thresholds = Record<ThresholdName, number>

/** Some modules also export one of these as a constant. The broker itself reads {@link thresholds}. */
export const THRESHOLD_DEFAULTS: Readonly<Thresholds> = DEFAULTS

/** The values and counters of this process. Only tests write to the values, and they do so before a node starts. */
export const THRESHOLD_TABLE: { readonly values: Thresholds; readonly crossings: Thresholds } = {
  values: { ...DEFAULTS },
  crossings: Object.fromEntries(Object.keys(DEFAULTS).map((name) => [name, 0])) as Thresholds,
}

export const thresholds: Readonly<Thresholds> = THRESHOLD_TABLE.values

/** Counts that the code has taken the path beyond a threshold. */
export function crossed(name: ThresholdName): void {
  THRESHOLD_TABLE.crossings[name]++
}

/** Returns whether `value` is above the threshold, and counts a crossing if it is. */
export function exceeds(name: ThresholdName, value: number): boolean {
  const isBeyond = value > thresholds[name]
  if (isBeyond) crossed(name)
  return isBeyond
}

/** Returns whether `value` is at or above the threshold, and counts a crossing if it is. */
export function reaches(name: ThresholdName, value: number): boolean {
  const isBeyond = value >= thresholds[name]
  if (isBeyond) crossed(name)
  return isBeyond
}

// A test reaches the table of another process with a script that it preloads with `--import`, and that defines this hook.
const hook: unknown = Reflect.get(globalThis, Symbol.for('flockmq.thresholds'))
if (typeof hook === 'function') hook(THRESHOLD_TABLE)
