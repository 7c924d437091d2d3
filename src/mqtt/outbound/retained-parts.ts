import type { Client } from '../connection/client-info.ts'
import type { WriteBuffer } from '../connection/write-buffer.ts'
import type { Dependencies } from '../dependencies.ts'
import type { Outbound } from '../session/outbound.ts'
import type { SendOrder } from './send-order.ts'

export type RetainedDependencies = Dependencies<
  'clock' | 'defer' | 'events' | 'inbox' | 'retain' | 'router' | 'scheduler'
>

/** What a connection's `RetainedStream` shares with its scans. */
export interface RetainedParts {
  readonly client: Client
  readonly target: RetainedTarget
  readonly filters: SubscribedFilters
  readonly deps: RetainedDependencies
  readonly order: SendOrder
}

/** The sending side of a client's connection, to which retained messages are written. */
export interface RetainedTarget {
  readonly outbound: Pick<Outbound, 'sendMessage'>
  readonly output: Readonly<WriteBuffer>
  readonly outputBytesMax: number
  /**
   * Called when the stream has nothing left to do, and can be dropped. Until then, every message of the client's own
   * subscriptions must go through its order, or through `deliverEntry`.
   */
  retainedEnded(stream: RetainedParts): void
  /** Delivers the pending broadcasts, which a retained message must not overtake. */
  catchUp(): void
}

/** The topic filters to which a client is currently subscribed. */
export interface SubscribedFilters {
  has(filter: string): boolean
  list(): readonly { filter: string }[]
  /** For a persistent session: stores that the client has the retained messages of this filter. */
  confirm?(filter: string): void
  /** For a persistent session: whether its queue has entries that are not delivered yet. */
  readonly hasBacklog?: boolean
  /** For a persistent session: whether its feed has postponed delivered entries. */
  readonly hasPostponed?: boolean
}
