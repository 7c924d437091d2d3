import { types } from 'node:util'
import { errorMessage } from '../base/errors.ts'
import type { Logger } from '../base/logging.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import { isPromise } from '../base/scheduling/is-promise.ts'
import { DEFAULT_TENANT, isTenantName } from '../domain/ids.ts'
import type { Message, QoS } from '../domain/message.ts'
import type {
  AuthPlugin,
  AuthRequest,
  AuthResult,
  AwayClient,
  ExtendedAuthRequest,
  ExtendedAuthResult,
  Identity,
  Permissions,
  PublishDecision,
  SubscribeDecision,
  UnsubscribeDecision,
} from '../plugin/contract.ts'
import { type GuardOptions, type PluginCaller, PluginGuard } from '../plugin/guard.ts'
import type { LoginWait } from '../plugin/login-wait.ts'
import { parseUserLimits } from '../tenant/user-limits.ts'
import type { ClientIdBindings } from './builtin/bound-client-ids.ts'
import { type ClaimedLogin, UNAVAILABLE } from './identity.ts'
import { LoginOwners } from './login-owners.ts'
import type { OfflineLimits, RoleDirectory, UserDirectory } from './offline-limits.ts'

/** Maximum different warnings about rules that one provider logs until the node restarts. */
const WARNINGS_MAX = 1_000

/** Authentication as the MQTT server and the publisher of wills use it. No method throws or exceeds its timeout. */
export interface ClientAuth extends Pick<AuthPlugin, 'name' | 'generation'>, MetricSource {
  /** False if a user name cannot name a tenant (`plugins.tenantFromUser`). Default true. */
  readonly tenantFromUser?: boolean
  /** The client ids of stored users, if a listener uses `builtin`. They are reserved on all listeners. */
  readonly bindings?: ClientIdBindings | null
  /** True if a provider can set {@link Identity.ownsClientId}, which only the stored session remembers. */
  readonly marksSessions?: boolean
  /** True if any listener has another provider than `none`. */
  readonly verifiesUsers?: boolean
  /** Absent if no client has limits of its own. */
  readonly offlineLimits?: OfflineLimits
  /** Returns a test for whether a tenant's access rules may have changed since this call. */
  trackChanges?(): (tenant: string) => boolean
  authenticate(request: AuthRequest, wait?: LoginWait): AuthResult | Promise<AuthResult>
  /** Reads credentials without verifying them. Returns null if the provider cannot. */
  claimedLogin?(request: AuthRequest): ClaimedLogin | null
  authenticateExtended?(request: ExtendedAuthRequest, wait?: LoginWait): Promise<ExtendedAuthResult>
  /** Whether the session with this `limitsSource` belongs to a user of another provider than the identity's. */
  isOtherProvider?(identity: Identity, source: string): boolean
  /** Returns the `listener` to store with a will or a delayed message for {@link mayPublishWill}, or '' for none. */
  storedListener?(listener: string, identity: Identity): string
  mayPublishWill(client: AwayClient, will: Pick<Message, 'topic' | 'qos' | 'retain'>, listener?: string): boolean
}

/** A built-in provider also receives the tenant to which the login is attributed: see {@link LoginOwners}. */
interface BuiltInAuth extends Pick<ClientAuth, 'claimedLogin' | 'authenticateExtended'> {
  /** False if the provider's options rule out {@link Identity.ownsClientId}. */
  readonly bindsClientIds?: boolean
  readonly directory?: UserDirectory
  readonly roles?: RoleDirectory
  /** Whether the login is this provider's to decide. It verifies nothing. */
  knows?(request: AuthRequest): boolean
  /** Whether a tenant's access rules have changed since a generation. Without it, every change affects all tenants. */
  hasChanged?(tenant: string, generation: number): boolean
  authenticate(request: AuthRequest, owner: string, wait?: LoginWait): AuthResult | Promise<AuthResult>
}

export interface GuardedAuthOptions extends GuardOptions {
  /** True for a built-in plugin. Its permission checks cannot throw, so they are called without a guard. */
  trusted: boolean
}

