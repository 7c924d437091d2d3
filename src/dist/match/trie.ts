import type { TenantId } from '../../domain/ids.ts'
import type { Receiver } from '../contract.ts'
import { HashIndex, mix, Records } from './arena.ts'
import { type Interner, LevelBuffer } from './interner.ts'
import { RouteMeter } from './route-meter.ts'
import { RouteLists } from './routes.ts'

const PARENT = 0
/**
 * Field of a trie node: the integer id of the topic level that it stands for. It is 0 for the wildcard `+` and for a
 * tenant's root.
 */
const LEVEL = 1
const CHAIN = 2
/** Field of a trie node: its child for the `+` wildcard. */
const PLUS = 3
/** Offset of the trie node field that holds the first subscription to the filter that ends at this node. */
const ROUTES = 4
/**
 * Offset of the trie node field that holds the first subscription to this node's path followed by `#`. The `#` has no
 * trie node of its own.
 */
const HASH_ROUTES = 5
/** Field of a trie node: the number of its children other than `+`. */
const CHILDREN = 6
const STRIDE = 7

const DOLLAR = 0x24
const HASH = 0x23
const PLUS_SIGN = 0x2b

/**
 * A trie of the topic filters of all tenants, with one root per tenant. It gives the same results as {@link
 * topicMatches}, for millions of filters at a time.
 *
 * A trie node is stored as seven integers in a shared array. Each distinct topic level has an integer id, and a child
 * is found by hashing its parent together with that id. Removing a filter immediately frees the nodes and ids that it
 * alone used.
 *
 * Each trie node has two lists of subscription routes. The list with id `2 * node` is for the filter that ends at the
 * node. The list with id `2 * node + 1` is for the same filter followed by `#`.
 *
 * Hot path: bench/micro/match.ts measures bytes per filter and nanoseconds per match.
 */
export class RouteTrie {
  readonly routes: RouteLists
  readonly memory = new RouteMeter()
  readonly #levels: Interner
  readonly #nodes = new Records(STRIDE)
  readonly #index = new HashIndex(this.#nodes, CHAIN, (id) =>
    mix(this.#nodes.get(id, PARENT), this.#nodes.get(id, LEVEL)),
  )
  readonly #roots = new Map<TenantId, number>()
  readonly #tenants = new Map<number, TenantId>()
  #filters = 0
  /** The stack of a trie search: pairs of (trie node, depth) that remain to be visited. */
  #stack = new Int32Array(256)
  /** The result of the last {@link match} call: for each matching filter, the id of its list of subscriptions. */
  matched = new Int32Array(64)
  readonly #buffer = new LevelBuffer()
  /** The list to which a route was last added, or 0. Stored routes are sorted, so those of one filter are loaded in a row. */
  readonly #last = { tenant: '', filter: '', list: 0 }

  /**
   * @param levels maps each topic level to an integer id. The match cache uses the same instance, so that a topic is
   * split into levels only once.
   */
  constructor(levels: Interner, seed: number) {
    this.#levels = levels
    this.routes = new RouteLists(seed)
  }

  get filters(): number {
    return this.#filters
  }

  /**
   * The memory that the trie uses, in bytes. The strings of the topic levels are stored elsewhere and are not counted.
   */
  get bytes(): number {
    return this.#nodes.bytes + this.#index.bytes + this.routes.bytes
  }

  /** Adds or replaces a subscription route. Returns true if that changes the receivers of any topic. */
  add(tenant: TenantId, filter: string, receiver: Receiver, incarnation: number, stamp: number): boolean {
    const last = this.#last
    if (last.list === 0 || last.filter !== filter || last.tenant !== tenant) {
      last.list = this.#listFor(tenant, filter)
      last.tenant = tenant
      last.filter = filter
    }
    const { list } = last
    const head = this.head(list)
    const known = this.routes.find(list, head, receiver)
    if (known !== 0) return this.routes.update(known, receiver, incarnation, stamp)
    if (head === 0) this.#filters++
    const id = this.routes.add(list, head, receiver)
    this.#setHead(list, this.routes.headAfter(id, head))
    this.routes.update(id, receiver, incarnation, stamp)
    this.memory.countRoute(tenant, this.routes.name(id), 1)
    return true
  }

  /** Returns the id of a route, or 0 if it does not exist. */
  find(tenant: TenantId, filter: string, receiver: Receiver): number {
    const list = this.#findList(tenant, filter)
    return list === 0 ? 0 : this.routes.find(list, this.head(list), receiver)
  }

