import { resolve } from 'node:path'
import { decodeJwt, decodeProtectedHeader, errors, type JWTHeaderParameters, type JWTPayload, jwtVerify } from 'jose'
import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { describeStatus, HttpClient, type HttpEnvironment } from '../../base/net/http-client.ts'
import { InvalidPluginResponse } from '../../base/net/invalid-response.ts'
import type { Clock } from '../../base/time/clock.ts'
import type {
  AuthPlugin,
  AuthRequest,
  AuthResult,
  ExtendedAuthRequest,
  ExtendedAuthResult,
} from '../../plugin/contract.ts'
import { type ClaimedLogin, refused } from '../identity.ts'
import { readClaimedLogin, readIdentity } from './claims.ts'
import { RemoteKeys } from './jwks.ts'
import { SigningKeys, signedBy } from './key-revocation.ts'
import { FileKeys, KEY_SET_BYTES_MAX, type Key, type KeySource, secretKey } from './keys.ts'
import type { JwtOptions } from './options.ts'

export interface JwtContext {
  clock: Clock
  logger: Logger
  /** The directory against which relative paths are resolved. */
  folder: string
  http?: HttpEnvironment | undefined
}

interface Verified {
  payload: JWTPayload
  /** The key that verified the signature. */
  key: Key
}

/**
 * Timeout for fetching the JWT key set. It is shorter than the default timeout for plugin calls; see `node/plugins.ts`.
 */
const FETCH_MS_MAX = 3_000

/**
 * Implements `auth: jwt`. Clients present a signed token (RFC 7519) with their identity, permissions and expiry time.
 * The connection is closed when the token expires, unless the client re-authenticates with a new one first (MQTT 5.0
 * 4.12.1).
 */
export class JwtAuth implements AuthPlugin, MetricSource {
  readonly name = 'jwt'
  readonly bindsClientIds: boolean
  readonly #options: JwtOptions
  readonly #context: JwtContext
  readonly #signers: SigningKeys
  readonly #keys: KeySource
  readonly #client: HttpClient | null
  #accepted = 0
  #refused = 0