/**
 * Wraps the auth plugin for the MQTT server, so that it never throws and always responds in time. If the plugin fails,
 * the request is refused temporarily, with reason code 0x88 (Server unavailable). A publish check reports such a
 * failure by returning null.
 */
export class GuardedAuth implements AuthPlugin, ClientAuth {
  readonly name: string
  /** True if the provider may set {@link Identity.ownsClientId}. */
  readonly bindsClientIds: boolean
  readonly directory: UserDirectory | undefined
  readonly roles: RoleDirectory | undefined
  /**
   * Handles MQTT 5 enhanced authentication. Absent if the plugin does not implement it: clients then get 0x8C (bad
   * authentication method).
   */
  readonly authenticateExtended?: (request: ExtendedAuthRequest, wait?: LoginWait) => Promise<ExtendedAuthResult>
  readonly #plugin: AuthPlugin
  readonly #guard: PluginGuard
  readonly #trusted: boolean
  readonly #logger: Logger
  readonly #owners = new LoginOwners()
  readonly #loggedWarnings = new Set<string>()

  constructor(plugin: AuthPlugin, options: GuardedAuthOptions) {
    this.name = plugin.name
    const declared = options.trusted ? (plugin as BuiltInAuth).bindsClientIds : undefined
    this.bindsClientIds = declared ?? !['none', 'file', 'builtin'].includes(plugin.name)
    this.directory = options.trusted ? (plugin as BuiltInAuth).directory : undefined
    this.roles = options.trusted ? (plugin as BuiltInAuth).roles : undefined
    this.#plugin = plugin
    this.#guard = new PluginGuard(plugin.name, options)
    this.#trusted = options.trusted
    this.#logger = options.logger
    if (plugin.authenticateExtended) this.authenticateExtended = (request, wait) => this.#extended(request, wait)
  }

  get generation(): number {
    return this.#plugin.generation
  }

  trackChanges(): (tenant: string) => boolean {
    const { generation } = this
    const builtIn = this.#trusted ? (this.#plugin as BuiltInAuth) : null
    return (tenant) => builtIn?.hasChanged?.(tenant, generation) ?? generation !== this.generation
  }

  authenticate(request: AuthRequest, wait?: LoginWait): AuthResult | Promise<AuthResult> {
    const owner = this.#owners.of(request)
    const answer = this.#guard.call<AuthResult>(
      'authenticate',
      { tenant: DEFAULT_TENANT, clientId: request.clientId, user: request.username, owner, wait },
      () =>
        this.#trusted
          ? (this.#plugin as BuiltInAuth).authenticate(request, owner, wait)
          : this.#plugin.authenticate(request),
      isAuthResult,
      () => UNAVAILABLE,
    )
    if (!isPromise(answer)) return this.#guarded(request, answer)
    return answer.then((result) => {
      this.#owners.learn(request, result)
      return this.#guarded(request, result)
    })
  }

  knows(request: AuthRequest): boolean {
    try {
      return this.#trusted && (this.#plugin as BuiltInAuth).knows?.(request) === true
    } catch {
      // The user's record is unreadable. Its login then fails in this provider, which reports it.
      return true
    }
  }