  /** Removes a route. Returns true if it existed. */
  remove(tenant: TenantId, filter: string, receiver: Receiver): boolean {
    const id = this.find(tenant, filter, receiver)
    if (id === 0) return false
    this.removeRoute(id)
    return true
  }

  removeRoute(id: number): void {
    const list = this.routes.list(id)
    const tenant = this.tenantOf(list)
    this.memory.countRoute(tenant, this.routes.name(id), -1)
    const head = this.routes.remove(id, this.head(list))
    this.#setHead(list, head)
    if (head !== 0) return
    this.#filters--
    this.#last.list = 0
    this.#prune(tenant, list >>> 1)
  }

  /** Returns the id of the first route in a filter's route list, or 0 if the list is empty. */
  head(list: number): number {
    return this.#nodes.get(list >>> 1, (list & 1) === 1 ? HASH_ROUTES : ROUTES)
  }

  headOf(tenant: TenantId, filter: string): number {
    const list = this.#findList(tenant, filter)
    return list === 0 ? 0 : this.head(list)
  }

  tenantOf(list: number): TenantId {
    let node = list >>> 1
    for (let up = this.#nodes.get(node, PARENT); up !== 0; up = this.#nodes.get(node, PARENT)) node = up
    return this.#tenants.get(node)!
  }

  tenants(): Iterable<TenantId> {
    return this.#roots.keys()
  }

  /** Returns the tenants that have a filter which begins with `level` and a slash. */
  tenantsUnder(level: string): TenantId[] {
    this.#levels.levelsOf(level, this.#buffer)
    const id = this.#buffer.ids[0]!
    if (id === 0) return []
    const hasFilters = (node: number) =>
      node !== 0 && [CHILDREN, PLUS, HASH_ROUTES].some((field) => this.#nodes.get(node, field) !== 0)
    return [...this.#roots].filter(([, root]) => hasFilters(this.#child(root, id))).map(([tenant]) => tenant)
  }

  /** Reconstructs the topic filter of a route list. */
  filterOf(list: number): string {
    let filter = (list & 1) === 1 ? '#' : ''
    let joined = filter !== ''
    for (let node = list >>> 1; ;) {
      const parent = this.#nodes.get(node, PARENT)
      if (parent === 0) return filter
      const level = this.#nodes.get(node, LEVEL)
      const text = level === 0 ? '+' : this.#levels.text(level)
      filter = joined ? `${text}/${filter}` : text
      joined = true
      node = parent
    }
  }

  /**
   * Finds the subscribed filters that match the topic, and returns their count. {@link matched} then holds the id of
   * each filter's list of subscriptions.
   *
   * @param levels the topic's levels as integer ids
   */
  match(tenant: TenantId, topic: string, levels: LevelBuffer): number {
    const root = this.#roots.get(tenant)
    if (root === undefined) return 0
    const nodes = this.#nodes
    const { ids, count } = levels
    // A leading wildcard does not match a topic that begins with `$` [MQTT-4.7.2-1].
    const reserved = topic.charCodeAt(0) === DOLLAR
    let found = 0
    let top = 0
    let node = root
    let depth = 0
    for (;;) {
      const wildcardsMatch = depth > 0 || !reserved
      if (found + 2 > this.matched.length) this.matched = grown(this.matched)
      if (wildcardsMatch && nodes.get(node, HASH_ROUTES) !== 0) this.matched[found++] = node * 2 + 1
      let next = 0
      if (depth === count) {
        if (nodes.get(node, ROUTES) !== 0) this.matched[found++] = node * 2
      } else {
        const level = ids[depth]!
        if (level !== 0 && nodes.get(node, CHILDREN) !== 0) next = this.#child(node, level)
        const plus = wildcardsMatch ? nodes.get(node, PLUS) : 0
        depth++
        if (next === 0) next = plus
        else if (plus !== 0) {
          if (top + 2 > this.#stack.length) this.#stack = grown(this.#stack)
          this.#stack[top++] = plus
          this.#stack[top++] = depth
        }
      }
      if (next !== 0) {
        node = next
      } else {
        if (top === 0) return found
        depth = this.#stack[--top]!
        node = this.#stack[--top]!
      }
    }
  }

  /** Returns the id of the list of subscriptions to a topic filter. Adds the filter to the trie if it is missing. */
  #listFor(tenant: TenantId, filter: string): number {
    const levels = this.#buffer
    const count = this.#levels.levelsOf(filter, levels)
    let node = this.#roots.get(tenant) ?? this.#addRoot(tenant)
    for (let i = 0; i < count; i++) {
      const start = levels.starts[i]!
      const end = levels.starts[i + 1]! - 1
      const code = end - start === 1 ? filter.charCodeAt(start) : 0
      if (code === HASH) return node * 2 + 1
      if (code === PLUS_SIGN) {
        node = this.#nodes.get(node, PLUS) || this.#addPlus(tenant, node)
        continue
      }
      const level = levels.ids[i]!
      const child = level === 0 ? 0 : this.#child(node, level)
      node = child !== 0 ? child : this.#addChild(tenant, node, this.#levels.acquire(filter, start, end))
    }
    return node * 2
  }

  /** Returns the id of the list of a tenant's subscriptions to `filter`, or 0 if the filter is not in the trie. */
  #findList(tenant: TenantId, filter: string): number {
    const levels = this.#buffer
    const count = this.#levels.levelsOf(filter, levels)
    let node = this.#roots.get(tenant) ?? 0
    for (let i = 0; i < count && node !== 0; i++) {
      const start = levels.starts[i]!
      const code = levels.starts[i + 1]! - start === 2 ? filter.charCodeAt(start) : 0
      if (code === HASH) return node * 2 + 1
      if (code === PLUS_SIGN) node = this.#nodes.get(node, PLUS)
      else node = levels.ids[i] === 0 ? 0 : this.#child(node, levels.ids[i]!)
    }
    return node * 2
  }

  #child(parent: number, level: number): number {
    const nodes = this.#nodes
    for (let id = this.#index.head(mix(parent, level)); id !== 0; id = nodes.get(id, CHAIN)) {
      if (nodes.get(id, PARENT) === parent && nodes.get(id, LEVEL) === level) return id
    }
    return 0
  }

  #addRoot(tenant: TenantId): number {
    const root = this.#nodes.alloc()
    this.#roots.set(tenant, root)
    this.#tenants.set(root, tenant)
    return root
  }

