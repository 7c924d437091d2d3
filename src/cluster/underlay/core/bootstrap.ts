import { assert, unreachable } from '../../../base/assert.ts'
import { FNV_OFFSET, fnvStep, hashText } from '../../../base/bytes/hash.ts'
import { setBounded } from '../../../base/collections/bounded-map.ts'
import type { NodeId } from '../../../domain/ids.ts'
import type { BootstrapEvent } from './effects.ts'
import type { Address, ClusterId } from './member.ts'
import { type Header, type Hello, KNOWN_MAX } from './message.ts'
import { hashName, type StorageNode, StorageWatch } from './storage-watch.ts'

/** Identifies the cluster that a node belongs to. Stored in the data directory. */
export interface ClusterIdentity {
  readonly id: ClusterId
  /** The founder's wall clock at formation, in ms since 1970. Decides which of two clusters is older. */
  readonly formedAtMs: number
  /** True if this node founded the cluster and has never seen another member in it. */
  readonly lonely: boolean
  /** True if this node founded the cluster and has not finished initializing it. */
  readonly founding: boolean
  /**
   * Set once an older cluster, at the address `by`, has recognized this node as its missing member. The node then serves
   * no clients, until it joins that cluster or starts with another name.
   */
  readonly claimed?: { readonly by: Address; readonly name: string } | undefined
  /** Set once a backup is restored through this node. The cluster then exists on purpose, and never yields to another. */
  readonly restored?: boolean | undefined
}

/** A running node of another cluster with the same name, with which this node's cluster cannot merge. */
export interface ForeignNode {
  address: Address
  /** Null for a node of a release before 0.6.0, unless it is missed. */
  name: string | null
  /** True if this cluster recognizes it as one of its missing storage nodes. */
  isMissed: boolean
  isSeed: boolean
}

/** What the layers above gossip know about this node's cluster. */
export interface ClusterFacts {
  hasQuorum: boolean
  /** Whether any other node is a member, up or down. Workers do not count. */
  hasOtherNodes: boolean
}

/** What cluster formation needs to know about a node's roles. */
export type NodeProfile = { kind: 'storage'; name: string } | { kind: 'stateless' | 'worker'; name?: string }

export interface BootstrapOptions {
  /** Default: a storage node without a name. */
  profile?: NodeProfile | undefined
  self: NodeId
  generation: number
  /** The wall clock time at which this node started, in ms since 1970. */
  startedMs: number
  address: Address
  /** True if the operating system chose the gossip port (`cluster.port` is 0). */
  ephemeralPort: boolean
  /** True if other hosts can reach the gossip port. Default false. */
  exposed?: boolean | undefined
  /** Read when two clusters meet. Without it, this node makes and accepts no claim. */
  facts?: (() => ClusterFacts) | undefined
  /** Whether any seed address is configured. */
  seeded: boolean
  /**
   * The option `cluster.expect`: how many nodes must discover each other before they form a cluster. The values 0 and 1
   * both count as not set.
   */
  expect: number
  /** The identity of the node's cluster, or null if the node has never been in one. */
  cluster: ClusterIdentity | null
  /** Generates a random id for a cluster that this node founds. */
  freshClusterId: () => ClusterId
  /** True if the node holds user data, in which case it never abandons its cluster to join another. */
  userData: boolean
}

export type BootstrapInput =
  | { type: 'tick' }
  /** A discovery message (hello) arrived from a node that has the same cluster name. */
  | { type: 'hello'; from: Address; header: Header; hello: Hello }
  /**
   * A packet other than a discovery message arrived from a node that has the same cluster name but a different cluster
   * id.
   */
  | { type: 'other-cluster'; from: Address; sender: NodeId }
  /** One of our own packets arrived from this address, so a seed address points to this node. */
  | { type: 'self'; from: Address }
  /** The resolved seed addresses. `complete` is true if every name resolved. */
  | { type: 'seeds'; addresses: readonly Address[]; complete: boolean }
  | { type: 'user-data'; present: boolean }
  | { type: 'storage-nodes'; nodes: readonly StorageNode[] }
  /** This node has finished founding a new cluster, and has saved the cluster's initial state to disk. */
  | { type: 'founded' }
  /** An operator restores a backup through this node. Without a cluster, the node founds one if it may do so now. */
  | { type: 'restore' }
  /** Another node has been seen in this node's cluster. */
  | { type: 'member-joined' }
  /**
   * Reports the result of a `dissolve` request, which wipes this node's single-node cluster so that the node can join
   * another. `done` is false if the wipe failed.
   */
  | { type: 'dissolved'; done: boolean }
  | { type: 'moved'; address: Address }

