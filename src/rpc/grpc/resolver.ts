import type { experimental } from '@grpc/grpc-js'
import { errorMessage } from '../../base/errors.ts'
import { resolveHost } from '../../base/net/resolve-host.ts'
import { grpc, status } from './library.ts'

const SCHEME = 'flockmq'

/** Returns the gRPC target of a peer's RPC address. Its scheme also keeps that address from naming a Unix socket. */
export function targetOf(address: string): string {
  grpc().experimental.registerResolver(SCHEME, PeerResolver)
  return `${SCHEME}:///${address}`
}

/** Looks up a peer with {@link resolveHost}. gRPC tries the addresses with overlapping attempts. */
class PeerResolver implements experimental.Resolver {
  readonly #address: string
  readonly #listener: experimental.ResolverListener
  #isStarted = false
  #isDestroyed = false

  static getDefaultAuthority({ path }: experimental.GrpcUri): string {
    return path
  }

  constructor({ path }: experimental.GrpcUri, listener: experimental.ResolverListener) {
    this.#address = path
    this.#listener = listener
  }

  /** Only the first call has an effect, because a channel that fails is replaced. */
  updateResolution(): void {
    if (this.#isStarted) return
    this.#isStarted = true
    void this.#resolve().then((result) => this.#isDestroyed || this.#listener(result, {}, null, ''))
  }

  destroy(): void {
    this.#isDestroyed = true
  }

  async #resolve(): Promise<experimental.StatusOr<experimental.Endpoint[]>> {
    const { splitHostPort, statusOrFromError, statusOrFromValue } = grpc().experimental
    try {
      const { host, port } = splitHostPort(this.#address) ?? {}
      if (host === undefined || port === undefined) throw new Error('it is not host:port')
      return statusOrFromValue((await resolveHost(host)).map((ip) => ({ addresses: [{ host: ip, port }] })))
    } catch (error) {
      const details = `Name resolution failed for ${this.#address}: ${errorMessage(error)}`
      return statusOrFromError({ code: status.UNAVAILABLE, details })
    }
  }
}
