import type { Claim } from './preferred-clients.ts'
import type { Lane, LaneKey, Queued } from './wait-queue.ts'

/** An arrival stops counting after waiting this long for its client, so that silent clients cannot keep others out. */
const CLIENT_MS_MAX = 500
/** An arrival stops counting after waiting this long for the broker, so that one unavailable range blocks no others. */
export const BROKER_MS_MAX = 3_000
/** A client has arrived after this many responses, which is enough for a SUBSCRIBE and a PUBLISH. */
const FIRST_RESPONSES = 3

/** A connection that waits for admission. */
export interface Applicant {
  /** Who the client seems to be. Without it, the connection is never preferred. */
  readonly claim?: Claim
  /** Adds the client id to the claim, if the CONNECT has arrived during the wait. */
  identify?(): void
  /** The connection may proceed. Returns false if its client turns out to have gone. */
  onAdmitted(waitedMs: number): boolean
  /** The connection must be closed, because it has waited too long or too many wait. Its ticket has ended. */
  onRefused(): void
}

/** A client that has just received its CONNACK. */
export interface ArrivingClient {
  /** Whether the broker has not finished a request of the client. */
  readonly hasPendingRequests: boolean
  readonly writtenBytes: number
  /** The client's ticket has ended. */
  onArrived(): void
}

export type Progress =
  /** The broker is working for the client. */
  | 'pending'
  /** The client has its CONNACK, and may still send its first requests. */
  | 'idle'
  | 'arrived'
  /** The client is slow to complete its handshake. */
  | 'slow-client'
  /** The broker is slow to start the TLS handshake, or to accept the CONNECT. */
  | 'stalled'

/** One connection's way through admission control: its wait, and then its arrival. */
export class Ticket implements Queued<Ticket> {
  phase: 'waiting' | 'handshake' | 'connect' | 'open' | 'ended' = 'waiting'
  readonly key: LaneKey
  readonly bytes: number
  /** When the current phase began. */
  sinceMs: number
  lane: Lane<Ticket> | null = null
  older: Ticket | null = null
  newer: Ticket | null = null
  applicant: Applicant | null = null
  #client: ArrivingClient | null = null
  #writtenBytes = 0
  #responses = 0
  /** When the client got its last response. Only the time since then is the client's delay. */
  #respondedAtMs = 0

  constructor(key: LaneKey, bytes: number, nowMs: number) {
    this.key = key
    this.bytes = bytes
    this.sinceMs = nowMs
  }

  open(client: ArrivingClient, nowMs: number): void {
    this.phase = 'open'
    this.sinceMs = this.#respondedAtMs = nowMs
    this.#client = client
  }

  /**
   * Checks how far an admitted connection has come. Polling, rather than a callback for each response, keeps admission
   * control off the path of messages.
   */
  poll(nowMs: number): Progress {
    const ms = nowMs - this.sinceMs
    const client = this.#client
    if (this.phase === 'handshake') return ms < CLIENT_MS_MAX ? 'pending' : 'slow-client'
    if (client === null) return ms < BROKER_MS_MAX ? 'pending' : 'stalled'
    const { writtenBytes, hasPendingRequests } = client
    if (writtenBytes !== this.#writtenBytes) {
      this.#writtenBytes = writtenBytes
      this.#responses++
      this.#respondedAtMs = nowMs
    }
    if (this.#responses >= FIRST_RESPONSES || ms >= BROKER_MS_MAX) return 'arrived'
    if (hasPendingRequests) return 'pending'
    return nowMs - this.#respondedAtMs < CLIENT_MS_MAX ? 'idle' : 'arrived'
  }

  /** Drops the references to the connection, so that it can be collected while it is young. */
  close(): void {
    this.phase = 'ended'
    this.#client?.onArrived()
    this.#client = null
    this.applicant = null
  }
}
