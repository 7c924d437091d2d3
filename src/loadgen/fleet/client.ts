import type { Duplex } from 'node:stream'
import { TLSSocket } from 'node:tls'
import { reasonOfReturnCode } from '../../mqtt/codec/reason.ts'
import {
  CONNACK,
  type ConnectOptions,
  disconnectPacket,
  encodeConnect,
  encodeSubscribe,
  PINGRESP,
  pingPacket,
  type Received,
  refusedCode,
  SUBACK,
  scan,
} from '../codec.ts'
import { describeCode } from '../link.ts'
import type { Dialer } from './dialer.ts'
import type { FleetSpec } from './spec.ts'

const DISCONNECT = 14
/** With MQTT 5, a session that the cleanup misses expires after this time. */
const SESSION_EXPIRY_SECONDS = 3600
/** Errors that mean that this machine, and not the broker, has run out of ports or file descriptors. */
const LOCAL_ERRORS = /EADDRNOTAVAIL|EADDRINUSE|EMFILE|ENFILE/
/** The minimum pause after a local error, because an immediate retry would only fail again. */
const LOCAL_ERROR_PAUSE_MS = 1000

/** Why a connection ended: a late reply, a lack of local resources, or anything that the broker or the network did. */
export type Failure = 'timeout' | 'local' | 'remote'

/** What a client puts into its CONNECT. A user name and password replace those of the broker. */
export type Session = Pick<ConnectOptions, 'clientId' | 'clean' | 'will' | 'username' | 'password'>

/**
 * An MQTT client that connects, subscribes, and after any failure pauses and tries the next broker. It has one timer,
 * and waits for at most one reply at a time.
 */
export abstract class ReconnectingClient implements Received {
  protected readonly spec: FleetSpec
  protected readonly index: number
  protected sessionPresent = false
  /** The index of the broker of the last attempt. */
  protected broker = 0
  /** The bytes that the offsets passed to `onPublish` refer to. */
  protected bytes: Buffer | null = null
  readonly #dialers: readonly Dialer[]
  #attempts = 0
  #socket: Duplex | null = null
  #timer: NodeJS.Timeout | undefined
  /** The type of the packet that the client waits for, or 0. */
  #awaited = 0
  /** The start of an incomplete packet. */
  #carry: Buffer | null = null
  #tlsSession: Buffer | undefined
  #keepAliveMs = 0
  #isStopped = false

  constructor(spec: FleetSpec, dialers: readonly Dialer[], index: number) {
    this.spec = spec
    this.#dialers = dialers
    this.index = index
  }

  protected abstract session(): Session
  protected abstract filters(): string[]
  protected abstract onSubscribed(): void
  /** Called after a PINGRESP, and when the time passed to `idle` has elapsed. */
  protected abstract onIdle(): void
  protected abstract onFailure(failure: Failure, reason: string): void
  /** Called after the last packet of each read. */
  protected onReadEnd(): void {}
  abstract onPublish(head: number, packetId: number, payload: number, end: number): void
  onAck(_type: number, _packetId: number, _failed: boolean): void {}

