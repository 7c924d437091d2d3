import { textBytes } from '../../base/text/text-bytes.ts'
import { crossed, thresholds } from '../../domain/thresholds.ts'
import { HashIndex, mix, Records } from './arena.ts'
import { type Interner, LevelBuffer } from './interner.ts'

const PARENT = 0
const LEVEL = 1
const CHAIN = 2
/**
 * The offset of the field in which a trie node stores its first child. The node that ends a topic has no children, and
 * stores the topic's numeric id there instead.
 */
const CHILD = 3
const NEXT = 4
const PREVIOUS = 5
const PEERS = 6
const PEER_NEXT = 7
const PEER_PREVIOUS = 8
const CHILDREN = 9
const STRIDE = 10

/**
 * Field offsets in the record of a "peer list". Such a list links the nodes of a tenant's topic trie that have the same
 * text at the same depth, such as the `b` of `a/b` and of `c/b`. A wildcard search uses it to jump to those nodes.
 */
const PEERS_ROOT = 0
const PEERS_DEPTH = 1
const PEERS_LEVEL = 2
const PEERS_CHAIN = 3
const PEERS_HEAD = 4
const PEERS_COUNT = 5
const PEERS_STRIDE = 6

/**
 * The trie represents each topic level by an integer id, starting at 1. Every topic ends with an extra node that has
 * the id 0, so that a search can match the end of a topic like any other level.
 */
const END = 0
/**
 * Each level of a topic or filter is represented by an integer id. These ids are reserved for the wildcards `+` and
 * `#`.
 */
const ONE = -1
const MANY = -2
const NOWHERE = -1

/** A search may visit this many trie nodes for each topic that it finds, besides `thresholds.invalidationVisitsMax`. */
const VISITS_PER_FOUND = 16

/** The memory of a node with its place in the index. */
const NODE_BYTES = 48
/** The memory of a peer list, and of its level in the interner without the characters. */
const PEERS_BYTES = 90

const DOLLAR = 0x24
const HASH = 0x23
const PLUS = 0x2b

/**
 * A trie of the topics whose matching routes are cached. When a subscription changes, the trie is searched with its
 * filter to find the affected topics. Each topic is a path of levels that ends in a terminal node.
 *
 * At a `+`, the search takes the cheaper of two ways. For `a/+/b`, it either visits all children of `a`, or jumps to
 * all nodes named `b` at depth 2. Nodes with the same name and depth are called peers.
 *
 * If a literal level of the filter occurs in no topic, the search ends immediately. A search that visits many nodes and
 * finds few topics is aborted, because clients could craft such topics and filters.
 */
export class TopicTrie {
  readonly #levels: Interner
  readonly #nodes = new Records(STRIDE)
  readonly #index = new HashIndex(this.#nodes, CHAIN, (id) =>
    mix(this.#nodes.get(id, PARENT), this.#nodes.get(id, LEVEL)),
  )
  readonly #peers = new Records(PEERS_STRIDE)
  readonly #peerIndex = new HashIndex(this.#peers, PEERS_CHAIN, (id) =>
    peersHash(this.#peers.get(id, PEERS_ROOT), this.#peers.get(id, PEERS_DEPTH), this.#peers.get(id, PEERS_LEVEL)),
  )
  readonly #buffer = new LevelBuffer()
  /** The stack of a trie search: pairs of (trie node, depth) that remain to be visited. */
  readonly #stack: number[] = []
  /**
   * For each level of the filter being searched, the rarest literal level that remains, to which the search can skip at
   * a `+`. Each takes two elements: the id of the list of trie nodes with that text (0 if only wildcards remain), and
   * their depth.
   */
  readonly #rarest: number[] = []
  /** Number of trie nodes visited by the current search. */
  #visited = 0
  #textBytes = 0

  /**
   * @param levels maps the text of each topic level to an integer id. The trie of subscription routes uses the same
   * instance.
   */
  constructor(levels: Interner) {
    this.#levels = levels
  }

  /** The estimated memory in use. A level's text counts once for each tenant and depth at which it occurs. */
  get bytes(): number {
    return this.#nodes.count * NODE_BYTES + this.#peers.count * PEERS_BYTES + this.#textBytes
  }

  addRoot(): number {
    return this.#nodes.alloc()
  }

  /** Frees the root node of a tenant's trie, which must have no topics left. */
  removeRoot(root: number): void {
    this.#nodes.free(root)
  }

  /**
   * Adds a new topic to the trie. Returns its last trie node, which is needed to remove the topic later.
   *
   * @param levels the integer ids of the topic's levels. They must have just been looked up.
   * @param name the number by which searches report this topic
   */
  add(root: number, topic: string, levels: LevelBuffer, name: number): number {
    let node = root
    for (let depth = 0; depth < levels.count; depth++) {
      const level = levels.ids[depth]!
      const child = level === 0 ? 0 : this.#child(node, level)
      if (child !== 0) {
        node = child
        continue
      }
      const held = this.#levels.acquire(topic, levels.starts[depth]!, levels.starts[depth + 1]! - 1)
      node = this.#addChild(root, node, depth, held)
    }
    const end = this.#addChild(root, node, levels.count, END)
    this.#nodes.set(end, CHILD, name)
    return end
  }

