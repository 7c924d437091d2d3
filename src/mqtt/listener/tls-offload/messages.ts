/** What a node and its TLS process tell each other beside the bytes of connections. Both are of one build: see `Offload`. */
import type { Credentials } from '../certificates.ts'
import type { ListenerOptions, StageContext } from '../contract.ts'
import type { HandshakeFailure, Origin } from '../handshake.ts'

/** The process's descriptor of the channel; 3 carries the orders. */
export const CHANNEL_FD = 4

/** A listener with TLS: another object when its certificates have changed. */
export interface Port {
  options: ListenerOptions
  limits: Omit<StageContext, 'clock'>
  credentials: Credentials
}

/** From the node, over Node's own IPC, which can carry a socket. */
export type Order =
  /** Before the first client of that listener, and after a change. */
  | { type: 'port'; port: string }
  /** With its handle, unread. `acceptedAt` is a reading of {@link machineMs}. */
  | { type: 'client'; id: number; listener: string; acceptedAt: number }

/** Over the channel, with the id of a client, or 0. */
export type Note =
  /** Its stream is open from here on. */
  | ({ type: 'opened' } & Omit<Origin, 'acceptedAtMs'>)
  | { type: 'failed'; failure: HandshakeFailure; remoteAddress: string; reason: string | null }
  /** From the node, all that it tells here. */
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
