import { connect, isIP, type TcpNetConnectOpts } from 'node:net'
import type { Duplex } from 'node:stream'
import { connect as connectTls, createSecureContext, type PeerCertificate, type TLSSocket } from 'node:tls'
import { hostAndPort, startWebSocket, type TransportOptions } from '../../mqtt-client/transport.ts'
import { loopbackSource } from '../source-address.ts'
import { type Broker, KEEP_ALIVE_SECONDS } from './spec.ts'

/** The read buffer that all TCP and TLS connections of this process share. */
const input = Buffer.allocUnsafeSlow(64 * 1024)
/** The key exchanges of devices. Node.js would start with a post-quantum one, which few devices have. */
const CURVES = 'X25519:P-256:P-384:P-521:X448'

/** Receives the first `length` bytes of `bytes`, which are valid only during the call. */
type OnBytes = (bytes: Buffer, length: number) => void

/** Opens connections to one broker. */
export class Dialer {
  readonly login: Pick<Broker, 'username' | 'password'> & { keepAliveSeconds: number }
  readonly #url: URL
  readonly #address: { host: string; port: number }
  readonly #sourceAddresses: readonly string[]
  readonly #tls: TransportOptions['tls']
  /** The last certificate that the broker presented. */
  #certificate: PeerCertificate | undefined

  constructor({ url, transport, ...login }: Broker, sourceAddresses: readonly string[]) {
    this.login = { keepAliveSeconds: KEEP_ALIVE_SECONDS, ...login }
    this.#url = new URL(url)
    this.#address = hostAndPort(this.#url)
    this.#sourceAddresses = sourceAddresses
    const { rejectUnauthorized = true, ...files } = transport?.tls ?? {}
    const isSecure = this.#url.protocol === 'mqtts:' || this.#url.protocol === 'wss:'
    this.#tls = isSecure
      ? { rejectUnauthorized, secureContext: createSecureContext({ ...files, ecdhCurve: CURVES }) }
      : {}
  }

  /**
   * Starts to connect. The stream buffers writes until it is open.
   * @param client selects the source address
   * @param session the TLS session to resume
   */
  async dial(client: number, onBytes: OnBytes, session?: Buffer): Promise<Duplex> {
    const { host, port } = this.#address
    const sources = this.#sourceAddresses
    const localAddress = sources.length > 0 ? sources[client % sources.length] : loopbackSource(host, client)
    const callback = (length: number) => {
      onBytes(input, length)
      return true
    }
    const options = { host, port, noDelay: true, localAddress, onread: { buffer: input, callback } }
    if (this.#url.protocol === 'mqtt:') return connect(options)
    if (this.#url.protocol === 'mqtts:') return this.#connectTls(options, session)
    const socket = await startWebSocket(this.#url, this.#tls, localAddress)
    // A WebSocket stream would stay half open after the broker has closed its side.
    return socket.on('end', () => socket.destroy()).on('data', (data: Buffer) => onBytes(data, data.length))
  }

  #connectTls(options: TcpNetConnectOpts, session: Buffer | undefined): TLSSocket {
    const { host } = this.#address
    const servername = isIP(host) === 0 ? host : ''
    const socket = connectTls({ ...options, ...this.#tls, servername, ALPNProtocols: ['mqtt'], session })
    // To check the host name, Node.js calls this method, which would convert the whole chain to objects for every
    // connection. The chain and the name are still verified each time.
    return Object.assign(socket, { getPeerCertificate: () => this.#certificateOf(socket) }).setNoDelay()
  }

  /** Returns the broker's certificate, which is converted only if it differs from the last one. */
  #certificateOf(socket: TLSSocket): Partial<PeerCertificate> {
    const presented = socket.getPeerX509Certificate()
    if (presented === undefined) return {}
    if (!this.#certificate?.raw.equals(presented.raw)) this.#certificate = presented.toLegacyObject()
    return this.#certificate
  }
}