  async connect(): Promise<void> {
    this.broker = (this.index + this.#attempts++) % this.#dialers.length
    const dialer = this.#dialers[this.broker]!
    const socket = await dialer.dial(
      this.index,
      (bytes, length) => this.#onBytes(socket, bytes, length),
      this.#tlsSession,
    )
    if (this.spec.resumeTls) {
      socket.on('session', (session: Buffer) => {
        this.#tlsSession = session
      })
    }
    socket.on('error', (error: NodeJS.ErrnoException) => {
      if (this.#socket !== socket) return
      const reason = error.code ?? error.message
      this.fail(LOCAL_ERRORS.test(reason) ? 'local' : 'remote', reason)
    })
    if (this.#isStopped) return void socket.destroy()
    socket.on('close', () => this.#socket === socket && this.fail('remote', 'closed by the broker'))
    this.#socket = socket
    this.#keepAliveMs = dialer.login.keepAliveSeconds * 1000
    const session = this.session()
    const sessionExpirySeconds = session.clean ? 0 : SESSION_EXPIRY_SECONDS
    this.request(
      encodeConnect({ version: this.spec.version, sessionExpirySeconds, ...dialer.login, ...session }),
      CONNACK,
    )
  }

  /**
   * Closes the connection permanently. Resolves when the socket is closed.
   * @param isGraceful whether to send DISCONNECT, which discards the will
   */
  stop(isGraceful: boolean): Promise<void> {
    this.#isStopped = true
    const socket = this.#release()
    if (socket === null || socket.closed) return Promise.resolve()
    // Unsent bytes mean that the connection is not open yet, or that the broker does not read it.
    if (isGraceful && socket.writable && socket.writableLength === 0) socket.end(disconnectPacket)
    else socket.destroy()
    return new Promise((resolve) => socket.once('close', () => resolve()))
  }

  onControl(type: number, body: number, end: number): void {
    const bytes = this.bytes!
    if (type === DISCONNECT) this.fail('remote', `DISCONNECT ${describeCode(body < end ? bytes[body]! : 0)}`)
    else if (!this.takeReply(type)) return
    else if (type === CONNACK) this.#onConnack(bytes[body]!, bytes[body + 1]!)
    else if (type === SUBACK) this.#onSuback(refusedCode(bytes, body, end, this.spec.version === 5))
    else this.onIdle()
  }

  protected get isTlsResumed(): boolean {
    return this.#socket instanceof TLSSocket && this.#socket.isSessionReused()
  }

  protected write(packet: Uint8Array): void {
    this.#socket?.write(packet)
  }

  /** Sends a packet, and fails unless a packet of type `reply` arrives in time. */
  protected request(packet: Uint8Array, reply: number): void {
    this.write(packet)
    this.#awaited = reply
    this.#setTimer(this.spec.timeoutSeconds * 1000, () => this.fail('timeout', 'timed out'))
  }

  /** Returns true if the client waited for a packet of this type, and ends the wait. */
  protected takeReply(type: number): boolean {
    if (type !== this.#awaited) return false
    this.#awaited = 0
    return true
  }

  /** Calls `onIdle` after `ms`, or after a ping if the keep-alive elapses first. */
  protected idle(ms: number): void {
    const keepAliveMs = this.#keepAliveMs
    if (keepAliveMs > 0 && ms > keepAliveMs) this.#setTimer(keepAliveMs, () => this.request(pingPacket, PINGRESP))
    else if (Number.isFinite(ms)) this.#setTimer(ms, () => this.onIdle())
    else clearTimeout(this.#timer)
  }

  /** Closes the connection without DISCONNECT, and schedules the next attempt. */
  protected fail(failure: Failure, reason: string): void {
    if (this.#socket === null) return
    this.#release()?.destroy()
    this.onFailure(failure, reason)
    const pauseMs = this.spec.retryPauseSeconds * (200 + 800 * Math.random())
    this.#setTimer(Math.max(pauseMs, failure === 'local' ? LOCAL_ERROR_PAUSE_MS : 0), () => void this.connect())
  }

  #onConnack(flags: number, code: number): void {
    this.sessionPresent = (flags & 1) === 1
    if (code === 0) this.request(encodeSubscribe(this.spec.version, 1, this.filters(), 1), SUBACK)
    else this.fail('remote', `CONNACK ${describeCode(code, reasonOfReturnCode(code) ?? code)}`)
  }

  #onSuback(refusal: number): void {
    if (refusal === 0) this.onSubscribed()
    else this.fail('remote', `SUBACK ${describeCode(refusal)}`)
  }

  #onBytes(socket: Duplex, read: Buffer, length: number): void {
    if (this.#socket !== socket) return
    const carry = this.#carry
    const bytes = carry === null ? read : Buffer.concat([carry, read.subarray(0, length)])
    const end = length + (carry?.length ?? 0)
    this.bytes = bytes
    try {
      const rest = scan(bytes, 0, end, this.spec.version === 5, this)
      this.#carry = rest === end || this.#socket === null ? null : Buffer.from(bytes.subarray(rest, end))
    } catch {
      this.fail('remote', 'malformed packet')
    }
    this.bytes = null
    this.onReadEnd()
  }

  #release(): Duplex | null {
    const socket = this.#socket
    clearTimeout(this.#timer)
    this.#socket = null
    this.#carry = null
    this.#awaited = 0
    return socket
  }

  #setTimer(ms: number, onTime: () => void): void {
    clearTimeout(this.#timer)
    this.#timer = setTimeout(onTime, Math.ceil(ms))
  }
}
