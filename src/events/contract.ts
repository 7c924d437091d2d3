/** These types are part of the public API, `flockmq/plugin`. */
import type { TenantId } from '../domain/ids.ts'
import type { EventType } from './catalogue.ts'

/** An event about a client or a message. The types are listed in docs/reference/events.md. */
export interface BrokerEvent {
  type: EventType
  tenant: TenantId
  clientId: string
  /** When the event occurred, as Unix time in ms. */
  timeMs: number
  reasonCode: number
  detail: Readonly<Record<string, string | number | boolean>>
}

/** Receives events. It must not throw or block. */
export interface EventPlugin {
  readonly name: string
  /** The event types to receive; null for all. */
  readonly types: readonly string[] | null
  report(event: BrokerEvent): void
  stop?(): Promise<void>
}