/** A node that has no cluster yet and has recently sent this node a discovery message (hello). */
interface DiscoveredNode {
  address: Address
  generation: number
  hello: Hello
  lastSeenMs: number
}

/** A member without a storage role that has recently replied to this node. See {@link Hello.referral}. */
interface Referrer {
  hello: Hello
  lastSeenMs: number
}

/** Whether a discovery message requests a reply. A node without a cluster joins through any reply that it gets. */
type Reply = 'none' | 'wanted' | 'only-if-seed'

/** Minimum interval between two lookups of the seeds. Their addresses count as current for this long. */
export const LOOKUP_MS = 3_000
/**
 * Interval in ms at which a node without a cluster sends discovery messages (hellos) to every address that it knows.
 */
export const HELLO_MS = 500
/** Time in ms after which a discovered node is forgotten if no further discovery message (hello) arrives from it. */
export const DISCOVERY_TTL_MS = 5_000
/**
 * To found a cluster, a node needs recent replies from its peers. A reply counts only if it answers a discovery message
 * sent within this many ms. Older replies may be outdated, for example if they waited in a socket buffer while the
 * process was paused.
 */
export const ECHO_MS = 3_000
/** How long a node that may found a cluster alone listens for an existing cluster before it founds one. */
export const LISTEN_MS = 3_000
/** How long a foreign node is reported after its last hello. It exceeds the interval at which a dead member is probed. */
const FOREIGN_TTL_MS = 15_000
const DUPLICATE_CONFIRM_MS = 1_000
const WAITING_EVENT_MS = 10_000
const REPEATED_EVENT_MS = 60_000
const DISCOVERED_NODES_MAX = 256
const REPLY_HISTORY_MAX = 256
const REPLY_INTERVAL_MS = 500

/**
 * The state machine for cluster formation. It decides which node founds a cluster, and what happens when two clusters
 * meet.
 *
 * - A node without seeds, or whose only seed is itself, founds a cluster. It may be a member that has lost its disk, so it
 *   listens for 3 s first. Without seeds, it skips that on loopback or on an ephemeral port.
 * - With the option `expect` set to N, a cluster forms when N nodes without a cluster all see each other.
 *   The founder is the node with the lowest id among those that have `expect` set.
 * - A node with other seeds and no `expect` waits, and reports that it is waiting. Only a restore makes it found one.
 * - A node without a cluster joins the first cluster with the same name that replies to it. If it has seeds, it requests
 *   replies only from them, from the storage nodes to which they refer it, and from a founder that it has supported. A
 *   cluster that probes the address of a former member is thus ignored. A node whose only seed is itself joins a
 *   cluster that has it as a seed. Without `expect`, a node whose seeds have not admitted it within 3 s also joins a
 *   cluster that misses a storage node of its name at its address.
 * - A member without a storage role admits only its workers. It refers other nodes to the live storage nodes. They found
 *   no cluster while it replies, unless it reports that the storage is lost. It then counts towards `expect`.
 * - A cluster is fresh if it has no user data, was not restored and never had a second node. When it meets an older or a
 *   non-fresh one, its node wipes it and joins the other. Any other two clusters refuse to merge, and report each other.
 * - A cluster with a quorum claims a node that has the name and address of a missing storage node. That node accepts the
 *   claim if it is alone in a younger cluster that was not restored: see {@link ClusterIdentity.claimed}.
 *
 * If N is the total number of nodes, two nodes can never both found a cluster. All N nodes must name the founder as
 * their choice, in replies to its recent discovery messages, and no node chooses an id higher than its own.
 */
