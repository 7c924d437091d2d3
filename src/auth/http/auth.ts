import { isUtf8 } from 'node:buffer'
import { createHmac, randomBytes } from 'node:crypto'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { HttpClient, type HttpClientResponse, type HttpEnvironment, isRedirect } from '../../base/net/http-client.ts'
import { InvalidPluginResponse } from '../../base/net/invalid-response.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { isPromise } from '../../base/scheduling/is-promise.ts'
import type { Clock } from '../../base/time/clock.ts'
import { DEFAULT_TENANT } from '../../domain/ids.ts'
import type { QoS } from '../../domain/message.ts'
import type {
  AuthPlugin,
  AuthRequest,
  AuthResult,
  Identity,
  Permissions,
  PublishDecision,
  SubscribeDecision,
} from '../../plugin/contract.ts'
import { type GuardOptions, PluginGuard, RequestDeclined } from '../../plugin/guard.ts'
import { ExpiringMap } from '../expiring-map.ts'
import { collectRemembered, RememberedLogins } from '../remembered-logins.ts'
import { WorkPool } from '../work-pool.ts'
import type { AuthHttpOptions } from './options.ts'
import { readCheck, readConnectResponse } from './response.ts'

const RESPONSE_BYTES_MAX = 256 * 1024
const WAITING_MAX = 10_000

/** A URL of the webhook. The pool shares its connections between the tenants. */
interface Endpoint {
  client: HttpClient
  pool: WorkPool
}

interface CachedDecision {
  allowed: boolean
  /** Until this time, the cached authorization decision is used without calling the webhook. */
  freshUntilMs: number
}

/**
 * Implements `auth: http`. The webhook is called once per CONNECT and returns the client's identity and permissions, so
 * messages cause no requests. If it returns no permissions, `checkUrl` is called for each topic and the decision is
 * cached.
 *
 * A {@link PluginGuard} reports failures and stops calling a webhook that is down. The `whenDown` option decides what
 * happens to clients meanwhile.
 */
export class HttpAuth implements AuthPlugin, MetricSource {
  readonly name = 'http'
  /** Incremented periodically to invalidate the authorization decisions that connections have cached. */
  generation = 0
  readonly #options: AuthHttpOptions
  readonly #clock: Clock
  readonly #guard: PluginGuard
  /**
   * Authorization requests have their own concurrency limit and circuit breaker, so that a client with many topics
   * cannot block logins.
   */
  readonly #checkGuard: PluginGuard
  readonly #connects: Endpoint
  readonly #checks: Endpoint | null
  readonly #logins: RememberedLogins
  readonly #checked: ExpiringMap<CachedDecision>
  /**
   * The clients for which the webhook must not be called yet, because it responded with `Retry-After`. The key is an
   * HMAC that identifies the client. The value is the HTTP status of that response.
   */
  readonly #postponed: ExpiringMap<number>
  readonly #key = randomBytes(32)
  readonly #expiry: BackgroundTask

