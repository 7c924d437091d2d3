import { connect } from 'node:net'
import type { Duplex } from 'node:stream'
import { createSecureContext } from 'node:tls'
import { hostAndPort, startConnecting, type TransportOptions } from '../../mqtt-client/transport.ts'
import { loopbackSource } from '../source-address.ts'
import { type Broker, KEEP_ALIVE_SECONDS } from './spec.ts'

/** The read buffer that all plain TCP connections of this process share. */
const input = Buffer.allocUnsafeSlow(64 * 1024)

/** Receives the first `length` bytes of `bytes`, which are valid only during the call. */
type OnBytes = (bytes: Buffer, length: number) => void

/** Opens connections to one broker. */
export class Dialer {
  readonly login: Pick<Broker, 'username' | 'password'> & { keepAliveSeconds: number }
  readonly #url: URL
  readonly #address: { host: string; port: number }
  readonly #sourceAddresses: readonly string[]
  readonly #tls: TransportOptions['tls']

  constructor({ url, transport, ...login }: Broker, sourceAddresses: readonly string[]) {
    this.login = { keepAliveSeconds: KEEP_ALIVE_SECONDS, ...login }
    this.#url = new URL(url)
    this.#address = hostAndPort(this.#url)
    this.#sourceAddresses = sourceAddresses
    const { rejectUnauthorized = true, ...files } = transport?.tls ?? {}
    const isSecure = this.#url.protocol === 'mqtts:' || this.#url.protocol === 'wss:'
    this.#tls = isSecure ? { rejectUnauthorized, secureContext: createSecureContext(files) } : {}
  }

  /**
   * Starts to connect. The stream buffers writes until it is open.
   * @param client selects the source address
   */
  async dial(client: number, onBytes: OnBytes): Promise<Duplex> {
    const { host, port } = this.#address
    const sources = this.#sourceAddresses
    const localAddress = sources.length > 0 ? sources[client % sources.length] : loopbackSource(host, client)
    if (this.#url.protocol === 'mqtt:') {
      const callback = (length: number) => {
        onBytes(input, length)
        return true
      }
      return connect({ host, port, noDelay: true, localAddress, onread: { buffer: input, callback } })
    }
    const { socket } = await startConnecting(this.#url, this.#tls, localAddress)
    // A WebSocket stream would stay half open after the broker has closed its side.
    return socket.on('end', () => socket.destroy()).on('data', (data: Buffer) => onBytes(data, data.length))
  }
}
