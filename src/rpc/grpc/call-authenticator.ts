import type { Http2Session, IncomingHttpHeaders } from 'node:http2'
import type { Socket } from 'node:net'
import { isDeepStrictEqual } from 'node:util'
import type { Logger } from '../../base/logging.ts'
import { isLoopback } from '../../base/net/loopback.ts'
import type { Clock } from '../../base/time/clock.ts'
import {
  ANONYMOUS,
  type ApiCaller,
  type ApiToken,
  bearerTokenOf,
  type Grant,
  isProviderToken,
  type Login,
  type ProviderTokens,
  type StoredTokens,
  storedTokenOf,
} from '../access/api-access.ts'
import { AuthThrottle } from '../access/auth-throttle.ts'
import { TokenTable } from '../access/token-table.ts'
import { type ProtectionSettings, protectionsOf } from '../protection.ts'
import { Refusal } from './call-status.ts'
import { status } from './library.ts'
import { NODE_AUTH, type NodeIdentity, newNonce, prove, verify } from './node-proof.ts'

export interface CallAuthenticatorOptions extends ProtectionSettings {
  identity: NodeIdentity
  /** The address that the RPC port is bound to. */
  host: string
  tokens: readonly ApiToken[]
  /** If true, a call from another host is refused if its token has arrived in clear text. */
  tokensNeedTls?: boolean
  clock: Clock
  log: Logger
}

const CERTIFICATE_HOLDER: ApiCaller = { name: 'rpc.tls', role: 'admin', tenant: null }

/** Identifies the caller of a gRPC service from the call's metadata. */
export class CallAuthenticator {
  readonly #options: CallAuthenticatorOptions
  #tokens = new TokenTable([])
  /**
   * The API tokens that are stored in the cluster. Null during startup, until this node has opened its replicated
   * storage.
   */
  storedTokens: StoredTokens | null = null
  /** Is set before `storedTokens`, if the node has an OpenID provider. */
  providerTokens: ProviderTokens | null = null
  /** The outcomes of {@link verify}, by the metadata of their calls. */
  readonly #verified = new WeakMap<IncomingHttpHeaders, Login | Error>()
  readonly #throttle: AuthThrottle
  /** The identity of a caller who sends no token, or null if a token is required. */
  #withoutToken: ApiCaller | null = null
  /**
   * One callback per open gRPC call that uses an API token from the configuration. Each rechecks its call's
   * authorization when those tokens are replaced.
   */
  readonly #rechecks = new Set<() => void>()
  readonly #challenges = new WeakMap<Http2Session, string>()

  constructor(options: CallAuthenticatorOptions) {
    this.#options = options
    this.#throttle = new AuthThrottle(options.clock)
    this.setTokens(options.tokens)
  }

