import { BrokerError } from '../../base/errors.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { TokenBucket } from '../../base/scheduling/token-bucket.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import { type ApiCaller, type Login, SESSION_TOKEN_PREFIX } from '../../rpc/access/api-access.ts'
import { NoRole, readPerson } from './claims.ts'
import { CodeFlow } from './code-flow.ts'
import type { OidcLogins, SignInCallback, SignInRequest, StartedSignIn } from './contract.ts'
import type { OidcOptions } from './options.ts'
import { Provider, type ProviderContext } from './provider.ts'
import { Sessions } from './sessions.ts'

export interface OidcContext extends ProviderContext {
  records: RecordStore
  /** Throws if the cluster cannot store a session of this caller. */
  checkSession(caller: ApiCaller): Promise<void>
}

/** Limits the calls to the provider that unauthenticated requests can cause. A sign-in has two steps. */
const STEPS_PER_SECOND = 20
const RECHECK_MS = 500
/** A token with an unknown key waits for the provider's keys, and stays in memory even if its sender disconnects. */
const TOKEN_CHARS_MAX = 16_384

/** Implements `api.oidc`: the console's sign-in, its sessions, and the provider's access tokens. */
export class Oidc implements OidcLogins {
  readonly host: string
  readonly #options: OidcOptions
  readonly #context: OidcContext
  readonly #provider: Provider
  readonly #flow: CodeFlow
  readonly #sessions: Sessions
  readonly #steps: TokenBucket

  /** `options` must have an issuer, and have passed `checkOidcOptions`. */
  constructor(options: OidcOptions, context: OidcContext) {
    this.host = new URL(options.issuer!).host
    this.#options = options
    this.#context = context
    this.#provider = new Provider(options.issuer!, context)
    this.#flow = new CodeFlow(options, this.#provider, context.log)
    this.#sessions = new Sessions(options, context.records, context.clock)
    this.#steps = new TokenBucket(STEPS_PER_SECOND, context.clock.monotonic())
  }

  start(): void {
    this.#provider.start()
  }

  stop(): void {
    this.#provider.stop()
  }

  async startSignIn(request: SignInRequest): Promise<StartedSignIn> {
    this.#admitStep()
    return await this.#flow.start(request)
  }

  async finishSignIn(callback: SignInCallback): Promise<{ token: string; caller: ApiCaller }> {
    this.#admitStep()
    const person = await this.#flow.finish(callback)
    await this.#context.checkSession(person)
    return { token: await this.#sessions.create(person), caller: callerOf(person) }
  }

  async signOut(token: string): Promise<ApiCaller | null> {
    const person = await this.#sessions.verify(token)
    if (typeof person === 'string') return null
    await this.#sessions.delete(token)
    return callerOf(person)
  }

  async verify(token: string): Promise<Login | string> {
    if (!token.startsWith(SESSION_TOKEN_PREFIX)) return await this.#verifyAccessToken(token)
    const person = await this.#sessions.verify(token)
    return typeof person === 'string' ? person : this.#login(person, () => this.#sessions.isValid(token))
  }

  async #verifyAccessToken(token: string): Promise<Login | string> {
    const { audience } = this.#options
    if (audience === null) return 'access tokens are accepted only with api.oidc.audience'
    if (token.length > TOKEN_CHARS_MAX) return `the token has more than ${TOKEN_CHARS_MAX} characters`
    const verified = await this.#provider.verify(token, audience)
    if (typeof verified === 'string') return verified
    const { claims, expiresMs, signer } = verified
    // Such a token is valid only with a proof of its holder's key (RFC 9449, RFC 8705).
    if (claims.cnf !== undefined) return 'the token is bound to a key, and is no bearer token'
    const person = readPerson(claims, this.#options)
    if (person instanceof NoRole) throw person
    return this.#login(person, () => !signer.isRevoked && this.#context.clock.now() < expiresMs)
  }

  #login(person: ApiCaller, isValid: () => boolean): Login {
    const watch = (onRevoked: () => void) => {
      const checks = new BackgroundTask(this.#context.clock, () => (isValid() ? RECHECK_MS : void onRevoked()))
      checks.wake(RECHECK_MS)
      return () => checks.stop()
    }
    return { caller: callerOf(person), grant: { isValid, watch } }
  }

  #admitStep(): void {
    if (this.#steps.tryTake(this.#context.clock.monotonic())) return
    throw new BrokerError('OVERLOADED', 'Too many sign-ins are in progress on this node: retry in a second')
  }
}

function callerOf({ name, role, tenant }: ApiCaller): ApiCaller {
  return { name, role, tenant }
}
