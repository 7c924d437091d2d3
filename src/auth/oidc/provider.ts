import type { JWTPayload } from 'jose'
import * as oauth from 'oauth4webapi'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import { type Logger, silentLogger } from '../../base/logging.ts'
import { describeStatus, HttpClient, type HttpEnvironment } from '../../base/net/http-client.ts'
import type { Clock } from '../../base/time/clock.ts'
import { RemoteKeys } from '../jwt/jwks.ts'
import { type SigningKey, SigningKeys } from '../jwt/key-revocation.ts'
import { KEY_SET_BYTES_MAX } from '../jwt/keys.ts'
import { JWT_OPTIONS } from '../jwt/options.ts'
import { verifyToken } from '../jwt/verify.ts'
import { isProtectedUrl } from './options.ts'

export interface ProviderContext {
  /** Its `now` is civil time. */
  clock: Clock
  log: Logger
  http?: HttpEnvironment | undefined
}

export interface VerifiedToken {
  claims: JWTPayload
  expiresMs: number
  signer: SigningKey
}

export const CLOCK_TOLERANCE_SECONDS = 30
const CALL_MS_MAX = 5_000
const REFRESH_MS = 300_000
/** How long the keys stay in use while the provider is down. */
const STALE_MS_MAX = 86_400_000

const TOKEN_RULES = {
  algorithms: JWT_OPTIONS.algorithms.choices.filter((name) => !name.startsWith('HS')),
  issuer: [],
  clockToleranceSeconds: CLOCK_TOLERANCE_SECONDS,
  expiryRequired: true,
}

interface Request {
  headers?: Record<string, string>
  body?: unknown
}

/** An OpenID provider's metadata and signing keys. Both are fetched in the background, so a node starts without them. */
export class Provider {
  /** The options of each request that oauth4webapi makes. {@link isProtectedUrl} replaces its own check for HTTPS. */
  readonly requests = {
    [oauth.allowInsecureRequests]: true,
    [oauth.customFetch]: (url: string, request: Request) => this.#fetch(url, request),
  }
  readonly #issuer: URL
  readonly #context: ProviderContext
  readonly #signers: SigningKeys
  readonly #keys: RemoteKeys
  readonly #calls = new Set<HttpClient>()
  #metadata: oauth.AuthorizationServer | null = null
  #isStopped = false

  constructor(issuer: string, context: ProviderContext) {
    const { clock, log } = context
    this.#issuer = new URL(issuer)
    this.#context = context
    this.#signers = new SigningKeys(clock, log)
    this.#keys = new RemoteKeys({
      clock,
      logger: { ...silentLogger, warn: (fields) => this.#warnOfOutage(fields) },
      signers: this.#signers,
      fetch: () => this.#fetchKeys(),
      refreshMs: REFRESH_MS,
      staleMsMax: STALE_MS_MAX,
    })
  }

  start(): void {
    void this.#keys.start()
  }

  stop(): void {
    this.#isStopped = true
    this.#keys.stop()
    for (const call of this.#calls) call.close()
  }

  /** Throws UNAVAILABLE if the provider has not been reached since the node started, and cannot be reached now. */
  async metadata(): Promise<oauth.AuthorizationServer> {
    return this.#metadata ?? (await this.#discover())
  }

  /** Returns the verified token, or the reason for rejecting it. Throws UNAVAILABLE if its key cannot be fetched. */
  async verify(token: string, audience: string): Promise<VerifiedToken | string> {
    const rules = { ...TOKEN_RULES, audience: [audience] }
    const verified = await verifyToken(token, this.#keys, rules, this.#context.clock.now()).catch((error: unknown) => {
      throw new BrokerError('UNAVAILABLE', errorMessage(error))
    })
    if (typeof verified === 'string') return verified
    const { payload, key } = verified
    // The issuer is checked here, because its exact spelling is known only once the keys have been fetched.
    if (payload.iss !== this.#metadata!.issuer) return 'the token has an invalid "iss" claim'
    if (!payload.sub) return 'the token has no "sub" claim'
    const expiresMs = (payload.exp! + CLOCK_TOLERANCE_SECONDS) * 1000
    return { claims: payload, expiresMs, signer: this.#signers.of(key as Exclude<typeof key, Uint8Array>) }
  }

  async #discover(): Promise<oauth.AuthorizationServer> {
    try {
      const response = await oauth.discoveryRequest(this.#issuer, this.requests)
      if (response.status !== 200) throw new Error(`its metadata has ${describeStatus(response.status)}`)
      const metadata = await oauth.processDiscoveryResponse(this.#issuer, response)
      for (const name of ['authorization_endpoint', 'token_endpoint', 'jwks_uri'] as const) {
        if (!isProtectedUrl(String(metadata[name]))) throw new Error(`its ${name} is not an https URL`)
      }
      this.#metadata = metadata
      return metadata
    } catch (error) {
      const stated = (error as { cause?: { body?: { issuer?: unknown } } }).cause?.body?.issuer
      const problem =
        typeof stated === 'string'
          ? `it states the issuer ${JSON.stringify(stated.slice(0, 200))}`
          : errorMessage(error)
      throw new BrokerError('UNAVAILABLE', `Cannot use the OpenID provider in api.oidc.issuer: ${problem}`)
    }
  }

  async #fetchKeys(): Promise<string> {
    const response = await this.#fetch((await this.#discover()).jwks_uri!, {})
    if (response.ok) return await response.text()
    throw new BrokerError('UNAVAILABLE', `The JWKS endpoint returned ${describeStatus(response.status)}`)
  }

  #warnOfOutage(fields: object): void {
    if (!this.#isStopped) this.#context.log.warn(fields, 'Cannot fetch the keys of the OpenID provider: retrying')
  }

  /** Uses the node's HTTP client, for its proxy settings and its limits. */
  async #fetch(url: string, { headers = {}, body }: Request): Promise<Response> {
    if (this.#isStopped) throw new BrokerError('UNAVAILABLE', 'The node is stopping')
    if (!isProtectedUrl(url)) throw new BrokerError('UNAVAILABLE', 'The OpenID provider has an endpoint without https')
    const client = new HttpClient({
      url,
      clock: this.#context.clock,
      environment: this.#context.http,
      connectionsMax: 1,
      deadlineMs: CALL_MS_MAX,
      responseBytesMax: KEY_SET_BYTES_MAX,
    })
    this.#calls.add(client)
    try {
      const response = await client.call(body ? String(body) : null, { headers })
      const init = { status: response.status, headers: { 'content-type': 'application/json' } }
      return new Response(response.body || null, init)
    } finally {
      this.#calls.delete(client)
      client.close()
    }
  }
}