  /** Replaces the API tokens that come from the configuration. */
  setTokens(tokens: readonly ApiToken[]): void {
    const { secrets, host } = this.#options
    const requiresCertificate = !protectionsOf(this.#options).includes('plain')
    const secretTokens = secrets.map(
      (token): ApiToken => ({ token, name: 'cluster.secret', role: 'admin', tenant: null }),
    )
    this.#tokens = new TokenTable([...tokens, ...secretTokens])
    // If the cluster uses TLS but no shared secret, anyone with a valid certificate can join it as a node and so gain
    // full access. Requiring an API token from such a caller would add no protection.
    if (requiresCertificate && secrets.length === 0) this.#withoutToken = CERTIFICATE_HOLDER
    else this.#withoutToken = this.#tokens.isEmpty && isLoopback(host) ? ANONYMOUS : null
    for (const recheck of this.#rechecks) recheck()
  }

  /** Checks a token of the OpenID provider, before {@link identify}. Returns null for any other call. Never rejects. */
  verify(headers: IncomingHttpHeaders): Promise<unknown> | null {
    if (this.providerTokens === null || headers[NODE_AUTH.node] !== undefined) return null
    const given = bearerTokenOf(headers.authorization)
    if (given === null || !isProviderToken(given) || this.#tokens.find(given) !== null) return null
    return this.providerTokens
      .verify(given)
      .then(
        (login) => (typeof login === 'string' ? new Refusal(status.UNAUTHENTICATED, `Invalid token: ${login}`) : login),
        (error: Error) => error,
      )
      .then((outcome) => this.#verified.set(headers, outcome))
  }

  /** Returns the grant of a call that {@link verify} has accepted. */
  verifiedGrant(headers: IncomingHttpHeaders): Grant | undefined {
    const login = this.#verified.get(headers)
    return login instanceof Error ? undefined : login?.grant
  }

  /**
   * Authenticates a call. Returns the calling operator, or null if the caller is a node of the cluster. Throws a {@link
   * Refusal} for any other caller.
   */
  identify(session: Http2Session, headers: IncomingHttpHeaders): ApiCaller | null {
    if (headers[NODE_AUTH.node] === undefined) return this.#operator(session.socket, headers)
    this.#checkNode(session, headers)
    return null
  }

  /**
   * Calls `onRevoked` if the API token of this call is later revoked or changed. Returns a function that stops
   * watching, or null if the caller is a node.
   */
  watch(headers: IncomingHttpHeaders, onRevoked: () => void): (() => void) | null {
    if (headers[NODE_AUTH.node] !== undefined) return null
    const stored = storedTokenOf(headers.authorization)
    if (stored !== null && this.#tokens.find(stored) === null)
      return this.storedTokens?.watch(stored, onRevoked) ?? null
    const given = bearerTokenOf(headers.authorization)
    const current = () => (given === null ? null : this.#tokens.find(given)) ?? this.#withoutToken
    const caller = current()
    const recheck = () => {
      if (!isDeepStrictEqual(current(), caller)) onRevoked()
    }
    this.#rechecks.add(recheck)
    return () => this.#rechecks.delete(recheck)
  }

  /** Whether `authorization` still identifies the operator that it identified when the call began. */
  stillIdentifies(authorization: string | undefined, caller: ApiCaller): boolean {
    const given = bearerTokenOf(authorization)
    const stored = storedTokenOf(authorization)
    const configured = given === null ? null : this.#tokens.find(given)
    const current = configured ?? (stored === null ? this.#withoutToken : this.storedTokens?.find(stored))
    return current?.name === caller.name && current.role === caller.role && current.tenant === caller.tenant
  }

  #findStored(secret: string): ApiCaller | null {
    if (this.storedTokens === null) throw new Refusal(status.UNAVAILABLE, 'the node is starting')
    try {
      return this.storedTokens.find(secret)
    } catch (error) {
      throw new Refusal(status.UNAVAILABLE, (error as Error).message)
    }
  }

  #operator(socket: Socket & { encrypted?: boolean }, headers: IncomingHttpHeaders): ApiCaller {
    const { authorization } = headers
    const address = socket.remoteAddress ?? ''
    if (this.#options.tokensNeedTls && authorization !== undefined && !socket.encrypted && !isLoopback(address)) {
      const advice =
        "connect with TLS and the CA of the node's certificate, and replace the token if the network is not trusted"
      throw new Refusal(status.UNAUTHENTICATED, `A token from another host needs TLS: ${advice}`)
    }
    const login = this.#verified.get(headers)
    if (login instanceof Error) throw login
    if (login !== undefined) return login.caller
    const stored = storedTokenOf(authorization)
    const given = this.#tokens.isEmpty ? stored : bearerTokenOf(authorization)
    if (given === null) {
      if (this.#withoutToken !== null && (authorization === undefined || this.#tokens.isEmpty))
        return this.#withoutToken
      const message =
        'Missing token: send the metadata "authorization: Bearer TOKEN" with an API token or cluster.secret'
      throw new Refusal(status.UNAUTHENTICATED, message)
    }
    if (this.storedTokens === null && isProviderToken(given) && this.#tokens.find(given) === null)
      throw new Refusal(status.UNAVAILABLE, 'the node is starting')
    const caller = this.#throttle.check(
      address,
      given,
      () => this.#tokens.find(given) ?? (stored === null ? null : this.#findStored(stored)),
      () => this.#options.log.warn({ address }, 'gRPC authentication failed repeatedly: throttling the address'),
    )
    if (caller === 'throttled') {
      throw new Refusal(status.RESOURCE_EXHAUSTED, `Too many invalid tokens from ${address}: retry in a second`)
    }
    if (caller !== null) return caller
    throw new Refusal(
      status.UNAUTHENTICATED,
      'Invalid token: it matches neither an API token nor cluster.secret on this node',
    )
  }

  /**
   * Verifies that a gRPC call comes from a node of this cluster, by challenge and response. Until the caller has passed
   * both steps of that handshake, this throws a {@link Refusal} that carries the data for the caller's next step.
   */
  #checkNode(session: Http2Session, headers: IncomingHttpHeaders): void {
    const { identity } = this.#options
    const read = (key: string) => String(headers[key] ?? '')
    const challenge = this.#challenges.getOrInsertComputed(session, () => newNonce(identity))
    if (read(NODE_AUTH.challenge) !== challenge) {
      throw new Refusal(status.UNAUTHENTICATED, 'the connection is not authenticated', {
        [NODE_AUTH.challenge]: challenge,
        [NODE_AUTH.node]: identity.node,
      })
    }
    const claim = { caller: read(NODE_AUTH.node), target: identity.node, challenge }
    if (!verify(identity, { ...claim, signer: 'caller', subject: read(':path') }, read(NODE_AUTH.proof))) {
      throw new Refusal(
        status.UNAUTHENTICATED,
        'cluster.secret or cluster.name differs, or another node has taken its address',
      )
    }
    const nonce = read(NODE_AUTH.nonce)
    if (nonce === '') return
    const proof = prove(identity, { ...claim, signer: 'target', subject: nonce })
    throw new Refusal(status.ABORTED, 'the handshake is complete', {
      [NODE_AUTH.proof]: `${identity.node} ${proof}`.trimEnd(),
    })
  }
}
