/**
 * One MQTT client connection of the load generator. It runs on a raw socket, or on a stream for other transports.
 *
 * Hot path. All connections share one input buffer. If a read ends in the middle of a packet, the connection saves that
 * part and copies it in front of its next read. All connections also share one output buffer, which is written to a
 * socket once per event loop turn. It can be reused as soon as the socket has taken the bytes, nearly always within the
 * write call.
 */

import { connect, type Socket, type TcpNetConnectOpts } from 'node:net'
import type { Duplex } from 'node:stream'
import { connect as connectTls, createSecureContext, type SecureContext } from 'node:tls'
import { reasonName, reasonOfReturnCode } from '../mqtt/codec/reason.ts'
import {
  CONNACK,
  type ConnectOptions,
  encodeConnect,
  encodeSubscribe,
  pingPacket,
  type Received,
  receiveMaximum,
  refusedCode,
  SUBACK,
  scan,
  writeAck,
} from './codec.ts'
import { clockMicros } from './latency.ts'

const chunkBytes = 256 * 1024
/**
 * Bytes reserved at the start of the read buffer, where an incomplete packet from the previous read is put back. Longer
 * incomplete packets take a slower path.
 */
const carryBytesMax = 64 * 1024
const slabBytes = 1024 * 1024
const filtersPerSubscribe = 200
const answerTimeoutMs = 30_000

const input = Buffer.allocUnsafeSlow(carryBytesMax + chunkBytes)
const chunk = input.subarray(carryBytesMax)
const inputView = new DataView(input.buffer, input.byteOffset, input.length)

let slab = Buffer.allocUnsafeSlow(slabBytes)
let slabEnd = 0

export interface LinkOptions extends Omit<ConnectOptions, 'clean' | 'will'> {
  host: string
  port: number
  clean?: boolean
  will?: boolean
  /**
   * The local IP address to connect from. One address has only about 28,000 ephemeral ports, so more connections to a
   * local broker need several addresses.
   */
  localAddress?: string
  /** Connect with TLS, without verifying the certificate. Default false. */
  tls?: boolean
  /**
   * Opens a custom stream to the broker. If set, it is used instead of `host`, `port` and `tls`. Compared with a raw
   * socket, a stream copies the data once more in each direction.
   */
  openStream?: (localAddress?: string) => Promise<Duplex>
  supervisor?: LinkSupervisor
  /** How error messages name the broker. */
  address?: string
}

export interface LinkSupervisor {
  /**
   * Call this before a benchmark client connects to the broker. Resolves when the client is allowed to connect, and
   * rejects if it is refused.
   */
  admit(link: Link): Promise<void>
  /** Called when a benchmark client that was allowed to connect has lost or closed its connection. */
  release(link: Link): void
}

/** Called when a connection ends unexpectedly. */
let onLost: (error: Error) => void = (error) => {
  throw error
}
export function setOnLost(handler: (error: Error) => void): void {
  onLost = handler
}

let secureContext: SecureContext | undefined

/**
 * Connects with TLS. It offers the X25519 key exchange first, as most MQTT clients do, whatever this system would
 * prefer.
 */
function connectSecure(options: TcpNetConnectOpts): Socket {
  secureContext ??= createSecureContext({ ecdhCurve: 'X25519:P-256' })
  return connectTls({ ...options, secureContext, rejectUnauthorized: false }).setNoDelay()
}

interface Waiting {
  type: number
  resolve(): void
  reject(error: Error): void
}

export class Link implements Received {
  readonly options: LinkOptions
  /** The broker's Receive Maximum from CONNACK. */
  receiveMaximum = 65535
  sessionPresent = false
  /** The MQTT 5 reason code of the last CONNACK. */
  connackReason = 0
  /**
   * The time at which this benchmark client last began to connect to the broker, in microseconds of the load
   * generator's clock.
   */
  openedAt = 0
  /** The buffer of received bytes. The offsets that are passed to `onPublish` refer to it. */
  protected bytes: Buffer = input
  protected view: DataView = inputView
  /** The time of the socket read whose packets are being parsed, in microseconds of the load generator's clock. */
  protected now = 0
  #socket: Duplex | undefined
  #pings: NodeJS.Timeout | undefined
  #carry: Buffer | undefined
  #waiting: Waiting | undefined
  #closing = false
  #onClosed: (() => void) | undefined
  readonly #v5: boolean
  /**
   * True if the transport (TLS or a custom stream) may still use a buffer after `write` has returned. Such a transport
   * must be given a copy of the reusable output buffer.
   */
  readonly #keepsWrites: boolean