  /** @param guard the options of the circuit breaker, and the timeout for a webhook call */
  constructor(options: AuthHttpOptions, guard: GuardOptions & { deadlineMs: number }, environment?: HttpEnvironment) {
    const { clock, deadlineMs } = guard
    const { headers, callsMax: connectionsMax, url, checkUrl, rememberedMax } = options
    const common = { clock, environment, headers, deadlineMs, connectionsMax, responseBytesMax: RESPONSE_BYTES_MAX }
    const endpoint = (url: string) => ({
      client: new HttpClient({ ...common, url }),
      pool: new WorkPool({
        clock,
        runningMax: connectionsMax,
        waitingMax: WAITING_MAX,
        waitMsMax: deadlineMs,
        hasReserve: true,
      }),
    })
    this.#options = options
    this.#clock = clock
    this.#guard = new PluginGuard('webhook', guard)
    this.#checkGuard = new PluginGuard('webhook-checks', guard)
    this.#connects = endpoint(url!)
    this.#checks = checkUrl === null ? null : endpoint(checkUrl)
    this.#logins = new RememberedLogins(options, clock)
    this.#postponed = new ExpiringMap(rememberedMax)
    this.#checked = new ExpiringMap(rememberedMax)
    this.#expiry = new BackgroundTask(clock, () => {
      this.generation++
      return options.allowedSeconds * 500
    })
  }

  async start(): Promise<void> {
    if (this.#checks !== null) this.#expiry.wake(this.#options.allowedSeconds * 500)
  }

  async stop(): Promise<void> {
    this.#expiry.cancel()
    this.#connects.client.close()
    this.#checks?.client.close()
  }

  authenticate(request: AuthRequest, owner: string = DEFAULT_TENANT): AuthResult | Promise<AuthResult> {
    const key = this.#logins.keyOf(request)
    const pluginCaller = { tenant: DEFAULT_TENANT, clientId: request.clientId, user: request.username, owner }
    const caller = ['connect', request.username || request.clientId, request.address]
    return this.#guard.call<AuthResult>(
      'connect',
      pluginCaller,
      async () => {
        const answer = await this.#call(this.#connects, owner, JSON.stringify(connectRequestOf(request)), caller)
        const checks =
          this.#checks === null ? null : (who: ClientIdentity) => this.#permissionsOf(who, request.clientId)
        const result = readConnectResponse(answer, request, this.#clock.now(), checks)
        this.#logins.remember(key, result)
        return result
      },
      () => true,
      (_failure, error) => this.#logins.afterFailure(key, error),
    )
  }

  /** Drops what is kept of a deleted tenant. */
  forgetTenant(tenant: string): void {
    this.#logins.forget(tenant)
    const field = `"tenant":${JSON.stringify(tenant)}`
    this.#checked.deleteIf((_, question) => question.includes(field))
  }

  collect(sink: MetricSink): void {
    this.#guard.collect(sink)
    if (this.#checks !== null) this.#checkGuard.collect(sink)
    collectRemembered(sink, this.#logins.size + this.#checked.size)
  }

  /**
   * Calls the webhook, unless it has told this client to retry later. `Retry-After` applies only to the client that got
   * it, so that one rate-limited user does not lock out the others.
   */
  async #call(
    { client, pool }: Endpoint,
    owner: string,
    body: string,
    caller: readonly string[],
  ): Promise<HttpClientResponse> {
    const keyOf = () => createHmac('sha256', this.#key).update(JSON.stringify(caller)).digest('base64')
    const postponed = this.#postponed.size === 0 ? undefined : this.#postponed.get(keyOf(), this.#clock.monotonic())
    if (postponed !== undefined)
      throw new RequestDeclined(`the webhook returned status ${postponed}, and its Retry-After has not passed`)
    const answer = await pool.run(owner, () => client.call(body))
    // 401 and 403 are decisions, not failures. Postponing after them would refuse a corrected password.
    if (answer.retryAfterMs > 0 && !isRedirect(answer.status) && answer.status !== 401 && answer.status !== 403)
      this.#postponed.set(keyOf(), answer.status, this.#clock.monotonic() + answer.retryAfterMs)
    return answer
  }

  #permissionsOf(who: ClientIdentity, clientId: string): Permissions {
    const authorize = (action: string, topic: string, qos: QoS, retain: boolean, stream?: string) =>
      this.#check({
        action,
        tenant: who.tenant,
        user: who.user,
        clientId,
        attributes: who.attributes,
        topic,
        qos,
        retain,
        ...(stream !== undefined && { stream }),
      })
    return {
      all: false,
      publish: (topic, qos, retain) => authorize('publish', topic, qos, retain),
      subscribe: (filter, qos) => toSubscribeDecision(authorize('subscribe', filter, qos, false)),
      replay: (stream, filter, qos) => toSubscribeDecision(authorize('subscribe', filter ?? '#', qos, false, stream)),
      // The webhook is not asked about individual deliveries: a client that was allowed to subscribe may receive every
      // matching message.
      receive: () => true,
    }
  }

  /**
   * Returns whether the authorization webhook allows access to a topic, or null if it gave no usable response and no
   * cached decision applies.
   */
  #check(question: CheckRequest): PublishDecision | Promise<PublishDecision> {
    const { whenDown, allowedSeconds, deniedSeconds, rememberSeconds } = this.#options
    const text = JSON.stringify(question)
    const now = this.#clock.monotonic()
    const known = this.#checked.get(text, now)
    if (known !== undefined && now < known.freshUntilMs) return known.allowed
    return this.#checkGuard.call<PublishDecision>(
      'check',
      question,
      async () => {
        const allowed = readCheck(
          await this.#call(this.#checks!, question.tenant, text, [
            'check',
            question.tenant,
            question.user,
            question.clientId,
          ]),
        )
        // Cache the webhook's "allow" for only half of `allowedSeconds`, because each connection caches it again for
        // the other half.
        const freshMs = allowed ? allowedSeconds * 500 : deniedSeconds * 1000
        const freshUntilMs = this.#clock.monotonic() + freshMs
        const keptMs = whenDown === 'remember' ? Math.max(freshMs, rememberSeconds * 1000) : freshMs
        this.#checked.set(text, { allowed, freshUntilMs }, this.#clock.monotonic() + keptMs)
        return allowed
      },
      () => true,
      (_failure, error) => {
        const remembers = whenDown === 'remember' && !(error instanceof InvalidPluginResponse)
        return remembers ? (known?.allowed ?? null) : null
      },
    )
  }
}

function toSubscribeDecision(
  decision: PublishDecision | Promise<PublishDecision>,
): SubscribeDecision | Promise<SubscribeDecision> {
  return isPromise(decision) ? decision.then(toSubscribeDecision) : (decision ?? 0x88)
}

type ClientIdentity = Omit<Identity, 'permissions'>

/** The body of an authorization request. For a subscription, `topic` is the filter. */
interface CheckRequest {
  action: string
  tenant: Identity['tenant']
  user: string
  clientId: string
  attributes: Readonly<Record<string, string>>
  topic: string
  qos: QoS
  retain: boolean
  /** The stream that a subscription replays. */
  stream?: string
}

/** Returns the body of an authentication request. A password that is not valid UTF-8 is sent as `passwordBase64`. */
function connectRequestOf({ password, ...request }: AuthRequest): object {
  if (password === null || isUtf8(password)) {
    return { ...request, password: password === null ? null : Buffer.from(password).toString() }
  }
  return { ...request, password: null, passwordBase64: Buffer.from(password).toString('base64') }
}
