/** Lets one process accept connections and other processes serve them, as the workers of a node do. */
import type { Handle } from './node-internals.ts'

/** A newly accepted connection that is within the connection limits. */
export interface AcceptedConnection {
  /** The name of the listener that accepted it. */
  listener: string
  handle: Handle
  /** The bytes that were already read from the handle, if any. */
  received: Buffer | null
  /** Reports that the connection has left this process, so that the next one can be admitted. */
  sent(): void
  /** Serves the connection in this process. */
  serve(): void
  /**
   * Stops counting the connection towards the connection limits. Call it only if the connection was handed to another
   * process: once, after it has closed there. Do not call it if this process handles the connection through `serve`.
   */
  release(): void
}

export type Handoff =
  /**
   * The mode of the listeners in a node's main process. They bind the ports, accept connections and apply the
   * connection limits. `dispatch` then chooses the process that serves each connection. `isFull` gets the node's open
   * connections, and returns true if those that are still in this process leave it no file descriptor for another.
   */
  | { role: 'accepts'; dispatch(connection: AcceptedConnection): void; isFull(open: number): boolean }
  /**
   * Used in a worker process. Its listeners bind no port, and receive accepted connections through `adopt`. `released`
   * is called when such a connection closes.
   */
  | { role: 'adopts'; released(listener: string): void }