export class ClusterBootstrap {
  hellos: { to: Address; hello: Hello }[] = []
  readonly events: BootstrapEvent[] = []
  #cluster: ClusterIdentity | null
  /**
   * Set while this node is wiping its own single-node cluster in order to join another cluster, and otherwise null. It
   * holds that other cluster's identity and an address at which to contact it.
   */
  #dissolving: { into: ClusterIdentity; contact: Address } | null = null
  readonly #options: BootstrapOptions
  /** Whether `cluster.expect` is configured, even as 1. */
  readonly #hasExpect: boolean
  readonly #startMs: number
  #address: Address
  readonly #selfAddresses = new Set<Address>()
  #seeds: readonly Address[] = []
  #seedsComplete = false
  #seedsAtMs = Number.NEGATIVE_INFINITY
  /** The hellos with `onlyIfSeed` that wait for a lookup: the advertised address of each, by its source address. */
  readonly #awaitingSeeds = new Map<Address, Address>()
  /** When this node last supported each node as the founder. */
  readonly #supportedAtMs = new Map<NodeId, number>()
  readonly #referrers = new Map<NodeId, Referrer>()
  readonly #storage = new StorageWatch()
  readonly #foreignNodes = new Map<Address, { node: ForeignNode; lastSeenMs: number }>()
  #userData: boolean
  readonly #discoveredNodes = new Map<NodeId, DiscoveredNode>()
  /**
   * When each recent discovery message was sent, by sequence number. A reply repeats the sequence number that it
   * answers, so this shows how old the reply can be.
   */
  readonly #sentMs: { seq: number; atMs: number }[] = []
  readonly #repliedAtMs = new Map<Address, number>()
  /** When each event that is repeated once a minute was last emitted. */
  readonly #reportedAtMs = new Map<string, number>()
  #duplicate: { generation: number; sinceMs: number } | null = null
  #seq = 0
  /** The rounds of discovery messages since the first lookup of the seeds. Unlike time, they stop during a stall. */
  #seedRounds = 0
  #listeningSinceMs: number
  #helloAtMs: number
  #lastWaitingEvent: { reason: string; sees: number; atMs: number } | null = null