  claimedLogin(request: AuthRequest): ClaimedLogin | null {
    try {
      return (this.#trusted && (this.#plugin as BuiltInAuth).claimedLogin?.(request)) || null
    } catch {
      // A malformed token or an unreadable user record also fails the login, which reports it.
      return null
    }
  }

  /**
   * Asks the auth plugin whether an offline client's will may still be published, now that it is due. Returns true if
   * the plugin throws, so that a plugin failure does not lose a will.
   */
  mayPublishWill(client: AwayClient, will: Pick<Message, 'topic' | 'qos' | 'retain'>): boolean {
    const invoke = () => this.#plugin.mayPublishWill?.(client, will) !== false
    return this.#guard.callSync('mayPublishWill', client, invoke, true)
  }

  async start(): Promise<void> {
    await this.#plugin.start?.()
  }

  async stop(): Promise<void> {
    await this.#plugin.stop?.()
  }

  collect(sink: MetricSink): void {
    this.#guard.collect(sink)
    if ('collect' in this.#plugin && typeof this.#plugin.collect === 'function') this.#plugin.collect(sink)
  }

  async #extended(request: ExtendedAuthRequest, wait?: LoginWait): Promise<ExtendedAuthResult> {
    const owner = this.#owners.of(request)
    const answer = await this.#guard.call<ExtendedAuthResult>(
      'authenticateExtended',
      { tenant: DEFAULT_TENANT, clientId: request.clientId, user: request.username, owner, wait },
      () =>
        this.#trusted
          ? (this.#plugin as BuiltInAuth).authenticateExtended!(request, wait)
          : this.#plugin.authenticateExtended!(request),
      isExtendedAuthResult,
      () => UNAVAILABLE,
    )
    this.#owners.learn(request, answer)
    return this.#guarded(request, answer)
  }

  /**
   * Returns the authentication result with its permission checks wrapped, so that a plugin's exception does not reach
   * the caller.
   */
  #guarded<Result extends AuthResult | ExtendedAuthResult>(request: AuthRequest, result: Result): Result {
    if (result.result !== 'accepted') return result
    const { identity } = result
    const caller = { tenant: identity.tenant, clientId: request.clientId, user: identity.user }
    if (this.#trusted) {
      this.#logWarnings(identity)
      return result
    }
    const permissions = new GuardedPermissions(identity.permissions, this.#guard, caller)
    try {
      const limits = parseUserLimits(identity.limits, (problem) => new Error(problem))
      return { ...result, identity: { ...identity, permissions, limits } }
    } catch (error) {
      this.#logger.warn(
        { provider: this.name, ...caller, problem: errorMessage(error) },
        'Auth plugin returned invalid limits',
      )
      return UNAVAILABLE as Result
    }
  }

  #logWarnings({ tenant, user, permissions }: Identity): void {
    for (const warning of permissions.warnings ?? []) {
      if (this.#loggedWarnings.size === WARNINGS_MAX || this.#loggedWarnings.has(warning)) continue
      this.#loggedWarnings.add(warning)
      this.#logger.warn({ provider: this.name, tenant, user, warning }, 'ACL entry looks mistyped')
    }
  }
}

class GuardedPermissions implements Permissions {
  /** Absent if the plugin has no such check, so that an UNSUBSCRIBE does not wait for one. */
  readonly unsubscribe?: NonNullable<Permissions['unsubscribe']>
  readonly #permissions: Permissions
  readonly #guard: PluginGuard
  readonly #caller: PluginCaller

  constructor(permissions: Permissions, guard: PluginGuard, caller: PluginCaller) {
    this.#permissions = permissions
    this.#guard = guard
    this.#caller = caller
    if (permissions.unsubscribe === undefined) return
    this.unsubscribe = (filter) => {
      const invoke = () => permissions.unsubscribe!(filter)
      return guard.call<UnsubscribeDecision>('unsubscribe', caller, invoke, isBooleanOrNull, () => null)
    }
  }

  get all(): boolean {
    return this.#guard.callSync('all', this.#caller, () => this.#permissions.all === true, false)
  }

  get atHand(): boolean {
    return this.#guard.callSync('atHand', this.#caller, () => this.#permissions.atHand === true, false)
  }

