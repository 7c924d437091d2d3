import type { RangeClient } from '../../kv/client/client.ts'
import type { Command, InboxQueryResult, Query, Response } from '../store/command.ts'

export type InboxRanges = RangeClient<Command, Response, Query, InboxQueryResult>

/** A component that delays writes in order to batch them. */
export interface DelayedWriter {
  /** Called by the scheduler's timer: proposes the writes that were delayed for batching. */
  tick(): void
}

/** The part of a session feed or group feed that the scheduler drives. */
export interface RunningFeed extends DelayedWriter {
  readonly name: string
  /** Pushes the entries that are ready and within the client's credit. */
  run(): void
}
