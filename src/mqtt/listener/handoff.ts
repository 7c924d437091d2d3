/** Lets one process accept connections and other processes serve them, as the workers of a node do. */
import type { Handle } from './node-internals.ts'

/** A connection that has passed the connection limits and has not been read. */
export interface AcceptedConnection {
  /** The name of the listener that accepted it. */
  listener: string
  handle: Handle
  /** Serves the connection in this process. */
  serve(): void
  /** Stops counting the connection as open. Call it once when the connection has closed, unless `serve` was called. */
  release(): void
}

export type Handoff =
  /** The listeners bind their ports and apply the connection limits. `dispatch` decides where a connection is served. */
  | { role: 'accepts'; dispatch(connection: AcceptedConnection): void }
  /** The listeners bind no port and get their connections through `adopt`. `released` reports each closed one. */
  | { role: 'adopts'; released(listener: string): void }
