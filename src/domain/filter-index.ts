import { hasWildcard } from './topic.ts'

class Level<Item> {
  children: Map<string, Level<Item>> | null = null
  items: Set<Item> | null = null
}

/**
 * Finds the items whose topic filter matches a topic. Only filters with a wildcard are in its trie of levels. The null
 * filter matches every topic.
 */
export class FilterIndex<Item> {
  readonly #root = new Level<Item>()
  readonly #byFilter = new Map<string | null, Set<Item>>()

  /** The filter of all items, or null if they differ. */
  get commonFilter(): string | null {
    return this.#byFilter.size === 1 ? this.#byFilter.keys().next().value! : null
  }

  get isEmpty(): boolean {
    return this.#byFilter.size === 0
  }

  *items(): Iterable<Item> {
    for (const items of this.#byFilter.values()) yield* items
  }

  add(filter: string | null, item: Item): void {
    let items = this.#byFilter.get(filter)
    if (items === undefined) {
      this.#byFilter.set(filter, (items = new Set()))
      if (filter !== null && hasWildcard(filter)) this.#path(filter.split('/')).at(-1)!.items = items
    }
    items.add(item)
  }

  delete(filter: string | null, item: Item): void {
    const items = this.#byFilter.get(filter)
    if (!items?.delete(item) || items.size > 0) return
    this.#byFilter.delete(filter)
    if (filter === null || !hasWildcard(filter)) return
    const names = filter.split('/')
    const path = this.#path(names)
    path.at(-1)!.items = null
    for (let depth = names.length; depth > 0; depth--) {
      const { items: left, children } = path[depth]!
      if (left !== null || (children?.size ?? 0) > 0) return
      path[depth - 1]!.children!.delete(names[depth - 1]!)
    }
  }

  /** Returns the items of each matching filter. */
  match(topic: string): Set<Item>[] {
    const found: Set<Item>[] = []
    const collect = (items: Set<Item> | null | undefined) => items && found.push(items)
    collect(this.#byFilter.get(null))
    collect(this.#byFilter.get(topic))
    let levels = [this.#root]
    // A leading wildcard does not match a topic that begins with `$` [MQTT-4.7.2-1].
    let allowsWildcards = !topic.startsWith('$')
    for (const name of this.#root.children?.size ? topic.split('/') : []) {
      const below: Level<Item>[] = []
      for (const { children } of levels) {
        const literal = children?.get(name)
        if (literal !== undefined) below.push(literal)
        if (!allowsWildcards) continue
        const any = children?.get('+')
        if (any !== undefined) below.push(any)
        collect(children?.get('#')?.items)
      }
      if (below.length === 0) return found
      levels = below
      allowsWildcards = true
    }
    for (const { items, children } of levels) {
      collect(items)
      collect(children?.get('#')?.items)
    }
    return found
  }

  /** Returns the root and the level of each name, creating those that are missing. */
  #path(names: readonly string[]): Level<Item>[] {
    const path = [this.#root]
    for (const name of names) {
      const parent = path.at(-1)!
      parent.children ??= new Map()
      let level = parent.children.get(name)
      if (level === undefined) parent.children.set(name, (level = new Level()))
      path.push(level)
    }
    return path
  }
}