  remove(end: number): void {
    const nodes = this.#nodes
    let node = end
    do {
      const parent = nodes.get(node, PARENT)
      if (parent === 0) return
      const level = nodes.get(node, LEVEL)
      this.#unlink(parent, node)
      this.#leavePeers(node)
      this.#index.remove(mix(parent, level), node)
      if (level !== END) this.#levels.release(level)
      nodes.free(node)
      node = parent
    } while (nodes.get(node, CHILDREN) === 0)
  }

  /**
   * Finds all topics that match `filter`, and appends their numeric ids to `names`. Returns false if the search stopped
   * early because it visited too many trie nodes.
   */
  find(root: number, filter: string, names: number[]): boolean {
    const count = this.#levels.levelsOf(filter, this.#buffer)
    if (!this.#prepare(root, filter, count)) return true
    const { ids } = this.#buffer
    const stack = this.#stack
    const before = names.length
    this.#visited = 0
    stack.push(root, 0)
    while (stack.length > 0) {
      if (++this.#visited > thresholds.invalidationVisitsMax + VISITS_PER_FOUND * (names.length - before)) {
        crossed('invalidationVisitsMax')
        stack.length = 0
        return false
      }
      const depth = stack.pop()!
      const node = stack.pop()!
      const level = ids[depth]!
      if (level === MANY) this.#collect(node, depth, names)
      else if (level === ONE) this.#pushAny(node, depth)
      else {
        const child = this.#child(node, level)
        if (child === 0) continue
        if (depth === count) names.push(this.#nodes.get(child, CHILD))
        else stack.push(child, depth + 1)
      }
    }
    return true
  }

  /**
   * Prepares a search for the topics that match `filter`. Returns false if none can match, because a literal level of
   * the filter occurs in no topic. Also finds the filter's rarest literal levels, so that the search can skip ahead to
   * them.
   */
  #prepare(root: number, filter: string, count: number): boolean {
    const { ids, starts } = this.#buffer
    for (let i = 0; i < count; i++) {
      const code = starts[i + 1]! - starts[i]! === 2 ? filter.charCodeAt(starts[i]!) : 0
      if (code === PLUS) ids[i] = ONE
      else if (code === HASH) ids[i] = MANY
      else if (ids[i] === 0) return false
    }
    ids[count] = END
    let peers = 0
    let depth = NOWHERE
    for (let i = ids[count - 1] === MANY ? count - 1 : count; i >= 0; i--) {
      if (ids[i]! >= 0) {
        const found = this.#findPeers(root, i, ids[i]!)
        if (found === 0) return false
        if (peers === 0 || this.#peers.get(found, PEERS_COUNT) < this.#peers.get(peers, PEERS_COUNT)) {
          peers = found
          depth = i
        }
      }
      this.#rarest[i * 2] = peers
      this.#rarest[i * 2 + 1] = depth
    }
    return true
  }

  /** Finds all topics below this trie node, and appends their numeric ids to `names`. */
  #collect(node: number, depth: number, names: number[]): void {
    const nodes = this.#nodes
    const stack = this.#stack
    const base = stack.length
    for (let child = nodes.get(node, CHILD); child !== 0; child = nodes.get(child, NEXT)) {
      if (depth > 0 || !this.#isReserved(child)) stack.push(child)
    }
    while (stack.length > base) {
      const at = stack.pop()!
      if (nodes.get(at, LEVEL) === END) {
        names.push(nodes.get(at, CHILD))
        continue
      }
      for (let child = nodes.get(at, CHILD); child !== 0; child = nodes.get(child, NEXT)) stack.push(child)
    }
  }

  /**
   * Continues the search for matching topics at a `+` wildcard. For `a/+/b`, it either visits all children of `a` or
   * starts from all trie nodes for `b` at that depth, whichever are fewer.
   */
  #pushAny(node: number, depth: number): void {
    const nodes = this.#nodes
    const peers = this.#rarest[depth * 2]!
    if (peers !== 0 && this.#peers.get(peers, PEERS_COUNT) < nodes.get(node, CHILDREN)) {
      this.#pushPeers(peers, this.#rarest[depth * 2 + 1]!, node, depth)
      return
    }
    for (let child = nodes.get(node, CHILD); child !== 0; child = nodes.get(child, NEXT)) {
      if (nodes.get(child, LEVEL) === END || (depth === 0 && this.#isReserved(child))) continue
      this.#stack.push(child, depth + 1)
    }
  }

  /**
   * Speeds up matching a filter such as `a/+/b`: starts from all trie nodes for `b` instead of visiting every child of
   * `a`. `peers` lists those nodes, at level `peerDepth`. Only those whose ancestors match the filter, back to `node`,
   * are searched further.
   */
  #pushPeers(peers: number, peerDepth: number, node: number, depth: number): void {
    const nodes = this.#nodes
    const { ids } = this.#buffer
    for (let peer = this.#peers.get(peers, PEERS_HEAD); peer !== 0; peer = nodes.get(peer, PEER_NEXT)) {
      const above = nodes.get(peer, PARENT)
      let child = above
      let at = peerDepth - 1
      while (at > depth && (ids[at] === ONE || nodes.get(child, LEVEL) === ids[at])) {
        child = nodes.get(child, PARENT)
        at--
      }
      const pathMatches = at === depth && nodes.get(child, PARENT) === node && (depth > 0 || !this.#isReserved(child))
      if (pathMatches) this.#stack.push(above, peerDepth)
      else this.#visited++
    }
  }

  /** A leading wildcard does not match a topic that begins with `$` [MQTT-4.7.2-1]. */
  #isReserved(node: number): boolean {
    const level = this.#nodes.get(node, LEVEL)
    return level !== END && this.#levels.text(level).charCodeAt(0) === DOLLAR
  }

  #child(parent: number, level: number): number {
    const nodes = this.#nodes
    for (let id = this.#index.head(mix(parent, level)); id !== 0; id = nodes.get(id, CHAIN)) {
      if (nodes.get(id, PARENT) === parent && nodes.get(id, LEVEL) === level) return id
    }
    return 0
  }

