import { assert } from '../../../base/assert.ts'

/** One versioned key-value pair in the state that a node gossips about itself. */
export interface Entry {
  /**
   * The gossiped entry's key: a service discovery membership ({@link memberKey}) or an ordinary key ({@link plainKey}).
   */
  readonly key: string
  /** The entry's value, or null if the entry is a tombstone. */
  readonly value: Uint8Array | null
  /** The value of the owning node's write counter when it wrote this entry. Unique among that node's entries. */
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
   * The entries by key, in ascending order of version. Overwriting a key moves it to the end, which keeps that order.
   */
  readonly #entries = new Map<string, Entry>()
  #version = 0
  /** Tombstones with a version up to this one have been purged from the gossiped map. */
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
    // Do not store a tombstone that was already purged here. A peer that has not purged it yet may still send it.
    if (entry.value === null && entry.version <= this.purgedVersion) return previous
    this.#entries.set(entry.key, entry)
    this.bytes += entryBytes(entry)
    return previous
  }

  /** Records that this copy of a node's map has received all writes up to `version`. */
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
