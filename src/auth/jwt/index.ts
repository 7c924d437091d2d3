import { resolve } from 'node:path'
import { decodeJwt } from 'jose'
import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { describeStatus, HttpClient, type HttpEnvironment } from '../../base/net/http-client.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { RecordReader } from '../../kv/records/index.ts'
import type {
  AuthPlugin,
  AuthRequest,
  AuthResult,
  ExtendedAuthRequest,
  ExtendedAuthResult,
} from '../../plugin/contract.ts'
import type { LoginWait } from '../../plugin/login-wait.ts'
import { type ClaimedLogin, refused } from '../identity.ts'
import { readClaimedLogin, readIdentity } from './claims.ts'
import { RemoteKeys } from './jwks.ts'
import { SigningKeys } from './key-revocation.ts'
import { FileKeys, KEY_SET_BYTES_MAX, type KeySource, secretKey } from './keys.ts'
import type { JwtOptions } from './options.ts'
import { TokenRoles } from './token-roles.ts'
import { isToken, type Verified, verifyToken } from './verify.ts'

export interface JwtContext {
  clock: Clock
  logger: Logger
  /** The directory against which relative paths are resolved. */
  folder: string
  http?: HttpEnvironment | undefined
}

/**
 * Timeout for fetching the JWT key set. It is shorter than the default timeout for plugin calls; see `runtime/plugins.ts`.
 */
const FETCH_MS_MAX = 3_000

/**
 * Implements `auth: jwt`. Clients present a signed token (RFC 7519) with their identity, roles or permissions, and expiry time.
 * The connection is closed when the token expires, unless the client re-authenticates with a new one first (MQTT 5.0
 * 4.12.1).
 */
export class JwtAuth implements AuthPlugin, MetricSource {
  readonly name = 'jwt'
  readonly bindsClientIds: boolean
  readonly roles = new TokenRoles()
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
      this.#keys = new FileKeys(resolve(folder, options.keyFile), {
        clock,
        logger,
        signers: this.#signers,
        checksAudience: options.audience.length > 0,
      })
    else this.#keys = secretKey(options.secret!)
  }

  /**
   * Increases when a role changes or a signing key is revoked, so that connections recheck their permissions. A shared
   * secret can only be revoked by a restart.
   */
  get generation(): number {
    return this.#signers.generation + this.roles.generation
  }

  /** The keys of `keyFile`, or null if the keys have another source. */
  get fileKeys(): readonly object[] | null {
    return this.#keys instanceof FileKeys ? this.#keys.loaded : null
  }

  async start(): Promise<void> {
    await this.#keys.start()
  }

  /** Gives the provider the stored roles. Until they are loaded, a token that needs them is refused with 0x88. */
  attach(records: RecordReader): void {
    this.roles.attach(records)
  }

  async stop(): Promise<void> {
    this.roles.close()
    this.#keys.stop()
    this.#client?.close()
  }

  authenticate(request: AuthRequest, _owner?: string, wait?: LoginWait): AuthResult | Promise<AuthResult> {
    const token = this.#tokenOf(request)
    return token ? this.#authenticateToken(token, request, wait) : refused(0x86, 'a token is required')
  }

  knows(request: AuthRequest): boolean {
    return isToken(this.#tokenOf(request) ?? '')
  }

  /** Throws if the token is malformed. */
  claimedLogin(request: AuthRequest): ClaimedLogin | null {
    const token = this.#tokenOf(request)
    return token ? readClaimedLogin(decodeJwt(token), this.#options) : null
  }

  /** Handles MQTT 5 enhanced authentication. The authentication data is the JWT, so the exchange has a single step. */
  async authenticateExtended(request: ExtendedAuthRequest, wait?: LoginWait): Promise<ExtendedAuthResult> {
    const { method, data } = request
    if (method !== this.#options.method)
      return refused(0x8c, `the authentication method must be "${this.#options.method}"`)
    if (data === null) return refused(0x86, 'a token is required as the authentication data')
    const result = await this.#authenticateToken(Buffer.from(data).toString(), request, wait)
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

  async #authenticateToken(token: string, request: AuthRequest, wait?: LoginWait): Promise<AuthResult> {
    const verified = await verifyToken(token, this.#keys, this.#options, this.#context.clock.now(), wait)
    const result = typeof verified === 'string' ? refused(0x86, verified) : this.#identify(verified, request.clientId)
    if (result.result === 'refused') this.#refused++
    else this.#accepted++
    return result
  }

  #identify({ payload, key }: Verified, clientId: string): AuthResult {
    const signer = key instanceof Uint8Array ? undefined : this.#signers.of(key)
    return readIdentity(payload, clientId, this.#options, this.roles, signer)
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
