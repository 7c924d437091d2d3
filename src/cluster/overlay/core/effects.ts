import type { HostId } from '../../../base/ids.ts'

export interface Now {
  /** Monotonic time, used for all timers. */
  readonly monotonicMs: number
  /** Milliseconds since 1970, used only for the timestamps and expiry of hints. */
  readonly wallMs: number
}

/** A local write. It must have passed {@link import('./overlay.ts').OverlayCore.refuses} first. */
export type Write =
  /** Joins an agent, or replaces this node's metadata in it. */
  | { type: 'join'; agent: string; metadata: Uint8Array }
  | { type: 'leave'; agent: string }
  | { type: 'set'; key: string; value: Uint8Array }
  | { type: 'delete'; key: string }
  | { type: 'set-hint'; key: string; value: Uint8Array; ttlMs: number }
  | { type: 'delete-hint'; key: string }

export type Input =
  /** Advances time. The driver sends it when `deadlineMs()` has been reached. */
  | { type: 'tick' }
  /**
   * The underlay reports the node as alive or suspect. A different `life` discards the entries of its previous process.
   */
  | { type: 'host-up'; host: HostId; life: number }
  /** The underlay reports the node as dead or left. */
  | { type: 'host-down'; host: HostId }
  | { type: 'payload'; from: HostId; payload: Uint8Array }
  | Write

/** Why a write is rejected: an invalid key, an oversized value, an invalid TTL, or the per-node limit. */
export type Refusal = 'key' | 'value' | 'ttl' | 'full'

export interface Payload {
  to: HostId
  bytes: Uint8Array
}

export type EntryEvent =
  | { type: 'member-joined'; agent: string; host: HostId; metadata: Uint8Array }
  | { type: 'member-changed'; agent: string; host: HostId; metadata: Uint8Array }
  /** The node left the agent, or it died, left the cluster or restarted. */
  | { type: 'member-left'; agent: string; host: HostId }
  | { type: 'key-set'; key: string; host: HostId; value: Uint8Array }
  | { type: 'key-deleted'; key: string; host: HostId }

export type HintEvent =
  | { type: 'hint-set'; key: string; value: Uint8Array; by: HostId }
  /** The hint was deleted, has expired, or was evicted. */
  | { type: 'hint-deleted'; key: string }

export type OverlayEvent = EntryEvent | HintEvent

export interface Ready {
  payloads: Payload[]
  /** The changes to report, including those from local writes. */
  events: OverlayEvent[]
}
