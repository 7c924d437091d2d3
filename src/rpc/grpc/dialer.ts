import type { Socket } from 'node:net'
import { connect } from 'node:tls'
import type { ChannelCredentials } from '@grpc/grpc-js'
import type { NodeId } from '../../domain/ids.ts'
import { commonProtection, type Protection, type ProtectionSettings, protectionsOf } from '../protection.ts'
import { certificateClientTls, preSharedKeyOf, secretClientTls, type TlsOptions } from './credentials.ts'
import { grpc } from './library.ts'

export interface DialerOptions extends ProtectionSettings {
  tls: TlsOptions | null
  /**
   * Returns the protections that a peer announces in gossip, or an empty list if the peer is unknown.
   * Default: every peer is unknown, and is dialled with this node's strongest protection.
   */
  announcedBy?: (node: NodeId) => readonly string[]
  /** Whether a connection stays on this host, so that the cluster secret need not encrypt it. Default: none does. */
  isLocal?: (node: NodeId, socket: Socket) => boolean
}

/**
 * Secures the connections that this node opens, for links and service calls alike. A failed handshake never leads to a
 * weaker one, because anything on the network path can make a handshake fail.
 */
export class Dialer {
  readonly #options: DialerOptions
  readonly #own: readonly Protection[]
  readonly #open = new Map<Socket, { node: NodeId; protection: Protection }>()
  #tls: TlsOptions | null

  constructor(options: DialerOptions) {
    this.#options = options
    this.#own = protectionsOf(options)
    this.#tls = options.tls
  }

  /** Replaces the TLS certificates for connections that are opened from now on. */
  useTls(tls: TlsOptions): void {
    this.#tls = tls
  }

  /**
   * Returns the credentials for one gRPC channel to `node`.
   * @param onSocket receives the TCP socket, so that it can be destroyed. grpc-js only closes gracefully, so
   * connections to a frozen peer would accumulate.
   * @param onSecured is called when the connection is ready for HTTP/2
   */
  credentialsFor(node: NodeId, onSocket: (socket: Socket) => void, onSecured?: () => void): ChannelCredentials {
    // grpc-js has no option for pre-shared keys, so its connector is replaced.
    const credentials = grpc().ChannelCredentials.createInsecure()
    const create = credentials._createSecureConnector.bind(credentials)
    credentials._createSecureConnector = (...options) => {
      const connector = create(...options)
      connector.connect = async (tcp) => {
        onSocket(tcp.on('error', () => {}))
        const protection = this.#choose(node, tcp)
        this.#open.set(tcp, { node, protection })
        tcp.once('close', () => this.#open.delete(tcp))
        const socket = await secure(tcp, protection, { secrets: this.#options.secrets, tls: this.#tls })
        onSecured?.()
        return { socket, secure: socket !== tcp }
      }
      return connector
    }
    return credentials
  }

  /**
   * Closes the connections to `node` that no longer match its announcement. A link can reconnect to a restarted peer
   * before gossip reports its new settings, and would otherwise stay plain.
   */
  closeOutdated(node: NodeId): void {
    for (const [socket, dialled] of this.#open) {
      if (dialled.node === node && dialled.protection !== this.#choose(node, socket)) socket.destroy()
    }
  }

  #choose(node: NodeId, socket: Socket): Protection {
    const { announcedBy = () => [], isLocal } = this.#options
    const protection = commonProtection(this.#own, announcedBy(node)) ?? this.#own[0]!
    return protection === 'secret' && isLocal?.(node, socket) ? 'plain' : protection
  }
}

/** Runs the client's TLS handshake on a connection, if `protection` has one. Returns the socket for HTTP/2. */
export async function secure(
  socket: Socket,
  protection: Protection,
  { secrets, tls }: Pick<DialerOptions, 'secrets' | 'tls'>,
): Promise<Socket> {
  if (protection === 'plain') return socket
  const options =
    protection === 'secret' ? secretClientTls(await preSharedKeyOf(secrets[0]!)) : certificateClientTls(tls!)
  return await new Promise((resolve, reject) => {
    const closed = () => reject(new Error('the connection was closed during the TLS handshake'))
    if (socket.destroyed) return closed()
    // `rejectUnauthorized` is explicit, so that NODE_TLS_REJECT_UNAUTHORIZED has no effect.
    const secured = connect({ socket, ALPNProtocols: ['h2'], rejectUnauthorized: true, ...options })
    secured.once('secureConnect', () => resolve(secured))
    secured.on('error', reject).once('close', closed)
  })
}
