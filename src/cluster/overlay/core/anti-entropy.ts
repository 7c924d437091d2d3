import type { NodeId } from '../../../domain/ids.ts'
import type { Context, Reply } from './context.ts'
import type { EntryEvent } from './effects.ts'
import { LocalState } from './local-state.ts'
import type { Delta, Digest, Position } from './message.ts'
import { gossipRounds, NODES_MAX } from './options.ts'
import { type Change, makeDelta, PeerState, type Source } from './peer-state.ts'
import { entryBytes, parseKey } from './versioned-map.ts'
import { positionBytes } from './wire.ts'

/**
 * How many times this node requests missing gossip entries from a peer. If all attempts fail, periodic anti-entropy
 * repairs the gap.
 */
const REQUEST_ATTEMPTS = 5
/** Upper bound on the header size of a delta, the anti-entropy message that carries the entries that a peer lacks. */
const DELTA_HEAD_BYTES = 128
/** Upper bound on the size of an anti-entropy digest, excluding its per-node version records. */
const DIGEST_HEAD_BYTES = 16

/**
 * Replicates every node's gossiped key-value entries by Scuttlebutt anti-entropy. A node that receives a digest (a list
 * of versions) sends the entries that the sender lacks, and requests those that it lacks itself.
 *
 * Only digests are sent unsolicited: a full one to one random node periodically, and one of recent changes to several
 * nodes for a few rounds. State is kept only for the processes that SWIM reports as members.
 */
export class AntiEntropy {
  readonly own: LocalState
  readonly #context: Context
  readonly #replicas = new Map<NodeId, PeerState>()
  readonly #bySourceId = new Map<number, Source>()
  /** The nodes' key-value states whose recent changes are still being gossiped. */
  readonly #recentlyChanged = new Set<Source>()
  /**
   * Pending anti-entropy requests for gossip entries that this node lacks, each with the peer to ask and the attempts
   * left.
   */
  readonly #requests = new Map<PeerState, { peerId: NodeId; attemptsLeft: number }>()

  constructor(host: NodeId, generation: number, context: Context) {
    this.#context = context
    this.own = new LocalState(host, generation, context.options.tombstoneKeepMs)
    this.#bySourceId.set(this.own.sourceId, this.own)
  }

  get hosts(): IterableIterator<NodeId> {
    return this.#replicas.keys()
  }

  get hostsCount(): number {
    return this.#replicas.size
  }

  /** Iterates over the gossiped key-value state of each node, starting with this node's own. */
  *sources(): Generator<Source> {
    yield this.own
    yield* this.#replicas.values()
  }

  has(host: NodeId): boolean {
    return this.#replicas.has(host)
  }

  get hasPendingGossip(): boolean {
    return this.#recentlyChanged.size > 0 || this.#requests.size > 0
  }

  up(host: NodeId, generation: number): void {
    if (host === this.own.host) return
    const known = this.#replicas.get(host)
    if (known?.generation === generation) return
    if (known !== undefined) this.down(host)
    if (this.#replicas.size >= NODES_MAX) {
      this.#context.counters.membersRefused++
      return
    }
    const replica = new PeerState(host, generation)
    this.#replicas.set(host, replica)
    this.#bySourceId.set(replica.sourceId, replica)
    // When a node joins, request its gossiped entries from that node only. Asking several peers would fetch the same
    // entries several times.
    this.#requests.set(replica, { peerId: host, attemptsLeft: REQUEST_ATTEMPTS })
  }

  down(host: NodeId): void {
    const replica = this.#replicas.get(host)
    if (replica === undefined) return
    this.#replicas.delete(host)
    this.#bySourceId.delete(replica.sourceId)
    this.#recentlyChanged.delete(replica)
    this.#requests.delete(replica)
    for (const entry of replica.entries.values())
      this.#changed(host, { key: entry.key, previous: entry, entry: undefined })
  }

  /** Writes one of this node's own gossiped key-value entries. A null value deletes it. */
  write(key: string, value: Uint8Array | null, nowMs: number): void {
    const written = this.own.write(key, value, nowMs)
    if (written === null) return
    this.#changed(this.own.host, { key, previous: written.previous, entry: this.own.entries.get(key) })
    this.#startGossip(this.own)
  }

  /**
   * Builds the content of a full anti-entropy digest: for each node, the version up to which this node has that node's
   * gossiped entries. If not all nodes fit into a packet, returns as many as do.
   */
  positions(nowMs: number): Position[] {
    const { options, random } = this.#context
    const all = [...this.sources()]
      .filter((source) => !hasPendingRequest(source, nowMs))
      .map((source) => source.position)
    const start = random.below(all.length)
    const chosen: Position[] = []
    let freeBytes = options.packetBytesMax - DIGEST_HEAD_BYTES
    for (let at = 0; at < all.length; at++) {
      const position = all[(start + at) % all.length]!
      freeBytes -= positionBytes(position)
      if (freeBytes < 0) break
      chosen.push(position)
    }
    return chosen
  }