  constructor(options: BootstrapOptions, now: number) {
    assert(options.expect >= 0, 'cluster.expect must not be negative')
    this.#options = { ...options, expect: options.expect > 1 ? options.expect : 0 }
    this.#hasExpect = options.expect > 0
    this.#startMs = now
    const { cluster } = options
    const isRenamed = cluster?.claimed !== undefined && cluster.claimed.name !== this.#name()
    this.#cluster = isRenamed ? { ...cluster, claimed: undefined } : cluster
    this.#address = options.address
    this.#userData = options.userData
    this.#listeningSinceMs = now
    this.#helloAtMs = now
    if (this.#cluster === null && this.#mayFormAlone(now)) this.#found(now)
  }

  /**
   * The identity of this node's cluster, or null if it has none yet. Also null while the node is wiping its single-node
   * cluster in order to join another.
   */
  get cluster(): ClusterIdentity | null {
    return this.#dissolving === null ? this.#cluster : null
  }

  /**
   * The cluster identity to store on disk. While this node is leaving its single-node cluster to join another, this is
   * still the old identity, unlike {@link cluster}.
   */
  get kept(): ClusterIdentity | null {
    return this.#cluster
  }

  /** True while a reply depends on a new lookup of the seeds. */
  get needsSeeds(): boolean {
    return this.#awaitingSeeds.size > 0
  }

  /** True if this member has no storage role, and all storage nodes have come back without their data. */
  isStorageLost(now: number): boolean {
    return this.#refers() && this.#storage.isLost(now)
  }

  foreignNodes(now: number): ForeignNode[] {
    return [...this.#foreignNodes.values()].flatMap(({ node, lastSeenMs }) =>
      now - lastSeenMs <= FOREIGN_TTL_MS ? node : [],
    )
  }

  deadlineMs(): number {
    return this.#cluster === null ? this.#helloAtMs : Number.POSITIVE_INFINITY
  }

  step(input: BootstrapInput, now: number): void {
    switch (input.type) {
      case 'tick':
        break
      case 'hello':
        this.#onHello(input.from, input.header, input.hello, now)
        break
      case 'other-cluster':
        this.#onProbe(input.from, input.sender, now)
        break
      case 'self':
        this.#selfAddresses.add(input.from)
        break
      case 'seeds':
        this.#seeds = input.addresses
        this.#seedsComplete = input.complete
        this.#seedsAtMs = now
        for (const [from, address] of this.#awaitingSeeds) this.#replyIfSeed(from, address, now)
        this.#awaitingSeeds.clear()
        break
      case 'storage-nodes':
        this.#storage.update(input.nodes)
        break
      case 'user-data':
        this.#userData = input.present
        break
      case 'founded':
        if (this.#cluster?.founding) this.#cluster = { ...this.#cluster, founding: false }
        break
      case 'restore':
        this.#onRestore(now)
        break
      case 'member-joined':
        if (this.#cluster?.lonely) this.#cluster = { ...this.#cluster, lonely: false }
        break
      case 'dissolved':
        this.#dissolved(input.done)
        break
      case 'moved':
        this.#address = input.address
        break
      default:
        unreachable(input)
    }
    if (this.#cluster === null) this.#discover(now)
  }

  /**
   * Runs while the node has no cluster: forgets discovered nodes that have gone silent, founds a cluster if allowed,
   * and sends discovery messages.
   */
  #discover(now: number): void {
    for (const nodes of [this.#discoveredNodes, this.#referrers])
      for (const [id, { lastSeenMs }] of nodes) if (now - lastSeenMs > DISCOVERY_TTL_MS) nodes.delete(id)
    // A stalled process has not listened: packets may be unread, because timers run first.
    if (now - this.#helloAtMs > HELLO_MS)
      this.#listeningSinceMs += now - Math.max(this.#helloAtMs, this.#listeningSinceMs)
    if (this.#mayFormAlone(now) || this.#mayFormTogether(now)) return this.#found(now)
    if (now < this.#helloAtMs) return
    this.#helloAtMs = now + HELLO_MS
    this.#seq++
    if (Number.isFinite(this.#seedsAtMs)) this.#seedRounds++
    this.#sentMs.push({ seq: this.#seq, atMs: now })
    if (this.#sentMs.length > 32) this.#sentMs.shift()
    const trusted = new Set(this.#seeds)
    for (const { hello } of this.#referrers.values())
      for (const address of [hello.address, ...hello.known]) trusted.add(address)
    const candidate = this.#discoveredNodes.get(this.#candidate() as NodeId)
    if (candidate !== undefined && this.#headcount() >= candidate.hello.expect)
      setBounded(this.#supportedAtMs, this.#candidate() as NodeId, now, DISCOVERED_NODES_MAX)
    for (const [id, { address }] of this.#discoveredNodes) if (this.#supportedAtMs.has(id)) trusted.add(address)
    const to = new Set(trusted)
    for (const { address, hello } of this.#discoveredNodes.values()) {
      to.add(address)
      for (const known of hello.known) if (to.size < DISCOVERED_NODES_MAX) to.add(known)
    }
    // The seeds may include this node's own address. That is detected when its own discovery message comes back, and
    // the address is skipped from then on.
    for (const address of to) {
      const reply = trusted.has(address) || !this.#options.seeded ? 'wanted' : 'none'
      if (!this.#isSelf(address)) this.hellos.push({ to: address, hello: this.#hello(address, reply, now) })
    }
    this.#reportWaiting(now)
  }

  #onRestore(now: number): void {
    if (this.#cluster === null) {
      const stores = (this.#options.profile?.kind ?? 'storage') === 'storage'
      // A node that this one supports may be founding the cluster at this moment.
      const isForming = [...this.#supportedAtMs.values()].some((atMs) => now - atMs <= DISCOVERY_TTL_MS)
      // The second period is for a cluster that misses this node.
      if (stores && this.#hasTriedSeeds(2 * LISTEN_MS) && !isForming && !this.#mayStorageReturn()) this.#found(now)
    }
    const { cluster } = this
    if (cluster !== null) this.#cluster = { ...cluster, claimed: undefined, restored: true }
  }

  #hasTriedSeeds(forMs: number): boolean {
    return this.#seedRounds * HELLO_MS > forMs
  }

  #mayFormAlone(now: number): boolean {
    const { seeded, expect, exposed, ephemeralPort } = this.#options
    if (expect > 0) return false
    if (!seeded && (!exposed || ephemeralPort)) return true
    const mustWait = seeded
      ? !this.#onlySeedIsSelf() || this.#mayStorageReturn()
      : [...this.#referrers.values()].some(({ hello }) => hello.known.length > 0)
    if (mustWait) {
      this.#listeningSinceMs = now
      return false
    }
    return now - this.#listeningSinceMs >= LISTEN_MS
  }

  /** True if a cluster exists whose storage nodes may only be down, or whose successors do not all see this node yet. */
  #mayStorageReturn(): boolean {
    return [...this.#referrers.values()].some(
      ({ hello }) => hello.referral !== 'storage-lost' || hello.sees > this.#discoveredNodes.size + 1,
    )
  }

  /** The number of nodes that count towards `expect`, including this one. */
  #headcount(): number {
    return this.#discoveredNodes.size + this.#referrers.size + 1
  }

  #onlySeedIsSelf(): boolean {
    return this.#seedsComplete && this.#seeds.length > 0 && this.#seeds.every((seed) => this.#isSelf(seed))
  }

  /**
   * True if this node may found the cluster. It must have discovered the expected number of nodes. Each of them must
   * have chosen this node as the founder, must see the same set of nodes, and must have replied to a recent discovery
   * message from this node.
   */
  #mayFormTogether(now: number): boolean {
    const { self, expect } = this.#options
    if (expect === 0 || this.#mayStorageReturn()) return false
    let needed = expect
    for (const { hello } of this.#discoveredNodes.values()) needed = Math.max(needed, hello.expect)
    if (this.#headcount() < needed || this.#candidate() !== self) return false
    const digest = this.#digest()
    for (const { hello } of this.#discoveredNodes.values()) {
      if (hello.supports !== self || hello.digest !== digest || hello.sees !== this.#discoveredNodes.size + 1)
        return false
      const echoed = this.#sentMs.find((sent) => sent.seq === hello.echo)
      if (echoed === undefined || now - echoed.atMs > ECHO_MS) return false
    }
    return true
  }

  #found(now: number): void {
    const id = this.#options.freshClusterId()
    const formedAtMs = Math.floor(this.#options.startedMs + now - this.#startMs)
    this.#cluster = { id, formedAtMs, lonely: true, founding: true }
    this.events.push({ type: 'formed', clusterId: id, formedAtMs })
    for (const { address } of this.#discoveredNodes.values())
      this.hellos.push({ to: address, hello: this.#hello(address, 'none', now) })
    this.#discoveredNodes.clear()
    this.#referrers.clear()
    this.#helloAtMs = now
  }

  #adopt(cluster: ClusterIdentity, contact: Address): void {
    this.#cluster = cluster
    this.#foreignNodes.clear()
    this.#discoveredNodes.clear()
    this.#referrers.clear()
    this.events.push({ type: 'adopted', clusterId: cluster.id, contact })
  }

  /**
   * Handles a packet of another cluster. Its sender may be probing a former member that had this address, so a node that
   * would join on a reply requests one only as far as its seeds allow.
   */
  #onProbe(from: Address, sender: NodeId, now: number): void {
    const { seeded, ephemeralPort } = this.#options
    // The cluster exists, even if its replies get lost.
    if (!seeded && this.#referrers.size === 0) this.#listeningSinceMs = now
    const mayJoin = this.#cluster === null || this.#fresh()
    // On an ephemeral port, a node without seeds meets the other cluster only if it is one of the sender's seeds.
    if (!seeded || !mayJoin) return this.#sendHello(from, ephemeralPort ? 'none' : 'wanted', now)
    if (this.#seeds.includes(from) || this.#supportedAtMs.has(sender)) return this.#sendHello(from, 'wanted', now)
    if (this.#cluster !== null || this.#onlySeedIsSelf()) this.#sendHello(from, 'only-if-seed', now)
    // The seeds go first, because the operator may have moved this node to their cluster.
    else if (!this.#hasExpect && this.#referrers.size === 0 && this.#hasTriedSeeds(LISTEN_MS))
      this.#sendHello(from, 'none', now)
    // A node that replaces a member is probed too, until it has joined a moment later.
    if (now - this.#startMs > 2 * LISTEN_MS) this.#report('ignored', { type: 'ignored-cluster', address: from }, now)
  }

  #onHello(from: Address, header: Header, hello: Hello, now: number): void {
    const cluster: ClusterIdentity | null =
      header.clusterId === ''
        ? null
        : { id: header.clusterId, formedAtMs: hello.formedAtMs, lonely: false, founding: false }
    let wantsReply = hello.wantsReply
    if (this.#cluster === null) {
      if (cluster === null) return this.#recordDiscovery(from, header, hello, now)
      if (hello.referral === undefined || this.#options.profile?.kind === 'worker')
        return this.#adopt(cluster, hello.address)
      return setBounded(this.#referrers, header.sender, { hello, lastSeenMs: now }, DISCOVERED_NODES_MAX)
    }
    if (cluster?.id !== this.#cluster.id && hello.nameHash !== undefined) {
      this.#storage.onOutsider(hello.address, hello.nameHash, now)
      if (this.isStorageLost(now)) this.#report('lost', { type: 'storage-lost' }, now)
    }
    const isSeed = this.#seeds.includes(from) || this.#seeds.includes(hello.address)
    const missedName = this.#storage.recognize(from, hello, isSeed)
    const isMissed = missedName !== null
    this.#foreignNodes.delete(from)
    // A node that may found a cluster joins only through seeds, because two deployments can share names and addresses.
    if (cluster === null && isMissed && hello.expect === 0 && !hello.onlyIfSeed)
      return this.#sendHello(from, 'none', now)
    if (cluster !== null && cluster.id !== this.#cluster.id) {
      this.#onOtherCluster(cluster, hello, { address: from, name: hello.name ?? missedName, isMissed, isSeed }, now)
      wantsReply ||= isSeed
    }
    if (!wantsReply) return
    if (!hello.onlyIfSeed) this.#sendHello(from, 'none', now)
    else if (now - this.#seedsAtMs <= LOOKUP_MS) this.#replyIfSeed(from, hello.address, now)
    // A seed's name may no longer resolve to the address that it had at the last lookup.
    else if (this.#options.seeded) setBounded(this.#awaitingSeeds, from, hello.address, REPLY_HISTORY_MAX)
  }

  #replyIfSeed(from: Address, advertised: Address, now: number): void {
    if (this.#seeds.includes(from) || this.#seeds.includes(advertised)) this.#sendHello(from, 'none', now)
  }

  #recordDiscovery(from: Address, header: Header, hello: Hello, now: number): void {
    if (header.sender === this.#options.self) return this.#onDuplicateId(from, header, now)
    // A referrer whose data directory was emptied must not count twice.
    for (const [id, referrer] of this.#referrers)
      if (referrer.hello.address === hello.address) this.#referrers.delete(id)
    const known = this.#discoveredNodes.get(header.sender)
    if (known === undefined && this.#discoveredNodes.size >= DISCOVERED_NODES_MAX) return
    let { echo } = hello
    if (known !== undefined && known.generation === header.generation) {
      // Ignore a discovery message that is older than one already received from its sender. `echo` acknowledges our own
      // discovery messages. Keep its highest value, because it may be missing if the sender used another of our
      // addresses.
      if (known.hello.seq > hello.seq) return
      echo = Math.max(echo, known.hello.echo)
    }
    this.#discoveredNodes.set(header.sender, {
      address: hello.address,
      generation: header.generation,
      hello: { ...hello, echo },
      lastSeenMs: now,
    })
  }

  /**
   * Handles a discovery message whose sender has the same node id as this node. It could be a delayed packet from
   * before this node restarted. A duplicate node is therefore reported only if such messages keep arriving for a
   * second.
   */
  #onDuplicateId(from: Address, header: Header, now: number): void {
    if (this.#duplicate === null || this.#duplicate.generation !== header.generation)
      this.#duplicate = { generation: header.generation, sinceMs: now }
    else if (now - this.#duplicate.sinceMs >= DUPLICATE_CONFIRM_MS) {
      this.#duplicate.sinceMs = now
      this.events.push({ type: 'duplicate-id', address: from, refused: header.generation < this.#options.generation })
    }
  }

  /** Handles a discovery message from a different cluster that has the same cluster name. */
  #onOtherCluster(other: ClusterIdentity, hello: Hello, node: ForeignNode, now: number): void {
    const own = this.#cluster!
    if (this.#dissolving !== null) return
    const older = other.formedAtMs < own.formedAtMs || (other.formedAtMs === own.formedAtMs && other.id < own.id)
    if (
      hello.claimsRecipient &&
      older &&
      !own.restored &&
      own.claimed === undefined &&
      this.#options.facts?.().hasOtherNodes === false
    ) {
      this.#cluster = { ...own, claimed: { by: hello.address, name: this.#name() } }
      this.events.push({ type: 'claimed', address: hello.address })
    }
    if (this.#fresh() && (!hello.fresh || older) && hello.referral === undefined) {
      this.#dissolving = { into: other, contact: hello.address }
      this.events.push({ type: 'dissolve', clusterId: own.id, into: other.id, contact: hello.address })
      return
    }
    // We have met another cluster that consists of one node and has no user data. When that node receives our reply, it
    // will abandon its cluster and join ours. So there is no conflict to report.
    if (hello.fresh && (!this.#fresh() || !older)) return
    // A fresh cluster dissolves only on the reply of a storage node, which shows that the other cluster still has data.
    if (this.#fresh() && hello.known.length > 0) {
      for (const address of hello.known) this.#sendHello(address, 'wanted', now)
      return
    }
    // A cluster that has lost its storage has no data to keep, and its remaining nodes report that themselves.
    const bothHaveData = hello.referral !== 'storage-lost' && !this.isStorageLost(now)
    // Another cluster reaches an ephemeral port only by accident.
    if (bothHaveData && (node.isSeed || node.isMissed || !this.#options.ephemeralPort))
      setBounded(this.#foreignNodes, node.address, { node, lastSeenMs: now }, DISCOVERED_NODES_MAX)
    this.#report(
      other.id,
      { type: 'refused-cluster', clusterId: other.id, address: hello.address, name: node.name },
      now,
    )
  }

  /** Emits an event, at most once a minute for each key. */
  #report(key: string, event: BootstrapEvent, now: number): void {
    if (now - (this.#reportedAtMs.get(key) ?? Number.NEGATIVE_INFINITY) < REPEATED_EVENT_MS) return
    setBounded(this.#reportedAtMs, key, now, REPLY_HISTORY_MAX)
    this.events.push(event)
  }

  #dissolved(done: boolean): void {
    const dissolving = this.#dissolving
    this.#dissolving = null
    if (dissolving === null) return
    if (done) this.#adopt(dissolving.into, dissolving.contact)
    else this.#userData = true
  }

  /**
   * Sends a discovery message, at most twice a second per address, so that two clusters do not reply to each other in a
   * tight loop.
   */
  #sendHello(to: Address, reply: Reply, now: number): void {
    if (this.#dissolving !== null || now - (this.#repliedAtMs.get(to) ?? Number.NEGATIVE_INFINITY) < REPLY_INTERVAL_MS)
      return
    setBounded(this.#repliedAtMs, to, now, REPLY_HISTORY_MAX)
    this.hellos.push({ to, hello: this.#hello(to, reply, now) })
  }

  #hello(to: Address, reply: Reply, now: number): Hello {
    let echo = 0
    const known: Address[] = []
    for (const { address, hello } of this.#discoveredNodes.values()) {
      if (address === to) echo = hello.seq
      else if (known.length < KNOWN_MAX) known.push(address)
    }
    const hasNoCluster = this.#cluster === null
    const hello: Hello = {
      type: 'hello',
      address: this.#address,
      seq: this.#seq,
      echo,
      supports: hasNoCluster ? this.#candidate() : '',
      expect: hasNoCluster ? this.#options.expect : 0,
      sees: hasNoCluster ? this.#discoveredNodes.size + 1 : 0,
      digest: hasNoCluster ? this.#digest() : 0,
      formedAtMs: this.#cluster?.formedAtMs ?? 0,
      fresh: this.#fresh(),
      wantsReply: reply !== 'none',
      known: hasNoCluster ? known : [],
    }
    const { profile } = this.#options
    if (reply === 'only-if-seed') hello.onlyIfSeed = true
    if (profile?.kind === 'storage') hello.nameHash = hashName(profile.name)
    if (!hasNoCluster && profile?.name) hello.name = profile.name
    const isMissed = this.foreignNodes(now).some((node) => node.address === to && node.isMissed)
    // Without a quorum this cluster claims no node, because the other cluster may be its successor.
    if (isMissed && this.#options.facts?.().hasQuorum) hello.claimsRecipient = true
    if (this.#refers()) {
      hello.referral = this.#storage.isLost(now) ? 'storage-lost' : 'storage'
      hello.known = this.#storage.liveAddresses().slice(0, KNOWN_MAX)
      hello.sees = this.#storage.count
    }
    return hello
  }

  #name(): string {
    const { profile } = this.#options
    return profile?.kind === 'storage' ? profile.name : ''
  }

  #refers(): boolean {
    return this.#cluster !== null && (this.#options.profile?.kind ?? 'storage') !== 'storage'
  }

  #fresh(): boolean {
    return this.#cluster?.lonely === true && !this.#cluster.restored && !this.#userData
  }

  /** Returns the lowest id among the nodes that may found a cluster, or an empty string if there is none. */
  #candidate(): NodeId | '' {
    let lowest: NodeId | '' = this.#options.expect > 0 ? this.#options.self : ''
    for (const [id, { hello }] of this.#discoveredNodes)
      if (hello.expect > 0 && (lowest === '' || id < lowest)) lowest = id
    return lowest
  }

  #digest(): number {
    return digestOf([this.#options.self, ...this.#discoveredNodes.keys()])
  }

  #isSelf(address: Address): boolean {
    return address === this.#address || this.#selfAddresses.has(address)
  }

  #reportWaiting(now: number): void {
    const { expect } = this.#options
    const sees = this.#headcount()
    const isStorageDown = [...this.#referrers.values()].some(
      ({ hello }) => hello.referral === 'storage' && hello.known.length === 0,
    )
    const otherwise =
      expect > 1 ? 'expecting' : !this.#options.seeded || this.#onlySeedIsSelf() ? 'listening' : 'seeds-silent'
    const reason = isStorageDown ? 'storage-down' : otherwise
    const last = this.#lastWaitingEvent
    if (last !== null && last.reason === reason && last.sees === sees && now - last.atMs < WAITING_EVENT_MS) return
    this.#lastWaitingEvent = { reason, sees, atMs: now }
    this.events.push({ type: 'waiting', reason, sees, expect })
  }
}

/** Returns an order-independent digest of node ids: 32-bit FNV-1a over the sorted ids. */
export function digestOf(ids: readonly NodeId[]): number {
  let hash = FNV_OFFSET
  for (const id of [...ids].sort()) hash = fnvStep(hashText(id, hash), 0)
  return hash >>> 0
}
