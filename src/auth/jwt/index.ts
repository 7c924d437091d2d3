import { resolve } from 'node:path'
import { decodeProtectedHeader, errors, type JWTHeaderParameters, type JWTPayload, jwtVerify } from 'jose'
import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import { describeStatus, HttpClient, type HttpEnvironment } from '../../base/io/http-client.ts'
import { UselessAnswer } from '../../base/io/invalid-response.ts'
import type { Logger } from '../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import type {
  AuthPlugin,
  AuthRequest,
  AuthResult,
  ExtendedAuthRequest,
  ExtendedAuthResult,
} from '../../plugin/contract.ts'
import { readIdentity } from './claims.ts'
import { RemoteKeys } from './jwks.ts'
import { Signers, signedBy } from './key-revocation.ts'
import { FileKeys, type Key, type KeySource, secretKey } from './keys.ts'
import type { JwtOptions } from './options.ts'

export interface JwtContext {
  clock: Clock
  logger: Logger
  /** Relative paths are taken from here. */
  folder: string
  http?: HttpEnvironment | undefined
}

interface Verified {
  payload: JWTPayload
  /** That made the signature. */
  key: Key
}

/** Within the host's deadline for an answer, see `node/plugins.ts`. */
const FETCH_MS_MAX = 3_000
const KEY_SET_BYTES_MAX = 1024 * 1024

/**
 * `auth: jwt`: clients show a token that somebody else signed (RFC 7519). It says who they are, what they may do, and
 * until when: a connection ends with its token, unless the client shows a new one before (MQTT 5.0 4.12.1).
 */
export class JwtAuth implements AuthPlugin, MetricSource {
  readonly name = 'jwt'
  readonly #options: JwtOptions
  readonly #context: JwtContext
  readonly #signers: Signers
  readonly #keys: KeySource
  readonly #client: HttpClient | null
  #accepted = 0
  #refused = 0

  /** `options` must be right: see `checkJwtOptions`. */
  constructor(options: JwtOptions, context: JwtContext) {
    const { clock, logger, folder } = context
    this.#options = options
    this.#context = context
    this.#signers = new Signers(clock, logger)
    this.#client =
      options.jwks === null
        ? null
        : new HttpClient({
            clock,
            environment: context.http,
            url: options.jwks,
            connectionsMax: 1,
            deadlineMs: FETCH_MS_MAX,
            answerBytesMax: KEY_SET_BYTES_MAX,
          })
    if (this.#client !== null) this.#keys = this.#remote(this.#client)
    else if (options.keyFile !== null)
      this.#keys = new FileKeys(resolve(folder, options.keyFile), { clock, logger, signers: this.#signers })
    else this.#keys = secretKey(options.secret!)
  }

  /** A secret is an option: it holds until the next start. */
  get generation(): number {
    return this.#signers.generation
  }

  async start(): Promise<void> {
    const { audience, jwks } = this.#options
    if (audience.length === 0 && jwks !== null) {
      const message = 'Tokens that were made for other services are taken too: set plugins.authJwt.audience'
      this.#context.logger.warn({ jwks: new URL(jwks).origin }, message)
    }
    await this.#keys.start()
  }

  async stop(): Promise<void> {
    this.#keys.stop()
    this.#client?.close()
  }

  authenticate(request: AuthRequest): AuthResult | Promise<AuthResult> {
    const { username, password } = request
    const token = this.#options.tokenFrom === 'username' ? username : password && Buffer.from(password).toString()
    return token ? this.#judge(token, request) : refused('a token is needed')
  }

  /** The data of the first AUTH is the token: there is nothing more to exchange. */
  async authenticateExtended(request: ExtendedAuthRequest): Promise<ExtendedAuthResult> {
    const { method, data } = request
    if (method !== this.#options.method) {
      return { result: 'refused', reasonCode: 0x8c, reason: `the method must be "${this.#options.method}"` }
    }
    if (data === null) return refused('a token is needed, as authentication data')
    const result = await this.#judge(Buffer.from(data).toString(), request)
    return result.result === 'accepted' ? { ...result, data: null } : result
  }

  collect(sink: MetricSink): void {
    const help = 'Tokens that clients showed.'
    sink.counter('flockmq_auth_tokens_total', help, this.#accepted, { result: 'accepted' })
    sink.counter('flockmq_auth_tokens_total', help, this.#refused, { result: 'refused' })
  }

  async #judge(token: string, request: AuthRequest): Promise<AuthResult> {
    const verified = await this.#verify(token)
    const result =
      typeof verified === 'string' ? refused(verified) : readIdentity(verified.payload, request.clientId, this.#options)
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

  /** What the token says, or why it is not believed. */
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
      if (!algorithms.includes(header.alg)) return 'the token is signed in a way that is not taken'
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
      if (error instanceof errors.JWTClaimValidationFailed) return `the token is refused for its "${error.claim}"`
      // What is no token at all throws a TypeError.
      if (error instanceof errors.JOSEError || error instanceof TypeError) return 'the token cannot be read'
      if (error instanceof BrokerError) throw error
      // An unusable key affects only the tokens that name it, so it must not open the circuit breaker.
      throw new UselessAnswer((error as Error).message, { cause: error })
    }
  }

  #remote(client: HttpClient): RemoteKeys {
    const { refreshSeconds, staleSecondsMax } = this.#options
    const fetch = async (): Promise<string> => {
      const { status, outcome, body, retryAfterMs } = await client.call(null)
      if (outcome === 'ok') return body
      keys.postpone(retryAfterMs)
      throw new BrokerError('UNAVAILABLE', `The key set's server answered with ${describeStatus(status)}`)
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

function refused(reason: string): Extract<AuthResult, { result: 'refused' }> {
  return { result: 'refused', reasonCode: 0x86, reason }
}
