import type { IncomingHttpHeaders } from 'node:http'
import { isDeepStrictEqual } from 'node:util'
import { BrokerError } from '../base/errors.ts'
import type { Logger } from '../base/logging.ts'
import { isLoopback } from '../base/net/loopback.ts'
import type { Clock } from '../base/time/clock.ts'
import {
  ANONYMOUS,
  type ApiToken,
  bearerTokenOf,
  checkRole,
  type Grant,
  isProviderToken,
  type Login,
  type ProviderTokens,
  type StoredTokens,
  storedTokenOf,
} from '../rpc/access/api-access.ts'
import { AuthThrottle } from '../rpc/access/auth-throttle.ts'
import { TokenTable } from '../rpc/access/token-table.ts'
import { HttpError } from './problems.ts'
import type { ApiCaller, ApiRequest, ApiRoute } from './routes.ts'

export type { ApiToken }

/** The parts of a request that authentication uses. */
export interface RequestCredentials {
  address: string
  headers: IncomingHttpHeaders
  httpVersion: string
}

/** The headers that a reverse proxy adds to a request. */
const PROXY_HEADER = /^(forwarded|via|x-real-ip|x-forwarded-.*)$/

/** Authenticates API requests by their bearer token. */
export class ApiAuthenticator {
  #tokens: TokenTable
  readonly #stored: StoredTokens | undefined
  readonly #provider: ProviderTokens | undefined
  readonly #throttle: AuthThrottle
  readonly #log: Logger
  /**
   * Callbacks that recheck whether an HTTP request in progress is still authorized, one per request. Requests that use
   * a token stored in the cluster have no callback here.
   */
  readonly #rechecks = new Set<() => void>()

  /** With no tokens, every caller is an admin. The configuration allows that only on a loopback address. */
  constructor(
    tokens: readonly ApiToken[],
    clock: Clock,
    log: Logger,
    stored?: StoredTokens,
    provider?: ProviderTokens,
  ) {
    this.#provider = provider
    this.#stored = stored
    this.#tokens = new TokenTable(tokens)
    this.#throttle = new AuthThrottle(clock)
    this.#log = log
  }

  /** Replaces the tokens that come from the configuration. */
  setTokens(tokens: readonly ApiToken[]): void {
    this.#tokens = new TokenTable(tokens)
    for (const recheck of this.#rechecks) recheck()
  }

  /** Returns who the request's bearer token identifies, or throws. Only a token of the OpenID provider needs a promise. */
  authenticate(credentials: RequestCredentials): Login | Promise<Login> {
    const { authorization } = credentials.headers
    const given = bearerTokenOf(authorization)
    if (this.#provider && given !== null && isProviderToken(given) && this.#tokens.find(given) === null) {
      return this.#provider.verify(given).then((login) => {
        if (typeof login === 'string') throw new HttpError('TOKEN_NEEDED', `Invalid token: ${login}`)
        return login
      })
    }
    const caller = this.#identify(credentials)
    return { caller, grant: this.#grantOf(authorization, caller) }
  }

  #identify(credentials: RequestCredentials): ApiCaller {
    const { address } = credentials
    const { authorization } = credentials.headers
    const stored = storedTokenOf(authorization)
    if (this.#tokens.isEmpty && stored === null) return anonymousCaller(credentials)
    const given = bearerTokenOf(authorization)
    if (given === null) {
      throw new HttpError(
        'TOKEN_NEEDED',
        'Missing token: send the header "Authorization: Bearer TOKEN" (see api.token, or else the file api-token in the data directory)',
      )
    }
    const caller = this.#throttle.check(
      address,
      given,
      () => this.#tokens.find(given) ?? (stored === null ? null : (this.#stored?.find(stored) ?? null)),
      () => this.#log.warn({ address }, 'HTTP API authentication failed repeatedly: throttling the address'),
    )
    if (caller === 'throttled') {
      throw new HttpError('TOO_MANY_GUESSES', `Too many invalid tokens from ${address}: retry in a second`)
    }
    if (caller !== null) return caller
    throw new HttpError(
      'TOKEN_NEEDED',
      stored === null
        ? 'Invalid token: it matches neither api.token nor any of api.tokens on this node'
        : 'Invalid token: it was deleted, has expired, or belongs to another cluster',
    )
  }

  #grantOf(authorization: string | undefined, caller: ApiCaller): Grant {
    const secret = storedTokenOf(authorization)
    const stored = this.#stored
    if (secret !== null && stored && this.#tokens.find(secret) === null) {
      return { isValid: () => stored.find(secret) !== null, watch: (onRevoked) => stored.watch(secret, onRevoked) }
    }
    const tokens = this.#tokens
    const current = () =>
      this.#tokens.isEmpty && secret === null ? ANONYMOUS : this.#tokens.find(bearerTokenOf(authorization) ?? '')
    const isValid = () => this.#tokens === tokens || isDeepStrictEqual(current(), caller)
    return {
      isValid,
      watch: (onRevoked) => {
        const recheck = () => {
          if (!isValid() && this.#rechecks.delete(recheck)) onRevoked()
        }
        this.#rechecks.add(recheck)
        return () => this.#rechecks.delete(recheck)
      },
    }
  }
}

/** Throws NOT_AUTHORIZED unless the caller may use the route. All route authorization is decided here. */
export function checkAllowed(
  caller: ApiCaller,
  { path, role, clusterWide, anyTenant }: Pick<ApiRoute, 'path' | 'role' | 'clusterWide' | 'anyTenant'>,
  params: ApiRequest['params'],
): void {
  const { name, tenant } = caller
  const ofTenant = path.startsWith('/tenants/:tenant/') || path === '/tenants/:tenant'
  if (tenant !== null && !anyTenant && !(ofTenant && params.tenant === tenant)) {
    throw notAuthorized(
      `The token "${name}" is restricted to tenant "${tenant}": it can only access paths under /tenants/${tenant}`,
    )
  }
  if (tenant !== null && clusterWide) {
    throw notAuthorized(
      `This operation requires a cluster-wide token, but "${name}" is restricted to tenant "${tenant}"`,
    )
  }
  checkRole(caller, role)
}

/**
 * Admits a request without a token, unless a reverse proxy or a web page may have sent it. Any page can make a local browser call
 * 127.0.0.1, even under the page's own host name (DNS rebinding). The Host and Origin headers reveal such requests.
 */
function anonymousCaller({ headers, httpVersion }: RequestCredentials): ApiCaller {
  const { host = '', origin } = headers
  // Unless it is configured otherwise, nginx adds no header and rewrites Host, but it sends HTTP/1.0.
  const proxySign = httpVersion === '1.0' ? 'HTTP/1.0' : Object.keys(headers).find((name) => PROXY_HEADER.test(name))
  if (proxySign !== undefined) {
    throw notAuthorized(
      `Without api.token, requests through a proxy are rejected, and this one uses ${proxySign}: set api.token`,
    )
  }
  const hostName = host.replace(/:\d+$/, '')
  if (!isLoopback(hostName)) {
    throw notAuthorized(
      `Without api.token, the Host header must be 127.0.0.1 or localhost, not "${hostName}": set api.token`,
    )
  }
  if (origin !== undefined && origin.replace(/^https?:\/\//, '') !== host) {
    throw notAuthorized('Without api.token, cross-origin requests are rejected: set api.token')
  }
  return ANONYMOUS
}

function notAuthorized(message: string): BrokerError {
  return new BrokerError('NOT_AUTHORIZED', message)
}
