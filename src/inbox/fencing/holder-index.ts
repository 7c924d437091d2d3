import type { Bounds } from '../../kv/engine/engine.ts'
import { nameOf } from '../store/schema.ts'
import type { Holder } from './store/holders.ts'

/** The inboxes that one incarnation of a node serves. */
export interface HeldInboxes extends Holder {
  readonly names: ReadonlySet<string>
}

interface Entry extends Holder {
  readonly names: Set<string>
  /** The list of only this entry. All its sessions share it, so that a session allocates no list. */
  readonly alone: readonly Entry[]
}

/**
 * Lists, for each node incarnation, the sessions and shared groups that it serves in this node's replicas. It is kept
 * in memory, so an attach writes nothing for it, and offline sessions take no space in it.
 *
 * It may list an inbox that the node no longer serves, because a command that is proposed from it checks the stored
 * record. It must not omit one, except while the scan of a newly opened replica is running.
 */
export class HolderIndex {
  readonly #byNode = new Map<string, Entry[]>()
  readonly #byInbox = new Map<string, readonly Entry[]>()

  /** The number of listed inboxes. */
  get size(): number {
    return this.#byInbox.size
  }

  /** Replaces an inbox's holders, after a command has changed them. */
  set(name: string, holders: readonly Holder[]): void {
    this.#delete(name)
    this.add(name, holders)
  }

  /** Adds holders that a scan has found. It removes none, because the scan's snapshot may be older than the index. */
  add(name: string, holders: readonly Holder[]): void {
    for (const holder of holders) {
      const entry = this.#entryOf(holder)
      const known = this.#byInbox.get(name)
      if (known?.includes(entry)) continue
      entry.names.add(name)
      this.#byInbox.set(name, known === undefined ? entry.alone : [...known, entry])
    }
  }

  /** Removes the inboxes of a replica that has closed. */
  deleteWithin(bounds: Bounds): void {
    for (const name of namesWithin(this.#byInbox.keys(), bounds)) this.#delete(name)
  }

  of(node: string): readonly HeldInboxes[] {
    return this.#byNode.get(node) ?? []
  }

  all(): HeldInboxes[] {
    return [...this.#byNode.values()].flat()
  }

  #entryOf({ node, nodeIncarnation }: Holder): Entry {
    const entries = this.#byNode.get(node) ?? []
    for (const entry of entries) if (entry.nodeIncarnation === nodeIncarnation) return entry
    const alone: Entry[] = []
    const entry: Entry = { node, nodeIncarnation, names: new Set(), alone }
    alone.push(entry)
    this.#byNode.set(node, [...entries, entry])
    return entry
  }

  #delete(name: string): void {
    const entries = this.#byInbox.get(name)
    if (entries === undefined) return
    this.#byInbox.delete(name)
    for (const entry of entries) {
      entry.names.delete(name)
      if (entry.names.size > 0) continue
      const others = this.#byNode.get(entry.node)!.filter((other) => other !== entry)
      if (others.length > 0) this.#byNode.set(entry.node, others)
      else this.#byNode.delete(entry.node)
    }
  }
}

/** Yields the names whose keys are within `bounds`. A name has one character per byte, so it sorts like its key. */
export function* namesWithin(names: Iterable<string>, { start, end }: Bounds): Generator<string> {
  const first = start === undefined ? '' : nameOf(start)
  const limit = end === undefined ? null : nameOf(end)
  for (const name of names) if (name >= first && (limit === null || name < limit)) yield name
}