  get dropsDeniedWill(): boolean {
    return this.#guard.callSync(
      'dropsDeniedWill',
      this.#caller,
      () => this.#permissions.dropsDeniedWill === true,
      false,
    )
  }

  /**
   * Whether the broker must check the client's permission for each message that it delivers. True if the plugin throws,
   * so that a plugin failure does not turn these checks off.
   */
  get filtersDeliveries(): boolean {
    const invoke = () => this.#permissions.filtersDeliveries === true
    return this.#guard.callSync('filtersDeliveries', this.#caller, invoke, true)
  }

  /**
   * Whether the client's credentials were revoked. False if the plugin throws, so that a plugin failure does not
   * disconnect clients.
   */
  get revoked(): boolean {
    return this.#guard.callSync('revoked', this.#caller, () => this.#permissions.revoked === true, false)
  }

  publish(topic: string, qos: QoS, retain: boolean): PublishDecision | Promise<PublishDecision> {
    const invoke = () => this.#permissions.publish(topic, qos, retain)
    return this.#guard.call<PublishDecision>('publish', this.#caller, invoke, isBooleanOrNull, () => null)
  }

  subscribe(filter: string, qos: QoS): SubscribeDecision | Promise<SubscribeDecision> {
    const invoke = () => this.#permissions.subscribe(filter, qos)
    return this.#guard.call<SubscribeDecision>(
      'subscribe',
      this.#caller,
      invoke,
      isSubscribeDecision,
      () => UNAVAILABLE.reasonCode,
    )
  }

  /** Undefined if the plugin has no such check. A getter, so that a connection does not hold a closure for it. */
  get replay(): Permissions['replay'] {
    const permissions = this.#permissions
    if (permissions.replay === undefined) return undefined
    return (stream, filter, qos) =>
      this.#guard.call<SubscribeDecision>(
        'replay',
        this.#caller,
        () => permissions.replay!(stream, filter, qos),
        isSubscribeDecision,
        () => UNAVAILABLE.reasonCode,
      )
  }

  delay(topic: string, qos: QoS, retain: boolean): boolean {
    const invoke = () => this.#permissions.delay?.(topic, qos, retain) !== false
    return this.#guard.callSync('delay', this.#caller, invoke, false)
  }

  receive(topic: string, isShared?: boolean): boolean {
    const invoke = () => this.#permissions.receive(topic, isShared) === true
    return this.#guard.callSync('receive', this.#caller, invoke, false)
  }
}

function isBoolean(answer: unknown): boolean {
  return typeof answer === 'boolean'
}

function isBooleanOrNull(answer: unknown): boolean {
  return answer === null || isBoolean(answer)
}

function isSubscribeDecision(answer: unknown): boolean {
  return isBoolean(answer) || (typeof answer === 'number' && answer >= 0x80 && isReasonCode(answer))
}

function isAuthResult(answer: AuthResult): boolean {
  if (typeof answer !== 'object' || answer === null) return false
  if (answer.result === 'accepted') return isIdentity(answer.identity)
  return answer.result === 'refused' && isReasonCode(answer.reasonCode) && typeof answer.reason === 'string'
}

function isExtendedAuthResult(answer: ExtendedAuthResult): boolean {
  if (typeof answer !== 'object' || answer === null) return false
  if (answer.result === 'refused') return isAuthResult(answer)
  if (answer.data !== null && !types.isUint8Array(answer.data)) return false
  return answer.result === 'continue' || (answer.result === 'accepted' && isIdentity(answer.identity))
}

/**
 * True for an error reason code (MQTT 5.0 2.4). A refusal with a success code would make the client think it is
 * connected.
 */
export function isReasonCode(code: unknown): boolean {
  return Number.isInteger(code) && (code as number) >= 0x80 && (code as number) <= 0xff
}

function isIdentity(identity: Identity): boolean {
  if (typeof identity !== 'object' || identity === null) return false
  const { tenant, user, attributes, permissions, expiresAtMs = null } = identity
  if (typeof tenant !== 'string' || !isTenantName(tenant) || typeof user !== 'string') return false
  if (expiresAtMs !== null && !Number.isFinite(expiresAtMs)) return false
  if (typeof attributes !== 'object' || attributes === null || typeof permissions !== 'object') return false
  if (permissions === null || typeof permissions.all !== 'boolean') return false
  if (permissions.unsubscribe !== undefined && typeof permissions.unsubscribe !== 'function') return false
  return [permissions.publish, permissions.subscribe, permissions.receive].every((check) => typeof check === 'function')
}
