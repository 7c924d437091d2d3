import type { TenantId } from '../../domain/ids.ts'
import type { PresenceState } from '../../domain/presence.ts'

/** Publishes the presence states of the ranges that this node leads. */
export interface PresencePublisher {
  /** Called again with the same state until that is confirmed or superseded. */
  announce(change: PresenceChange): void
  /** Resolves when no state waits for its publication, or after `msMax`. */
  settled(msMax: number): Promise<void>
}

export interface PresenceChange {
  /** Identifies the client among those of all tenants. */
  name: string
  tenant: TenantId
  state: PresenceState
  /** How long an offline state is retained. */
  retentionSeconds: number
  /** Records that the state is retained and has been routed to its subscribers. */
  confirm(): void
}
