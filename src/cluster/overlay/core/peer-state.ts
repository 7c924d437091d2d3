import type { NodeId } from '../../../domain/ids.ts'
import { hashText } from './hash.ts'
import type { Delta, Position } from './message.ts'
import { NODE_BYTES_MAX, NODE_ENTRIES_MAX, VERSION_LEAP_MAX } from './options.ts'
import { type Entry, entryBytes, VersionedMap } from './versioned-map.ts'

/**
 * Returns a 48-bit hash that serves as a short id for one incarnation of a node in gossip digests. A collision loses no
 * data, and only delays the updates from the two colliding nodes.
 */
export function sourceIdOf(host: NodeId, generation: number): number {
  const [a, b] = hashText(`${host} ${generation}`)
  return a * 2 ** 16 + (b & 0xffff)
}

/**
 * The key-value entries that one node process publishes by gossip, and how far they have been gossiped. This is the
 * base class for both this node's own entries and its copies of other nodes' entries.
 */
export abstract class Source {
  readonly host: NodeId
  readonly generation: number
  readonly sourceId: number
  /**
   * The key-value entries that one node (this one or a peer) publishes through gossip. They reflect all of that node's
   * writes up to `entries.version`, without gaps.
   */
  entries = new VersionedMap()
  abstract readonly position: Position
  /**
   * After these key-value entries change, their new version number is announced for several gossip rounds. This is the
   * number of rounds that remain.
   */
  rounds = 0

  constructor(host: NodeId, generation: number) {
    this.host = host
    this.generation = generation
    this.sourceId = sourceIdOf(host, generation)
  }
}

/**
 * A change to one of a node's gossiped key-value entries, with the entry before and after. Undefined means that the key
 * was absent.
 */
export interface Change {
  key: string
  previous: Entry | undefined
  entry: Entry | undefined
}

/** Why a batch of gossiped changes (a delta) was not applied. */
export type Rejection = 'stale' | 'gap' | 'refused'

/**
 * This node's copy of the key-value entries that a peer publishes through gossip. When the peer restarts, it gets a new
 * copy.
 *
 * The copy misses a deletion if the peer purges the tombstone before this node has received it. In that case this node
 * rebuilds the copy by fetching all entries again. Until that is complete, it keeps reading the old copy and gossiping
 * it to others.
 */
export class PeerState extends Source {
  /**
   * The highest version of the peer's gossiped state that this node has requested. It is not requested again before
   * `requestedUntilMs`. It starts at 1, so that the state of a newly seen peer is fetched.
   */
  requestedVersion = 1
  requestedUntilMs = 0
  #resync: { entries: VersionedMap; target: number } | null = null

  get position(): Position {
    const { sourceId } = this
    if (this.#resync === null) return { sourceId, version: this.entries.version, resetTo: 0 }
    return { sourceId, version: this.#resync.entries.version, resetTo: this.#resync.entries.purgedVersion }
  }

  /**
   * Applies a batch of gossiped changes to this node's copy of a peer's key-value entries, and returns the changes.
   * Returns no changes while the copy is being rebuilt from scratch, because readers see the old copy until that is
   * done.
   */
  apply(delta: Delta): Change[] | Rejection {
    if (delta.last > Math.max(this.entries.version, this.position.version) + VERSION_LEAP_MAX) return 'refused'
    const resync = this.#resync
    const contained =
      resync === null ? this.entries.version : Math.max(resync.entries.version, resync.entries.purgedVersion)
    if (delta.purgedVersion > contained) return this.#beginResync(delta)
    // While rebuilding our copy of a peer's gossiped state, ignore updates that are older than the deletions already
    // applied. Such an update can come from a lagging node, and could bring deleted keys back.
    if (resync !== null) return delta.last < resync.entries.purgedVersion ? 'stale' : this.#continueResync(delta)
    const changes = extend(this.entries, delta)
    if (typeof changes !== 'string') this.entries.forget(delta.purgedVersion)
    return changes
  }

  #beginResync(delta: Delta): Change[] | Rejection {
    if (delta.from !== 0) return 'gap'
    const entries = new VersionedMap()
    entries.purgedVersion = delta.purgedVersion
    const outcome = extend(entries, delta)
    if (typeof outcome === 'string') return outcome
    this.#resync = { entries, target: delta.last }
    return this.#finishResync()
  }

  #continueResync(delta: Delta): Change[] | Rejection {
    const { entries } = this.#resync!
    const outcome = extend(entries, delta)
    if (typeof outcome === 'string') return outcome
    if (delta.purgedVersion <= entries.version) entries.forget(delta.purgedVersion)
    return this.#finishResync()
  }

  /**
   * Finishes fetching all of a node's gossiped entries again: if the new copy is complete, it replaces the old one.
   * Returns the keys that differ between the two.
   */
  #finishResync(): Change[] {
    const { entries, target } = this.#resync!
    if (entries.version < target) return []
    const changes: Change[] = []
    for (const previous of this.entries.values()) {
      if (entries.get(previous.key) === undefined) changes.push({ key: previous.key, previous, entry: undefined })
    }
    for (const entry of entries.values()) {
      const previous = this.entries.get(entry.key)
      if (previous?.version !== entry.version) changes.push({ key: entry.key, previous, entry })
    }
    this.entries = entries
    this.#resync = null
    return changes
  }
}

/**
 * Builds a gossip delta: the entries that a peer lacks, given the version that it has reported in `position`. Returns
 * null if there is nothing that the peer can use.
 */
export function makeDelta(source: Source, position: Position, bytesMax: number): Delta | null {
  const { host, generation } = source
  const { version: last, purgedVersion } = source.entries
  if (last <= position.version || position.resetTo > last) return null
  const missed = position.version < purgedVersion && position.resetTo < purgedVersion
  const from = missed ? 0 : position.version
  const entries: Entry[] = []
  let to = last
  let bytes = 0
  for (const entry of source.entries.since(from)) {
    bytes += entryBytes(entry)
    if (bytes > bytesMax) {
      to = entries.at(-1)?.version ?? from
      break
    }
    entries.push(entry)
  }
  return to === from ? null : { type: 'delta', host, generation, from, to, last, purgedVersion, entries }
}

/**
 * Merges a gossip delta into `entries`, skipping the versions that it already has. Returns the changes, or why the
 * delta was rejected.
 */
function extend(entries: VersionedMap, delta: Delta): Change[] | Rejection {
  if (delta.from > entries.version) return 'gap'
  if (delta.to <= entries.version) return 'stale'
  const newEntries = delta.entries.filter((entry) => entry.version > entries.version)
  let { bytes, size } = entries
  for (const entry of newEntries) {
    const previous = entries.get(entry.key)
    bytes += entryBytes(entry) - (previous === undefined ? 0 : entryBytes(previous))
    if (previous === undefined) size++
  }
  if (bytes > NODE_BYTES_MAX || size > NODE_ENTRIES_MAX) return 'refused'
  const changes = newEntries.map((entry) => ({ key: entry.key, previous: entries.put(entry), entry }))
  entries.advance(delta.to)
  return changes
}
