import { assert } from '../../../base/assert.ts'
import { Fifo } from '../../../base/collections/fifo.ts'
import type { NodeId } from '../../../domain/ids.ts'
import type { Position } from './message.ts'
import { NODE_BYTES_MAX, NODE_ENTRIES_MAX, TOMBSTONES_MAX, VERSION_LEAP_MAX, VERSION_MAX } from './options.ts'
import { Source } from './peer-state.ts'
import { type Entry, entryBytes } from './versioned-map.ts'

/** The key-value entries that this node publishes to the others by gossip. Only this node assigns versions to them. */
export class LocalState extends Source {
  readonly #keepMs: number
  readonly #deletions = new Fifo<{ version: number; atMs: number }>()

  constructor(host: NodeId, generation: number, keepMs: number) {
    super(host, generation)
    this.#keepMs = keepMs
  }

  get position(): Position {
    return { sourceId: this.sourceId, version: this.entries.version, resetTo: 0 }
  }

  /** True if writing this entry would exceed the limit on bytes or entries of one node's gossiped state. */
  isFull(key: string, value: Uint8Array): boolean {
    const { entries } = this
    const previous = entries.get(key)
    const bytes = entries.bytes - (previous === undefined ? 0 : entryBytes(previous))
    if (bytes + entryBytes({ key, value, version: 0 }) > NODE_BYTES_MAX) return true
    return previous === undefined && entries.size >= NODE_ENTRIES_MAX
  }

  /**
   * Writes an entry of this node's gossiped state, or deletes it if `value` is null. Returns the previous entry, or
   * null if the write changes nothing.
   */
  write(key: string, value: Uint8Array | null, nowMs: number): { previous: Entry | undefined } | null {
    const { entries } = this
    const old = entries.get(key)
    if (value === null && (old === undefined || old.value === null)) return null
    if (value !== null && old !== undefined && old.value !== null && Buffer.compare(value, old.value) === 0) return null
    assert(value === null || !this.isFull(key, value), 'A write that exceeds the limits must be refused earlier')
    const version = entries.version + 1
    const previous = entries.put({ key, value, version })
    if (value === null) this.#trackTombstone(version, nowMs)
    return { previous }
  }

  /**
   * Returns when the oldest tombstone (deleted key) in this node's gossiped state may be purged, or Infinity if there
   * are none.
   */
  deadlineMs(): number {
    const oldest = this.#deletions.peek()
    return oldest === undefined ? Number.POSITIVE_INFINITY : oldest.atMs + this.#keepMs
  }

  tick(nowMs: number): void {
    if (nowMs < this.deadlineMs()) return
    let upTo = 0
    while (nowMs >= this.deadlineMs()) upTo = this.#deletions.shift()!.version
    this.#purgeTombstones(upTo)
  }

  /**
   * Called when a peer reports a version of this node's gossiped state that is higher than this node's own version.
   * That peer would ignore all updates up to the reported version. So this node raises its own version above it, and
   * makes peers fetch the whole state again.
   *
   * Returns false, and does nothing, if `claimed` is not higher, or is so high that no peer would accept it.
   */
  refute(claimed: number): boolean {
    const { entries } = this
    if (claimed <= entries.version || claimed > entries.version + VERSION_LEAP_MAX) return false
    if (claimed + 1 > VERSION_MAX) return false
    entries.advance(claimed + 1)
    entries.forget(claimed + 1)
    while (this.#deletions.length > 0) this.#deletions.shift()
    return true
  }

  #trackTombstone(version: number, nowMs: number): void {
    this.#deletions.push({ version, atMs: nowMs })
    if (this.#deletions.length > TOMBSTONES_MAX) this.#purgeTombstones(this.#deletions.shift()!.version)
  }

  /**
   * Purges the tombstones of deleted gossip keys, up to version `upTo`. A purge changes the gossiped state, so it
   * increments the state's version as a write does. Two copies with the same version thus always hold the same entries.
   */
  #purgeTombstones(upTo: number): void {
    const { entries } = this
    if (upTo <= entries.purgedVersion) return
    entries.forget(upTo)
    entries.advance(entries.version + 1)
  }
}
