import { unpooled } from '../../base/bytes/unpooled.ts'
import { type Handle, peerOf } from '../../base/io/node-internals/handles.ts'
import {
  type AdmissionControl,
  type Applicant,
  BUSY_CONNACK,
  type Claim,
  isPipelined,
  type LaneKey,
  peekConnect,
  type Ticket,
} from '../admission/index.ts'
import { readAll, readOnce, writeLast } from './bare-io.ts'
import { plainAddress } from './handshake.ts'

/** An accepted connection that has no transport yet. */
export interface BareConnection {
  handle: Handle
  /** The bytes that were already read from the handle, if any. */
  received: Buffer | null
}

/** The listener's part in admitting a connection. */
export interface HandleAcceptor {
  /** Starts the work that the connection waited for, and takes over its ticket. */
  begin(connection: BareConnection, ticket: Ticket): void
  /** Closes a connection on which no work was started. */
  discard(handle: Handle): void
  /** Logs an exception that the connection's input has caused, or throws it if the process must end. */
  onBug(error: unknown): void
}

/**
 * Holds a connection back as a bare handle until admission control lets it proceed. That is the cheapest way to wait:
 * the connection has no session objects and is not polled. Whether its client is still there is checked when its turn
 * comes.
 */
export class HandleApplicant implements Applicant {
  claim?: Claim
  readonly #connection: BareConnection
  readonly #admission: AdmissionControl
  readonly #acceptor: HandleAcceptor
  #ticket: Ticket | null = null
  #isVersion5 = false
  #expectsConnect = false

  constructor(connection: BareConnection, admission: AdmissionControl, acceptor: HandleAcceptor) {
    this.#connection = connection
    this.#admission = admission
    this.#acceptor = acceptor
  }

  /** Applies in the lane of the client's network. `expectsConnect` is true if its first bytes will be a plain CONNECT. */
  applyByAddress(listener: string, expectsConnect = false): void {
    this.#expectsConnect = expectsConnect
    this.claim = { clientId: null, address: this.#address() }
    this.#apply(this.#admission.lanes.ofAddress(listener, this.claim.address))
  }

  /**
   * Applies in the lane of the tenant that the connection's CONNECT names. Returns false, without applying, if that
   * packet has not arrived yet.
   */
  applyByTenant(listener: string): boolean {
    const connection = this.#connection
    this.#append(readOnce(connection.handle))
    const connect = this.#peek(peekConnect)
    if (connect === null) return false
    this.#isVersion5 = connect.version === 5
    this.claim = { clientId: connect.clientId, address: this.#address() }
    this.#apply(this.#admission.lanes.ofClaim(listener, connect.username, this.claim.address))
    return true
  }

  identify(): void {
    const connection = this.#connection
    if (!this.#expectsConnect || connection.received !== null) return
    this.#append(readOnce(connection.handle))
    const connect = this.#peek(peekConnect)
    if (connect !== null) this.claim = { clientId: connect.clientId, address: this.claim!.address }
  }

  onAdmitted(): boolean {
    const connection = this.#connection
    const { bytes, isClosed } = readAll(connection.handle)
    this.#append(bytes)
    // A client may send CONNECT, PUBLISH and DISCONNECT and close without reading. It has not given up.
    if (isClosed && !this.#peek(isPipelined)) {
      this.#admission.end(this.#ticket!)
      this.#acceptor.discard(connection.handle)
      return false
    }
    this.#acceptor.begin(connection, this.#ticket!)
    return true
  }

  onRefused(): void {
    const { handle } = this.#connection
    if (this.#isVersion5) writeLast(handle, BUSY_CONNACK)
    this.#acceptor.discard(handle)
  }

  #apply(lane: LaneKey): void {
    const connection = this.#connection
    const ticket = (this.#ticket = this.#admission.enter(this, lane, connection.received?.length ?? 0))
    if (ticket.phase !== 'waiting') this.#acceptor.begin(connection, ticket)
  }

  /** Inspects the input so far. Returns null if there is none, or after a bug, which leaves the client unidentified. */
  #peek<Result>(inspect: (received: Buffer) => Result): Result | null {
    const { received } = this.#connection
    try {
      return received && inspect(received)
    } catch (error) {
      this.#acceptor.onBug(error)
      return null
    }
  }

  #address(): string {
    return plainAddress(peerOf(this.#connection.handle).address)
  }

  #append(bytes: Buffer): void {
    const connection = this.#connection
    if (bytes.length > 0)
      connection.received = unpooled(Buffer.concat(connection.received ? [connection.received, bytes] : [bytes]))
  }
}
