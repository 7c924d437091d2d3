/**
 * The public interface of the overlay, which replicates small amounts of state between nodes by gossip. All methods are
 * synchronous, and all data is only eventually consistent. Callers must not modify the byte arrays.
 */

import type { NodeId } from '../../domain/ids.ts'
import type { Metadata } from '../underlay/index.ts'
import type { KeyView } from './core/overlay.ts'

/** A member of a service discovery group (called an agent): the node that joined, and its metadata. */
export interface AgentMember {
  readonly host: NodeId
  readonly metadata: Metadata
}

export type AgentEvent =
  | { type: 'joined'; member: AgentMember }
  | { type: 'changed'; member: AgentMember }
  /** A node is no longer a member of this service discovery group: it withdrew, died, restarted or left the cluster. */
  | { type: 'left'; host: NodeId }

/** A named group of nodes, used for service discovery. A node can be a member only once. */
export interface Agent {
  readonly name: string
  /**
   * Adds this node to the service discovery group, or replaces its metadata there. The metadata may be at most 16 KiB.
   */
  join(metadata: Metadata): void
  /** Replaces this node's metadata in the service discovery group. Throws if the node has not joined the group. */
  update(metadata: Metadata): void
  leave(): void
  readonly joined: boolean
  /**
   * Returns the members of the service discovery group sorted by node id, including this node if it has joined. The
   * same array is returned until the membership changes.
   */
  members(): readonly AgentMember[]
  /**
   * Calls `watcher` for each change to the members of this service discovery group, after `members()` reflects the
   * change. The watcher must not throw. Returns a function that removes the watcher.
   */
  watch(watcher: (event: AgentEvent) => void): () => void
}

export type KeyEntry = KeyView

export type KeyEvent =
  | ({ type: 'set' } & KeyEntry)
  /** A gossiped key was deleted, or the node that published it died, left the cluster or restarted. */
  | { type: 'deleted'; host: NodeId; key: string }

/**
 * Key-value pairs that each node publishes in its own namespace. They disappear when their owner dies, and it must set
 * them again after a restart.
 */
export interface Keys {
  /**
   * Publishes a copy of the value to all nodes by gossip. Limits: 256 bytes per key, 16 KiB per value, and 1 MiB and
   * 8,192 keys per node.
   */
  set(key: string, value: Uint8Array): void
  delete(key: string): void
  /** Returns the value that a node has published under a key, or null. */
  get(host: NodeId, key: string): Uint8Array | null
  entries(prefix: string): KeyEntry[]
  /**
   * Calls `watcher` for each change of a key with this prefix, including local ones. The watcher must not throw.
   * Returns a function that removes it.
   */
  watch(prefix: string, watcher: (event: KeyEvent) => void): () => void
}

export type HintEvent =
  | { type: 'set'; key: string; value: Uint8Array; by: NodeId }
  /** An entry of the cluster-wide gossiped map was deleted or has expired. */
  | { type: 'deleted'; key: string }

/**
 * A gossiped key-value map that all nodes can write. Its entries, called hints, expire. Conflicts are resolved by last
 * writer wins, using hybrid logical timestamps.
 */
export interface Hints {
  /**
   * Writes an entry that expires after `ttlMs`, which is at most one hour. Write it again to keep it longer. Limits:
   * 256 bytes per key and 1 KiB per value.
   */
  set(key: string, value: Uint8Array, ttlMs: number): void
  delete(key: string): void
  get(key: string): Uint8Array | null
  entries(prefix: string): { key: string; value: Uint8Array }[]
  watch(prefix: string, watcher: (event: HintEvent) => void): () => void
}
