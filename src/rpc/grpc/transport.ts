import type { Socket } from 'node:net'
import type { ChannelOptions, Client, ClientDuplexStream } from '@grpc/grpc-js'
import type { DialEvents, DialledWire, DialTarget, LinkTransport } from '../link/transport.ts'
import { CHANNEL_OPTIONS, CONNECT, WINDOW_BYTES } from './connect.ts'
import type { Dialer } from './dialer.ts'
import { grpc } from './library.ts'
import { targetOf } from './resolver.ts'

/**
 * gRPC options for connecting to another node. Each channel gets its own TCP connection, so that Raft, message delivery
 * and bulk transfers never share one. gRPC's retries are off, because the calling code reconnects by itself.
 */
export const DIAL_OPTIONS: ChannelOptions = {
  ...CHANNEL_OPTIONS,
  'grpc.use_local_subchannel_pool': 1,
  'grpc.enable_http_proxy': 0,
  'grpc.service_config_disable_resolution': 1,
  'grpc.enable_retries': 0,
  'grpc-node.flow_control_window': WINDOW_BYTES,
}

/** Opens link connections as bidirectional gRPC streams. */
export class GrpcTransport implements LinkTransport {
  readonly #dialer: Dialer

  constructor(dialer: Dialer) {
    this.#dialer = dialer
  }

  dial(target: DialTarget, events: DialEvents): DialledWire {
    try {
      return new ClientWire(target, this.#dialer, events)
    } catch (error) {
      // Dialling can throw, because the address was gossiped by the peer and may be invalid. Report that as a closed
      // connection.
      setImmediate(() => events.closed(String(error)))
      return { write() {}, close() {}, reset() {} }
    }
  }
}

class ClientWire implements DialledWire {
  readonly #client: Client
  readonly #call: ClientDuplexStream<Buffer, Buffer>
  readonly #events: DialEvents
  /** One for each address of the peer's name that has accepted a connection. gRPC uses one, and may leave the others open. */
  readonly #sockets: Socket[] = []
  #open = true
  #isConnected = false

  constructor({ node, address }: DialTarget, dialer: Dialer, events: DialEvents) {
    const onSocket = (socket: Socket): void => {
      this.#sockets.push(socket)
      if (!this.#open) socket.destroy()
    }
    // The link's handshake has a time limit for each step. The round trips of TCP and TLS are therefore a step of their own.
    const onSecured = (): void => {
      if (!this.#open || this.#isConnected) return
      this.#isConnected = true
      events.connected()
    }
    this.#client = new (grpc().Client)(
      targetOf(address),
      dialer.credentialsFor(node, onSocket, onSecured),
      DIAL_OPTIONS,
    )
    this.#events = events
    this.#call = this.#client.makeBidiStreamRequest(CONNECT.path, CONNECT.requestSerialize, CONNECT.responseDeserialize)
    this.#call.on('data', (packet: Buffer) => {
      if (this.#open) events.packet(packet)
    })
    this.#call.on('error', (error) => this.#closed(error.message))
    this.#call.on('end', () => this.#closed('ended by the peer'))
  }

  /**
   * Writes a packet to the gRPC stream. gRPC's backpressure is ignored, because the node-to-node protocol on this
   * stream has its own credit-based flow control.
   */
  write(packet: Buffer): void {
    if (this.#open) this.#call.write(packet)
  }

  close(): void {
    if (!this.#open) return
    this.#open = false
    this.#call.cancel()
    this.#client.close()
    for (const socket of this.#sockets) socket.destroy()
  }

  reset(): void {
    for (const socket of this.#sockets) if (this.#open && socket.writable) socket.resetAndDestroy()
    this.close()
  }

  #closed(reason: string): void {
    if (!this.#open) return
    this.close()
    this.#events.closed(reason)
  }
}