  /** `options` must already have been validated by `checkJwtOptions`. */
  constructor(options: JwtOptions, context: JwtContext) {
    const { clock, logger, folder } = context
    this.bindsClientIds = options.clientIdClaim !== null
    this.#options = options
    this.#context = context
    this.#signers = new SigningKeys(clock, logger)
    this.#client =
      options.jwks === null
        ? null
        : new HttpClient({
            clock,
            environment: context.http,
            url: options.jwks,
            connectionsMax: 1,
            deadlineMs: FETCH_MS_MAX,
            responseBytesMax: KEY_SET_BYTES_MAX,
          })
    if (this.#client !== null) this.#keys = this.#remote(this.#client)
    else if (options.keyFile !== null)
      this.#keys = new FileKeys(resolve(folder, options.keyFile), { clock, logger, signers: this.#signers })
    else this.#keys = secretKey(options.secret!)
  }

  /**
   * A number that changes when a JWT signing key is revoked, so that connections recheck their permissions. This does
   * not apply to a configured shared secret, which can only be revoked by a restart.
   */
  get generation(): number {
    return this.#signers.generation
  }

  /** The keys of `keyFile`, or null if the keys have another source. */
  get fileKeys(): readonly object[] | null {
    return this.#keys instanceof FileKeys ? this.#keys.loaded : null
  }

  async start(): Promise<void> {
    const { audience, jwks } = this.#options
    if (audience.length === 0 && jwks !== null) {
      const message =
        'JWT audience is not checked, so tokens issued for other services are accepted: set plugins.authJwt.audience'
      this.#context.logger.warn({ jwks: new URL(jwks).origin }, message)
    }
    await this.#keys.start()
  }

  async stop(): Promise<void> {
    this.#keys.stop()
    this.#client?.close()
  }

  authenticate(request: AuthRequest): AuthResult | Promise<AuthResult> {
    const token = this.#tokenOf(request)
    return token ? this.#authenticateToken(token, request) : refused(0x86, 'a token is required')
  }

  /** Throws if the token is malformed. */
  claimedLogin(request: AuthRequest): ClaimedLogin | null {
    const token = this.#tokenOf(request)
    return token ? readClaimedLogin(decodeJwt(token), this.#options) : null
  }

  /** Handles MQTT 5 enhanced authentication. The authentication data is the JWT, so the exchange has a single step. */
  async authenticateExtended(request: ExtendedAuthRequest): Promise<ExtendedAuthResult> {
    const { method, data } = request
    if (method !== this.#options.method)
      return refused(0x8c, `the authentication method must be "${this.#options.method}"`)
    if (data === null) return refused(0x86, 'a token is required as the authentication data')
    const result = await this.#authenticateToken(Buffer.from(data).toString(), request)
    return result.result === 'accepted' ? { ...result, data: null } : result
  }

  collect(sink: MetricSink): void {
    const help = 'JWTs presented by clients, by result.'
    sink.counter('flockmq_auth_tokens_total', help, this.#accepted, { result: 'accepted' })
    sink.counter('flockmq_auth_tokens_total', help, this.#refused, { result: 'refused' })
  }

  #tokenOf({ username, password }: AuthRequest): string | null {
    return this.#options.tokenFrom === 'username' ? username : password && Buffer.from(password).toString()
  }

  async #authenticateToken(token: string, request: AuthRequest): Promise<AuthResult> {
    const verified = await this.#verify(token)
    const result =
      typeof verified === 'string'
        ? refused(0x86, verified)
        : readIdentity(verified.payload, request.clientId, this.#options)
    if (result.result === 'refused') {
      this.#refused++
      return result
    }
    this.#accepted++
    const { key } = verified as Verified
    if (key instanceof Uint8Array) return result
    const permissions = signedBy(this.#signers.of(key), result.identity.permissions)
    return { ...result, identity: { ...result.identity, permissions } }
  }

  /** Returns the verified token, or the reason for rejecting it. */
  async #verify(token: string): Promise<Verified | string> {
    const { algorithms, issuer, audience, clockToleranceSeconds, expiryRequired } = this.#options
    const options = {
      algorithms: [...algorithms],
      clockTolerance: clockToleranceSeconds,
      currentDate: new Date(this.#context.clock.now()),
      requiredClaims: expiryRequired ? ['exp'] : [],
      ...(issuer.length === 0 ? {} : { issuer: [...issuer] }),
      ...(audience.length === 0 ? {} : { audience: [...audience] }),
    }
    try {
      const header = decodeProtectedHeader(token) as JWTHeaderParameters
      if (!algorithms.includes(header.alg)) return 'the token uses a signature algorithm that is not allowed'
      for (const key of await this.#keys.keysFor(header)) {
        try {
          return { payload: (await jwtVerify(token, key, options)).payload, key }
        } catch (error) {
          if (!(error instanceof errors.JWSSignatureVerificationFailed)) throw error
        }
      }
      return 'the token is not signed by a known key'
    } catch (error) {
      if (error instanceof errors.JWTExpired) return 'the token has expired'
      if (error instanceof errors.JWTClaimValidationFailed) return `the token has an invalid "${error.claim}" claim`
      // The JWT library throws a TypeError for input that is not a JWT at all.
      if (error instanceof errors.JOSEError || error instanceof TypeError) return 'the token is malformed'
      if (error instanceof BrokerError) throw error
      // An unusable signing key should fail only the JWTs that refer to it. So throw an error type that the auth
      // plugin's circuit breaker ignores. If the breaker opened, all logins would fail.
      throw new InvalidPluginResponse((error as Error).message, { cause: error })
    }
  }

  #remote(client: HttpClient): RemoteKeys {
    const { refreshSeconds, staleSecondsMax } = this.#options
    const fetch = async (): Promise<string> => {
      const { status, outcome, body, retryAfterMs } = await client.call(null)
      if (outcome === 'ok') return body
      keys.postpone(retryAfterMs)
      throw new BrokerError('UNAVAILABLE', `The JWKS endpoint returned ${describeStatus(status)}`)
    }
    const { clock, logger } = this.#context
    const keys = new RemoteKeys({
      clock,
      logger,
      fetch,
      signers: this.#signers,
      refreshMs: refreshSeconds * 1000,
      staleMsMax: staleSecondsMax * 1000,
    })
    return keys
  }
}
