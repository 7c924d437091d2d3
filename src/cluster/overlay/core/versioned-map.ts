import { assert } from '../../../base/assert.ts'

/** One versioned key-value pair in the state that a node gossips about itself. */
export interface Entry {
  /**
   * The key under which the entry is gossiped. It is built by {@link memberKey} if the entry announces a service, and
   * by {@link plainKey} otherwise.
   */
  readonly key: string
  /** The entry's value, or null if the entry is a tombstone. */
  readonly value: Uint8Array | null
  /**
   * Each node numbers the writes to its own gossiped entries. This is the number of the write that produced this entry,
   * so it is unique among that node's entries.
   */
  readonly version: number
}

/**
 * Returns the gossip key under which a node records its membership in a service discovery group. The value is the
 * member's metadata.
 */
export function memberKey(agent: string): string {
  return `a${agent}`
}

export function plainKey(key: string): string {
  return `k${key}`
}

/**
 * Parses a key of a node's gossiped map into its name and its kind: a service discovery membership or a plain key.
 * Returns null if the key is invalid.
 */
export function parseKey(key: string): { kind: 'member' | 'key'; name: string } | null {
  if (key.length < 2) return null
  if (key[0] === 'a') return { kind: 'member', name: key.slice(1) }
  return key[0] === 'k' ? { kind: 'key', name: key.slice(1) } : null
}

/** Returns an upper bound on an entry's encoded size. */
export function entryBytes(entry: Entry): number {
  return Buffer.byteLength(entry.key) + (entry.value?.length ?? 0) + 16
}

/**
 * The key-value entries that one node gossips, including tombstones, ordered by version.
 *
 * A copy at version v holds exactly the entries last written at or before v. Updating that copy therefore takes only
 * the entries written after v. Purging tombstones also increments the version, so that copies at the same version are
 * identical.
 *
 * Source: van Renesse et al., "Efficient Reconciliation and Flow Control for Anti-Entropy Protocols" (Scuttlebutt),
 * 2008.
 */
export class VersionedMap {
  /**
   * The node's gossiped entries by key. The map iterates in ascending order of version, because a write always moves
   * its key to the end.
   */
  readonly #entries = new Map<string, Entry>()
  #version = 0
  /**
   * A deleted key stays in the gossiped entries as a tombstone until it is purged. All tombstones up to this version
   * have been purged.
   */
  purgedVersion = 0
  bytes = 0

  get version(): number {
    return this.#version
  }

  get size(): number {
    return this.#entries.size
  }

  get(key: string): Entry | undefined {
    return this.#entries.get(key)
  }

  /** Iterates over all entries, including tombstones. */
  values(): IterableIterator<Entry> {
    return this.#entries.values()
  }

  /** Stores an entry and returns the one that it replaces. */
  put(entry: Entry): Entry | undefined {
    assert(entry.version > this.#version, 'Entries must be put in the order of their versions')
    const previous = this.#entries.get(entry.key)
    if (previous !== undefined) {
      this.bytes -= entryBytes(previous)
      this.#entries.delete(entry.key)
    }
    this.#version = entry.version
    // Do not store a deletion marker (tombstone) that this node has already purged. A peer that still has the marker
    // may gossip it back to us.
    if (entry.value === null && entry.version <= this.purgedVersion) return previous
    this.#entries.set(entry.key, entry)
    this.bytes += entryBytes(entry)
    return previous
  }

  /** Records that this copy of another node's gossiped state is complete up to `version`. */
  advance(version: number): void {
    assert(version >= this.#version, 'Versions must not go back')
    this.#version = version
  }

  forget(upTo: number): void {
    if (upTo <= this.purgedVersion) return
    this.purgedVersion = upTo
    for (const entry of this.#entries.values()) {
      if (entry.version > upTo) break
      if (entry.value !== null) continue
      this.#entries.delete(entry.key)
      this.bytes -= entryBytes(entry)
    }
  }

  /** Iterates in order over the entries written after `version`. */
  *since(version: number): Generator<Entry> {
    for (const entry of this.#entries.values()) if (entry.version > version) yield entry
  }
}