  #addChild(root: number, parent: number, depth: number, level: number): number {
    const nodes = this.#nodes
    const node = nodes.alloc()
    nodes.set(node, PARENT, parent)
    nodes.set(node, LEVEL, level)
    const sibling = nodes.get(parent, CHILD)
    nodes.set(node, NEXT, sibling)
    if (sibling !== 0) nodes.set(sibling, PREVIOUS, node)
    nodes.set(parent, CHILD, node)
    nodes.set(parent, CHILDREN, nodes.get(parent, CHILDREN) + 1)
    this.#index.insert(mix(parent, level), node)
    this.#joinPeers(root, depth, level, node)
    return node
  }

  #unlink(parent: number, node: number): void {
    const nodes = this.#nodes
    const next = nodes.get(node, NEXT)
    const previous = nodes.get(node, PREVIOUS)
    if (next !== 0) nodes.set(next, PREVIOUS, previous)
    if (previous !== 0) nodes.set(previous, NEXT, next)
    else nodes.set(parent, CHILD, next)
    nodes.set(parent, CHILDREN, nodes.get(parent, CHILDREN) - 1)
  }

  #findPeers(root: number, depth: number, level: number): number {
    const peers = this.#peers
    for (let id = this.#peerIndex.head(peersHash(root, depth, level)); id !== 0; id = peers.get(id, PEERS_CHAIN)) {
      const same = peers.get(id, PEERS_LEVEL) === level && peers.get(id, PEERS_DEPTH) === depth
      if (same && peers.get(id, PEERS_ROOT) === root) return id
    }
    return 0
  }

  #joinPeers(root: number, depth: number, level: number, node: number): void {
    const peers = this.#peers
    let id = this.#findPeers(root, depth, level)
    if (id === 0) {
      id = peers.alloc()
      peers.set(id, PEERS_ROOT, root)
      peers.set(id, PEERS_DEPTH, depth)
      peers.set(id, PEERS_LEVEL, level)
      this.#peerIndex.insert(peersHash(root, depth, level), id)
      if (level !== END) this.#textBytes += textBytes(this.#levels.text(level))
    }
    const head = peers.get(id, PEERS_HEAD)
    this.#nodes.set(node, PEERS, id)
    this.#nodes.set(node, PEER_NEXT, head)
    if (head !== 0) this.#nodes.set(head, PEER_PREVIOUS, node)
    peers.set(id, PEERS_HEAD, node)
    peers.set(id, PEERS_COUNT, peers.get(id, PEERS_COUNT) + 1)
  }

  #leavePeers(node: number): void {
    const nodes = this.#nodes
    const peers = this.#peers
    const id = nodes.get(node, PEERS)
    const next = nodes.get(node, PEER_NEXT)
    const previous = nodes.get(node, PEER_PREVIOUS)
    if (next !== 0) nodes.set(next, PEER_PREVIOUS, previous)
    if (previous !== 0) nodes.set(previous, PEER_NEXT, next)
    else peers.set(id, PEERS_HEAD, next)
    const count = peers.get(id, PEERS_COUNT) - 1
    peers.set(id, PEERS_COUNT, count)
    if (count > 0) return
    const [root, depth, level] = [peers.get(id, PEERS_ROOT), peers.get(id, PEERS_DEPTH), peers.get(id, PEERS_LEVEL)]
    this.#peerIndex.remove(peersHash(root, depth, level), id)
    if (level !== END) this.#textBytes -= textBytes(this.#levels.text(level))
    peers.free(id)
  }
}

function peersHash(root: number, depth: number, level: number): number {
  return mix(mix(root, depth), level)
}
