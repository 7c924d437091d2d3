import { isIP, type Socket } from 'node:net'
import type { Clock } from '../../../base/time/clock.ts'
import { type Address, type Datagram, type Exchange, type ExchangeResponse, FRAME_BYTES_MAX } from '../core/index.ts'
import { addressOf, endpointOf, isWildcard } from './addresses.ts'
import type { ShellCounters } from './counters.ts'
import { type DecryptFault, type Keyring, type PacketKind, SEAL_BYTES } from './keyring.ts'
import { type RemoteInfo, type Sockets, sendDatagram } from './sockets.ts'
import { ExchangeClient } from './tcp-client.ts'
import { ExchangeServer } from './tcp-server.ts'

/** Maximum size of an encrypted datagram, chosen to stay below common MTUs. */
export const DATAGRAM_BYTES_MAX = 1_400
const SEALED_FRAME_BYTES_MAX = FRAME_BYTES_MAX + SEAL_BYTES

/** Callbacks for decrypted packets. `from` identifies the sender in log messages. */
export interface TransportHandlers {
  datagram(from: Address, bytes: Uint8Array): void
  request(request: number, bytes: Uint8Array, from: string): void
  connected?(exchange: number): void
  /** Called with the response to a gossip request sent over TCP, or with null if the request failed. */
  exchanged(exchange: number, bytes: Uint8Array | null): void
  refused(fault: DecryptFault, from: string): void
}

export interface TransportOptions {
  clock: Clock
  counters: ShellCounters
  sockets: Sockets
  keyring: Keyring
  handlers: TransportHandlers
}

/**
 * Sends and receives gossip packets over UDP and TCP on one port. It encrypts, decrypts, enforces size limits and
 * counts rejections.
 */
export class Transport {
  /** The gossip encryption keys. Replaced when the cluster secrets change. */
  keyring: Keyring
  /** The source address of outgoing connections. If undefined, the kernel chooses. */
  readonly localAddress: string | undefined
  readonly #counters: ShellCounters
  readonly #sockets: Sockets
  readonly #handlers: TransportHandlers
  readonly #server: ExchangeServer
  readonly #client: ExchangeClient
  #closed = false

  constructor({ clock, counters, sockets, keyring, handlers }: TransportOptions) {
    this.keyring = keyring
    this.#counters = counters
    this.#sockets = sockets
    this.#handlers = handlers
    this.localAddress = isWildcard(sockets.ip) ? undefined : sockets.ip
    const frameBytesMax = SEALED_FRAME_BYTES_MAX
    this.#client = new ExchangeClient({ clock, frameBytesMax, localAddress: this.localAddress })
    const onFrame = (request: number, bytes: Buffer, from: Socket) => this.#onFrame(request, bytes, from)
    this.#server = new ExchangeServer(sockets.tcp, { clock, counters, frameBytesMax, onFrame })
    sockets.udp.on('message', (bytes, from) => this.#onDatagram(bytes, from))
  }

  send({ to, bytes }: Datagram): void {
    const endpoint = endpointOf(to)
    const failed = () => {
      this.#counters.sendFailures++
    }
    // The address may come from a gossip packet, whose decoder does not fully validate it. Count an invalid IP address
    // as a failed send.
    if (isIP(endpoint.host) === 0) failed()
    else sendDatagram(this.#sockets, endpoint, this.keyring.seal(bytes, 'datagram'), failed)
  }

  exchange({ exchange, to, bytes, answered, timeoutMs, graceMs }: Exchange): void {
    const ended = (answer: Buffer | null | 'oversized') => {
      if (!answered || this.#closed) return
      if (answer === 'oversized') this.#counters.oversized++
      const opened = answer === null || answer === 'oversized' ? null : this.#open(answer, 'answer', to)
      this.#handlers.exchanged(exchange, opened)
    }
    const endpoint = endpointOf(to)
    const sealed = this.keyring.seal(bytes, 'request')
    const onConnect = () => this.#handlers.connected?.(exchange)
    const outgoing = { to: endpoint, bytes: sealed, answered, timeoutMs, graceMs, onConnect }
    if (isIP(endpoint.host) !== 0 && this.#client.begin(outgoing, ended)) return
    this.#counters.exchangesRefused++
    // Report the failure of the gossip request asynchronously. The caller is still performing the SWIM state machine's
    // effects and must not be re-entered.
    queueMicrotask(() => ended(null))
  }

  answer({ request, bytes }: ExchangeResponse): void {
    this.#server.answer(request, bytes === null ? null : this.keyring.seal(bytes, 'answer'))
  }

  async close(): Promise<void> {
    this.#closed = true
    this.#client.close()
    this.#server.close()
    const { udp, tcp } = this.#sockets
    await Promise.all([
      new Promise<void>((resolve) => udp.close(() => resolve())),
      new Promise<void>((resolve) => tcp.close(() => resolve())),
    ])
  }

  #onDatagram(bytes: Buffer, info: RemoteInfo): void {
    // Drop datagrams with source port 0, because no reply can be sent to that port.
    if (this.#closed || info.port === 0) return
    if (bytes.length > DATAGRAM_BYTES_MAX) {
      this.#counters.oversized++
      return
    }
    const from = addressOf(info.address, info.port)
    const opened = this.#open(bytes, 'datagram', from)
    if (opened !== null) this.#handlers.datagram(from, opened)
  }

  #onFrame(request: number, bytes: Buffer, socket: Socket): void {
    const from = socket.remoteAddress ?? 'unknown'
    const opened = this.#open(bytes, 'request', from)
    if (opened === null) this.#server.answer(request, this.keyring.refusal)
    else this.#handlers.request(request, opened, from)
  }

  #open(bytes: Buffer, kind: PacketKind, from: string): Uint8Array | null {
    const opened = this.keyring.open(bytes, kind)
    if (typeof opened !== 'string') return opened
    this.#counters[opened]++
    this.#handlers.refused(opened, from)
    return null
  }
}