  constructor(options: LinkOptions) {
    this.options = options
    this.#v5 = options.version === 5
    this.#keepsWrites = options.tls === true || options.openStream !== undefined
  }

  /** The number of bytes that are buffered in the socket and not yet sent. */
  get backlogBytes(): number {
    return this.#socket?.writableLength ?? 0
  }

  /** The number of published messages that wait for an acknowledgement. */
  get unacknowledged(): number {
    return 0
  }

  /** Connects; resolves with CONNACK. */
  async open(overrides: Partial<LinkOptions> = {}): Promise<void> {
    const options = { ...this.options, ...overrides }
    const { will, clean = true, supervisor, openStream, keepAliveSeconds = 0, ...rest } = options
    if (supervisor) await supervisor.admit(this)
    this.#closing = false
    this.#carry = undefined
    this.openedAt = clockMicros()
    const socket = openStream
      ? await this.#openStream(() => openStream(options.localAddress))
      : this.#openSocket(options)
    this.#socket = socket
    const onEnd = (error: Error) => this.#socket === socket && this.#onEnd(error)
    socket.on('error', onEnd)
    socket.on('close', () => onEnd(new Error('the broker closed the connection')))
    const answer = this.#expectPacket(CONNACK)
    const withWill = will ? { will: { topic: `will/${rest.clientId}`, payload: 'gone', qos: 1 as const } } : {}
    socket.write(encodeConnect({ ...rest, clean, keepAliveSeconds, ...withWill }))
    await answer
    if (keepAliveSeconds === 0 || this.#closing) return
    this.#pings = setInterval(() => socket.writable && socket.write(pingPacket), keepAliveSeconds * 500).unref()
  }

  #openSocket({ host, port, localAddress, tls }: LinkOptions): Socket {
    return (tls === true ? connectSecure : connect)({
      host,
      port,
      noDelay: true,
      ...(localAddress === undefined ? {} : { localAddress }),
      onread: {
        buffer: chunk,
        callback: (bytes) => {
          this.#onChunk(bytes)
          return true
        },
      },
    })
  }

