/** Lets one process accept connections and other processes serve them, as the workers of a node do. */

import type { HandleOrSocket } from '../../base/io/node-internals/handles.ts'
import type { CreditedAccept } from './credited-accept.ts'
import type { ListeningSocket } from './listening-socket.ts'

/** A newly accepted connection that is within the connection limits. */
export interface AcceptedConnection {
  /** The name of the listener that accepted it. */
  listener: string
  handle: HandleOrSocket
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

/** A listener of the main process, on whose socket the workers can accept connections themselves. */
export interface SharedListener {
  readonly name: string
  readonly socket: Pick<ListeningSocket, 'handle' | 'canPause' | 'addSpare' | 'pause' | 'resume'>
  /** Returns how many more connections the limits on their number and rate allow now. */
  capacity(): number
  /** Counts connections that a worker may accept towards those limits. */
  reserve(credit: number): void
  /** Ends a reservation. The accepted connections count as open until each is released. */
  settle(accepted: number, unused: number): void
  release(): void
}

export type SocketHandoff =
  /**
   * The mode of the listeners in a node's main process. They bind the ports, accept connections and apply the
   * connection limits. `dispatch` then chooses the process that serves each connection. `isFull` gets the node's open
   * connections, and returns true if those that are still in this process leave it no file descriptor for another.
   * `share` is called for each listener whose socket can be shared. `unshare` is called before that socket is closed to
   * be opened again, and resolves when no other process holds it.
   */
  | {
      role: 'accepts'
      dispatch(connection: AcceptedConnection): void
      isFull(open: number): boolean
      share(listener: SharedListener): void
      unshare(listener: string): Promise<void>
    }
  /**
   * Used in a worker process. Its listeners bind no port. They receive accepted connections through `adopt`, or accept
   * on credit. Each listener calls `register` once, and `notify` when the main process should get its update.
   */
  | { role: 'adopts'; register(listener: string, accept: CreditedAccept): void; notify(): void }
