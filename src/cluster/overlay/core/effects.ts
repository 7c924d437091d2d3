import type { NodeId } from '../../../domain/ids.ts'

export interface Now {
  /** Monotonic time in ms, used for all timers. */
  readonly monotonicMs: number
  /** Milliseconds since 1970, used only for timestamps and expiry in the shared last-writer-wins map. */
  readonly wallMs: number
}

/**
 * A write by the local node to the gossiped state. The caller must first check with `OverlayCore.refuses` that the
 * write is allowed.
 */
export type Write =
  /** Adds this node to a service discovery group (an agent), or replaces its metadata in that group. */
  | { type: 'join'; agent: string; metadata: Uint8Array }
  | { type: 'leave'; agent: string }
  | { type: 'set'; key: string; value: Uint8Array }
  | { type: 'delete'; key: string }
  | { type: 'set-hint'; key: string; value: Uint8Array; ttlMs: number }
  | { type: 'delete-hint'; key: string }

export type Input =
  /** Runs the gossip state machine's due timers. The driver sends this input when `deadlineMs()` has been reached. */
  | { type: 'tick' }
  /**
   * SWIM reports the node as alive or suspect. A changed `generation` means that the node has restarted, so the state
   * that it gossiped earlier is discarded.
   */
  | { type: 'host-up'; host: NodeId; generation: number }
  /** SWIM reports that the node is dead or has left the cluster. */
  | { type: 'host-down'; host: NodeId }
  | { type: 'payload'; from: NodeId; payload: Uint8Array }
  | Write

/**
 * Why a write to the gossiped state is rejected: an invalid key, an oversized value, an invalid TTL, or this node's
 * state has reached its limit.
 */
export type Refusal = 'key' | 'value' | 'ttl' | 'full'

export interface Payload {
  to: NodeId
  bytes: Uint8Array
}

export type EntryEvent =
  | { type: 'member-joined'; agent: string; host: NodeId; metadata: Uint8Array }
  | { type: 'member-changed'; agent: string; host: NodeId; metadata: Uint8Array }
  /**
   * The node is no longer in the service discovery group, because it left the group, died, left the cluster or
   * restarted.
   */
  | { type: 'member-left'; agent: string; host: NodeId }
  | { type: 'key-set'; key: string; host: NodeId; value: Uint8Array }
  | { type: 'key-deleted'; key: string; host: NodeId }

export type HintEvent =
  | { type: 'hint-set'; key: string; value: Uint8Array; by: NodeId }
  /** An entry of the shared last-writer-wins map was deleted, has expired, or was evicted. */
  | { type: 'hint-deleted'; key: string }

export type OverlayEvent = EntryEvent | HintEvent

export interface Ready {
  payloads: Payload[]
  /** The changes to the gossiped state, including those made by this node. The caller passes them on to listeners. */
  events: OverlayEvent[]
}