  async #openStream(open: () => Promise<Duplex>): Promise<Duplex> {
    const stream = await open()
    if (this.#closing) {
      stream.destroy()
      throw this.#named(new Error('closed while connecting'))
    }
    // Destroy the stream when the broker closes its side, because a WebSocket stream would otherwise stay half open.
    stream.on('end', () => stream.destroy())
    return stream.on('data', (data: Buffer) => {
      for (let at = 0; at < data.length; at += chunkBytes) this.#onChunk(data.copy(chunk, 0, at))
    })
  }

  async subscribe(filters: readonly string[], qos: 0 | 1 | 2): Promise<void> {
    for (let i = 0; i < filters.length; i += filtersPerSubscribe) {
      const some = filters.slice(i, i + filtersPerSubscribe)
      const answer = this.#expectPacket(SUBACK)
      this.#socket?.write(encodeSubscribe(this.options.version, 1 + i / filtersPerSubscribe, some, qos))
      await answer
    }
  }

  /** Writes `last` (a DISCONNECT), then closes; resolves when the socket is closed. */
  close(last?: Uint8Array): Promise<void> {
    const socket = this.#socket
    this.#closing = true
    if (!socket || socket.destroyed) return Promise.resolve()
    return new Promise((resolve) => {
      this.#onClosed = resolve
      if (last && socket.writable) socket.end(last, () => socket.destroy())
      else socket.destroy()
    })
  }

  onPublish(_head: number, _packetId: number, _payload: number, _end: number): void {}
  onAck(_type: number, _packetId: number, _failed: boolean): void {}

  onControl(type: number, body: number, end: number): void {
    const waiting = this.#waiting
    if (waiting?.type !== type) {
      if (type === 14)
        this.#onEnd(new Error(`the broker sent DISCONNECT ${describeCode(body < end ? this.bytes[body]! : 0)}`))
      return
    }
    this.#waiting = undefined
    const failure = this.#failure(type, body, end)
    if (failure) waiting.reject(this.#named(new Error(failure)))
    else waiting.resolve()
  }

  /**
   * Called after all packets from one socket read have been handled. Subclasses send their buffered acknowledgements
   * here.
   */
  protected onChunkEnd(): void {}

  protected setReading(isReading: boolean): void {
    if (isReading) this.#socket?.resume()
    else this.#socket?.pause()
  }

  protected append(from: Buffer, start: number, end: number): void {
    if (end - start > slab.length - slabEnd) {
      this.flush()
      if (end - start > slab.length) {
        this.#socket?.write(Buffer.from(from.subarray(start, end)))
        return
      }
    }
    from.copy(slab, slabEnd, start, end)
    slabEnd += end - start
  }

  protected appendAck(type: number, packetId: number): void {
    if (slab.length - slabEnd < 4) this.flush()
    slabEnd = writeAck(slab, slabEnd, type, packetId)
  }

  /**
   * Writes the contents of the output buffer to this connection's socket. All connections share that buffer, so call
   * this before another connection uses it.
   */
  protected flush(): void {
    if (slabEnd === 0) return
    const output = slab.subarray(0, slabEnd)
    slabEnd = 0
    const socket = this.#socket
    if (!socket || socket.destroyed || this.#closing) return
    // The output buffer is reused, so give the socket a copy if it cannot finish the write synchronously. A TLS socket
    // or custom stream never can, so it always gets a copy.
    if (socket.writableLength > 0 || this.#keepsWrites) {
      socket.write(Buffer.from(output))
      return
    }
    socket.write(output)
    if (socket.writableLength > 0) slab = Buffer.allocUnsafeSlow(slabBytes)
  }

  #onChunk(bytes: number): void {
    this.now = clockMicros()
    const carry = this.#carry
    if (carry === undefined) {
      this.#parse(input, inputView, carryBytesMax, carryBytesMax + bytes)
    } else if (carry.length <= carryBytesMax) {
      const start = carryBytesMax - carry.length
      carry.copy(input, start)
      this.#parse(input, inputView, start, carryBytesMax + bytes)
    } else {
      const joined = Buffer.concat([carry, chunk.subarray(0, bytes)])
      this.#parse(joined, new DataView(joined.buffer, joined.byteOffset, joined.length), 0, joined.length)
    }
    this.onChunkEnd()
  }

  #parse(bytes: Buffer, view: DataView, start: number, end: number): void {
    this.bytes = bytes
    this.view = view
    try {
      const rest = scan(bytes, start, end, this.#v5, this)
      this.#carry = rest === end ? undefined : Buffer.from(bytes.subarray(rest, end))
    } catch (error) {
      this.#socket?.destroy(error as Error)
    }
  }

  #expectPacket(type: number): Promise<void> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(
        () => reject(this.#named(new Error(`no ${type === CONNACK ? 'CONNACK' : 'SUBACK'} within 30 s`))),
        answerTimeoutMs,
      )
      const settle = (then: () => void) => {
        clearTimeout(timer)
        then()
      }
      this.#waiting = { type, resolve: () => settle(resolve), reject: (error) => settle(() => reject(error)) }
    })
  }

  #failure(type: number, body: number, end: number): string | null {
    if (type === CONNACK) {
      const code = this.bytes[body + 1]!
      this.connackReason = reasonOfReturnCode(code) ?? code
      if (code !== 0) return `the broker refused CONNECT with ${describeCode(code, this.connackReason)}`
      this.sessionPresent = (this.bytes[body]! & 1) === 1
      if (this.#v5) this.receiveMaximum = receiveMaximum(this.bytes, body, end)
      return null
    }
    const code = refusedCode(this.bytes, body, end, this.#v5)
    return code > 0 ? `the broker refused SUBSCRIBE with ${describeCode(code)}` : null
  }

  #named(error: Error): Error {
    const { clientId, address } = this.options
    const client = `Client "${clientId}"${address === undefined ? '' : ` on ${address}`}`
    return new Error(`${client}: ${error.message || (error as NodeJS.ErrnoException).code}`, { cause: error })
  }

  #onEnd(error: Error): void {
    clearInterval(this.#pings)
    this.options.supervisor?.release(this)
    if (this.#closing) {
      this.#onClosed?.()
      return
    }
    this.#closing = true
    const waiting = this.#waiting
    this.#waiting = undefined
    const named = this.#named(error)
    if (waiting) waiting.reject(named)
    else onLost(named)
  }
}

/**
 * Formats a response code from the broker in hexadecimal, followed by its name.
 * @param reasonCode the MQTT 5 equivalent of `code`, used to look up the name
 */
export function describeCode(code: number, reasonCode = code): string {
  return `0x${code.toString(16)} (${reasonName(reasonCode)})`
}
