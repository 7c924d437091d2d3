import type { NodeId } from '../../domain/ids.ts'
import type { LinkKind } from '../contract.ts'

/** The write side of a connection between two nodes. It preserves order, but does not guarantee delivery. */
export interface Wire {
  /**
   * Sends a packet. The bytes may still be in use after the call returns, but no longer once the connection has closed.
   */
  write(bytes: Buffer): void
  /** Closes the connection, flushing earlier writes if that needs no waiting. No events follow. */
  close(): void
}

/** A connection that this node has opened to another node. */
export interface DialledWire extends Wire {
  /** Closes the connection and discards unsent data, which TCP would otherwise keep retransmitting for minutes. */
  reset(): void
}

/** A connection that another node has opened to this node. */
export interface AcceptedWire extends Wire {
  /**
   * Marks the connection as authenticated, so that it is not closed to enforce the limit on unauthenticated
   * connections.
   */
  proven?(): void
}

/** The events of a connection. None is emitted before the call that created the connection has returned. */
export interface WireEvents {
  packet(bytes: Buffer): void
  closed(reason: string): void
}

export interface DialEvents extends WireEvents {
  connected(): void
}

export interface DialTarget {
  node: NodeId
  address: string
  kind: LinkKind
}

/** Opens the connections between nodes. Production uses gRPC, and the simulator has its own implementation. */
export interface LinkTransport {
  dial(target: DialTarget, events: DialEvents): DialledWire
}

/** Handles an incoming connection and returns its event callbacks. */
export type AcceptWire = (wire: AcceptedWire) => WireEvents
