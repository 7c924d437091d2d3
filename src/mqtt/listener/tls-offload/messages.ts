/**
 * Control messages between a node and the child process that terminates TLS for it. They need no versioning, because
 * `Offload` ensures that both run the same build.
 */
import type { Credentials } from '../certificates.ts'
import type { ListenerOptions, StageContext } from '../contract.ts'
import type { HandshakeFailure, Origin } from '../handshake.ts'

/**
 * The file descriptor, in the TLS child process, of the pipe that carries client data. Descriptor 3 is Node's IPC
 * channel.
 */
export const CHANNEL_FD = 4

/** The configuration of a TLS listener. A new object is created when its certificates change. */
export interface Port {
  options: ListenerOptions
  context: Omit<StageContext, 'clock' | 'scheduler'>
  credentials: Credentials
}

/** A command from the node to its TLS child process, sent over Node's IPC channel, which can transfer a socket. */
export type TlsProcessCommand =
  /**
   * Configures a listener in the TLS child process. Sent before the listener's first client and after each certificate
   * change.
   */
  | { type: 'port'; port: string }
  /**
   * Hands a newly accepted client to the TLS process, with its socket. `acceptedAt` is the time of the accept, from
   * {@link machineMs}. `received` holds the bytes that the node has already read, in base64.
   */
  | { type: 'client'; id: number; listener: string; acceptedAt: number; received: string }

/**
 * A control message between the node and the child process that terminates TLS for it, sent over the pipe that carries
 * client data. Its stream id names the client connection that it concerns, or is 0 for none.
 */
export type TlsControlMessage =
  /** Reports that a handshake has left the child's queues, and waits for its client. */
  | { type: 'started' }
  /**
   * Reports from the TLS child process to the node that a client's handshake has succeeded and its data can now flow.
   */
  | ({ type: 'opened' } & Omit<Origin, 'acceptedAtMs'>)
  | { type: 'failed'; failure: HandshakeFailure; remoteAddress: string; reason: string | null }
  /**
   * Checks that the TLS child process is alive. It is the only control message that the node sends on the data channel.
   */
  | { type: 'ping' }
  | { type: 'pong'; residentBytes: number }

export function encodePort(port: Port): string {
  return JSON.stringify(port)
}

export function decodePort(text: string): Port {
  return JSON.parse(text, (_key, value) => (value?.type === 'Buffer' ? Buffer.from(value.data) : value))
}

/** The machine's monotonic clock in ms. Unlike `performance.now`, it has the same origin in every process. */
export function machineMs(): number {
  return Number(process.hrtime.bigint() / 1_000n) / 1_000
}
