/**
 * The overlay's interface to the layers above. All methods are synchronous, and all data is an eventually consistent
 * hint. Byte arrays must not be modified.
 */

import type { HostId } from '../../base/ids.ts'
import type { Metadata } from '../underlay/index.ts'

/** A node that has joined an agent. */
export interface AgentMember {
  readonly host: HostId
  readonly metadata: Metadata
}

export type AgentEvent =
  | { type: 'joined'; member: AgentMember }
  | { type: 'changed'; member: AgentMember }
  /** The node left the agent, or it died, left the cluster or restarted. */
  | { type: 'left'; host: HostId }

/** A named group of nodes, used for service discovery. A node can be a member only once. */
export interface Agent {
  readonly name: string
  /** Adds this node to the agent, or replaces its metadata. The metadata may be at most 16 KiB. */
  join(metadata: Metadata): void
  /** Replaces this node's metadata. Throws if it has not joined. */
  update(metadata: Metadata): void
  leave(): void
  readonly joined: boolean
  /**
   * Returns the members sorted by node id, including this node if it has joined. The array is the same until the
   * membership changes.
   */
  members(): readonly AgentMember[]
  /**
   * Calls `watcher` for each change, after `members()` reflects it. The watcher must not throw. Returns a function that
   * removes it.
   */
  watch(watcher: (event: AgentEvent) => void): () => void
}

export interface KeyEntry {
  readonly host: HostId
  readonly key: string
  readonly value: Uint8Array
}

export type KeyEvent =
  | ({ type: 'set' } & KeyEntry)
  /** The key was deleted, or its owner died, left the cluster or restarted. */
  | { type: 'deleted'; host: HostId; key: string }

/**
 * Key-value pairs that each node publishes in its own namespace. They disappear when their owner dies, and it must set
 * them again after a restart.
 */
export interface Keys {
  /** Publishes a copy of the value. Limits: 256 bytes per key, 16 KiB per value, and 1 MiB and 8,192 keys per node. */
  set(key: string, value: Uint8Array): void
  delete(key: string): void
  /** Returns the value that a node has published under a key, or null. */
  get(host: HostId, key: string): Uint8Array | null
  entries(prefix: string): KeyEntry[]
  /**
   * Calls `watcher` for each change of a key with this prefix, including local ones. The watcher must not throw.
   * Returns a function that removes it.
   */
  watch(prefix: string, watcher: (event: KeyEvent) => void): () => void
}

export type HintEvent =
  | { type: 'set'; key: string; value: Uint8Array; by: HostId }
  /** The hint was deleted or has expired. */
  | { type: 'deleted'; key: string }

/** A map that all nodes can write. Conflicts are resolved by last writer wins, using hybrid logical timestamps. */
export interface Hints {
  /**
   * Sets a hint that expires after `ttlMs`, at most one hour. Set it again to keep it. Limits: 256 bytes per key and 1
   * KiB per value.
   */
  set(key: string, value: Uint8Array, ttlMs: number): void
  delete(key: string): void
  get(key: string): Uint8Array | null
  entries(prefix: string): { key: string; value: Uint8Array }[]
  watch(prefix: string, watcher: (event: HintEvent) => void): () => void
}