  /**
   * Returns the state versions to gossip in this round, for the nodes whose state changed recently. Nodes that do not
   * fit into `bytes` go first in the next round.
   */
  nextGossip(bytes: number): Position[] {
    const chosen: Position[] = []
    let freeBytes = bytes - DIGEST_HEAD_BYTES
    for (const source of [...this.#recentlyChanged]) {
      const { position } = source
      freeBytes -= positionBytes(position)
      if (freeBytes < 0) break
      chosen.push(position)
      this.#recentlyChanged.delete(source)
      if (--source.rounds > 0) this.#recentlyChanged.add(source)
    }
    return chosen
  }

  /** Sends the pending requests for gossip entries that this node lacks, and repeats those that have timed out. */
  sendRequests(nowMs: number): void {
    const { options, outbox } = this.#context
    let left = options.requestsMax
    for (const [replica, pending] of this.#requests) {
      if (hasPendingRequest(replica, nowMs)) continue
      const { position } = replica
      if (pending.attemptsLeft === 0 || position.version >= replica.requestedVersion) {
        this.#requests.delete(replica)
        continue
      }
      if (left-- === 0) return
      pending.attemptsLeft--
      replica.requestedUntilMs = nowMs + options.requestTimeoutMs
      outbox.send(pending.peerId, [{ type: 'digest', wantsReply: false, positions: [position], hints: null }])
    }
  }

  onDigest(from: NodeId, digest: Digest, reply: Reply, nowMs: number): void {
    const { positions } = digest
    const start = positions.length === 0 ? 0 : this.#context.random.below(positions.length)
    for (let at = 0; at < positions.length; at++) {
      const position = positions[(start + at) % positions.length]!
      const source = this.#bySourceId.get(position.sourceId)
      if (source === undefined) continue
      if (digest.wantsReply && position.version > source.position.version && position.resetTo === 0) {
        if (!(source instanceof PeerState)) this.#refute(position.version)
        else if (this.#want(source, position.version, from, nowMs)) reply.want(source.position)
      }
      const freeBytes = reply.freeBytes - DELTA_HEAD_BYTES
      const delta = freeBytes > 0 ? makeDelta(source, position, freeBytes) : null
      if (delta !== null) reply.add(delta, deltaBytes(delta))
    }
  }

  onDelta(from: NodeId, delta: Delta, reply: Reply, nowMs: number): void {
    const { counters } = this.#context
    if (delta.host === this.own.host && delta.generation === this.own.generation) return this.#refute(delta.last)
    const replica = this.#replicas.get(delta.host)
    if (replica === undefined || replica.generation !== delta.generation) {
      counters.foreignDeltas++
      return
    }
    const { version } = replica.entries
    const changes = replica.apply(delta)
    if (changes === 'stale') counters.staleDeltas++
    else if (changes === 'gap') counters.gaps++
    else if (changes === 'refused') counters.refusedDeltas++
    if (typeof changes === 'string') return
    if (delta.from === 0 && version > 0) counters.resets++
    counters.entriesApplied += changes.length
    for (const change of changes) this.#changed(delta.host, change)
    if (replica.entries.version > version) this.#startGossip(replica)
    replica.requestedUntilMs = 0
    // The peer's reply held only some of the missing gossip entries, so request the rest from the same peer.
    if (replica.position.version < delta.last && this.#want(replica, delta.last, from, nowMs))
      reply.want(replica.position)
  }

  /**
   * Records a request for a node's gossip entries up to `version`. Returns false if such a request is already in
   * flight.
   */
  #want(replica: PeerState, version: number, peerId: NodeId, nowMs: number): boolean {
    if (hasPendingRequest(replica, nowMs) && replica.requestedVersion >= version) return false
    replica.requestedVersion = version
    replica.requestedUntilMs = nowMs + this.#context.options.requestTimeoutMs
    this.#requests.set(replica, { peerId, attemptsLeft: REQUEST_ATTEMPTS - 1 })
    return true
  }

  #refute(claimed: number): void {
    if (!this.own.refute(claimed)) return
    this.#context.counters.refutations++
    this.#startGossip(this.own)
  }

  #startGossip(source: Source): void {
    source.rounds = gossipRounds(this.#replicas.size + 1, this.#context.options)
    this.#recentlyChanged.add(source)
  }

  #changed(host: NodeId, change: Change): void {
    const event = eventOf(host, change)
    if (event !== null) this.#context.outbox.events.push(event)
  }
}

function hasPendingRequest(source: Source, nowMs: number): boolean {
  return source instanceof PeerState && nowMs < source.requestedUntilMs
}

function deltaBytes(delta: Delta): number {
  let bytes = DELTA_HEAD_BYTES
  for (const entry of delta.entries) bytes += entryBytes(entry)
  return bytes
}

function eventOf(host: NodeId, change: Change): EntryEvent | null {
  const { kind, name } = parseKey(change.key)!
  const before = change.previous?.value ?? null
  const after = change.entry?.value ?? null
  if (after === null) {
    if (before === null) return null
    return kind === 'member' ? { type: 'member-left', agent: name, host } : { type: 'key-deleted', key: name, host }
  }
  if (before !== null && Buffer.compare(before, after) === 0) return null
  if (kind === 'key') return { type: 'key-set', key: name, host, value: after }
  return { type: before === null ? 'member-joined' : 'member-changed', agent: name, host, metadata: after }
}