  #addPlus(tenant: TenantId, parent: number): number {
    this.memory.countLevel(tenant, null, 1)
    const node = this.#nodes.alloc()
    this.#nodes.set(node, PARENT, parent)
    this.#nodes.set(parent, PLUS, node)
    return node
  }

  /**
   * Adds a trie node for a topic level. The new node takes over the caller's reference to the interned string `level`,
   * so the caller must not release it.
   */
  #addChild(tenant: TenantId, parent: number, level: number): number {
    this.memory.countLevel(tenant, this.#levels.text(level), 1)
    const node = this.#nodes.alloc()
    this.#nodes.set(node, PARENT, parent)
    this.#nodes.set(node, LEVEL, level)
    this.#nodes.set(parent, CHILDREN, this.#nodes.get(parent, CHILDREN) + 1)
    this.#index.insert(mix(parent, level), node)
    return node
  }

  /** Frees a trie node, and then each of its ancestors, as long as they have no routes and no children. */
  #prune(tenant: TenantId, from: number): void {
    const nodes = this.#nodes
    let node = from
    while (
      nodes.get(node, ROUTES) === 0 &&
      nodes.get(node, HASH_ROUTES) === 0 &&
      nodes.get(node, PLUS) === 0 &&
      nodes.get(node, CHILDREN) === 0
    ) {
      const parent = nodes.get(node, PARENT)
      const level = nodes.get(node, LEVEL)
      if (parent === 0) {
        this.#roots.delete(this.#tenants.get(node)!)
        this.#tenants.delete(node)
        nodes.free(node)
        return
      }
      this.memory.countLevel(tenant, level === 0 ? null : this.#levels.text(level), -1)
      if (level === 0) nodes.set(parent, PLUS, 0)
      else {
        this.#index.remove(mix(parent, level), node)
        nodes.set(parent, CHILDREN, nodes.get(parent, CHILDREN) - 1)
        this.#levels.release(level)
      }
      nodes.free(node)
      node = parent
    }
  }

  #setHead(list: number, route: number): void {
    this.#nodes.set(list >>> 1, (list & 1) === 1 ? HASH_ROUTES : ROUTES, route)
  }
}

function grown(array: Int32Array<ArrayBuffer>): Int32Array<ArrayBuffer> {
  const larger = new Int32Array(array.length * 2)
  larger.set(array)
  return larger
}
