import type { MetricLabels, MetricSink } from '../base/metrics.ts'
import { isPromise } from '../base/scheduling/is-promise.ts'
import type { Message } from '../domain/message.ts'
import type {
  AuthRequest,
  AuthResult,
  AwayClient,
  ExtendedAuthRequest,
  ExtendedAuthResult,
  Identity,
  Permissions,
} from '../plugin/contract.ts'
import type { LoginWait } from '../plugin/login-wait.ts'
import type { ClientIdBindings } from './builtin/bound-client-ids.ts'
import type { ClientAuth, GuardedAuth } from './guard.ts'
import { type ClaimedLogin, NO_ENHANCED_AUTH } from './identity.ts'
import type { ListenerProviders } from './listener-providers.ts'
import {
  decodeSenderOrigin,
  decodeSessionOrigin,
  encodeSenderOrigin,
  type LoginIdentity,
  type LoginOrigin,
} from './login-origin.ts'
import { ALL_PERMISSIONS } from './none.ts'
import { OfflineLimits } from './offline-limits.ts'
import type { PasswordChecker } from './passwords/checker.ts'

export interface ListenerAuthOptions {
  providers: ListenerProviders<GuardedAuth>
  /** The password checker that the providers share, or null if none of them checks passwords. */
  passwords: PasswordChecker | null
  tenantFromUser: boolean
  /** True if a listener takes client ids from certificates. */
  certificateClientIds?: boolean | undefined
  /** True if a listener gives a role to certificates without a stored user. */
  certificateRoles?: boolean | undefined
}

/** Passes each authentication request to one provider of the client's listener. */
export class ListenerAuth implements ClientAuth {
  readonly name: string
  readonly tenantFromUser: boolean
  readonly providers: readonly GuardedAuth[]
  readonly marksSessions: boolean
  readonly verifiesUsers: boolean
  readonly offlineLimits: OfflineLimits
  bindings: ClientIdBindings | null = null
  readonly #options: ListenerAuthOptions

  constructor(options: ListenerAuthOptions) {
    this.#options = options
    this.name = options.providers
      .of('')
      .map(({ name }) => name)
      .join()
    this.tenantFromUser = options.tenantFromUser
    this.providers = options.providers.all
    this.marksSessions =
      options.certificateClientIds === true || this.providers.some(({ bindsClientIds }) => bindsClientIds)
    this.verifiesUsers = this.providers.some(({ name }) => name !== 'none')
    this.offlineLimits = new OfflineLimits(options.providers, options.certificateRoles === true)
  }

  /** Increases when the generation of any provider does. Hot path: it is read for each batch of publishes. */
  get generation(): number {
    let sum = 0
    for (let i = 0; i < this.providers.length; i++) sum += this.providers[i]!.generation || 0
    return sum
  }

  trackChanges(): (tenant: string) => boolean {
    const tests = this.providers.map((provider) => provider.trackChanges())
    return (tenant) => tests.some((hasChanged) => hasChanged(tenant))
  }

  storedListener(listener: string, identity: Identity): string {
    const { providers } = this.#options
    return encodeSenderOrigin(providers.storedName(listener), identity, providers.of(listener).length > 1)
  }

  /**
   * A provider that this node no longer uses has handed its users over, as after an import. Sessions of open listeners
   * name no provider, so a verified user of that name takes them. A client of an open listener only claims its name.
   */
  isOtherProvider({ provider }: LoginIdentity, source: string): boolean {
    const stored = decodeSessionOrigin(source).provider
    return stored !== provider && this.#options.providers.named(stored) !== undefined
  }

  authenticate(request: AuthRequest, wait?: LoginWait): AuthResult | Promise<AuthResult> {
    const provider = this.#providerFor(request)
    const response = provider.authenticate(request, wait)
    return isPromise(response) ? response.then((result) => from(provider, result)) : from(provider, response)
  }

  claimedLogin(request: AuthRequest): ClaimedLogin | null {
    return this.#providerFor(request).claimedLogin(request)
  }

  async authenticateExtended(request: ExtendedAuthRequest, wait?: LoginWait): Promise<ExtendedAuthResult> {
    const provider = this.#options.providers.of(request.listener).find((each) => each.authenticateExtended)
    return provider ? from(provider, await provider.authenticateExtended!(request, wait)) : NO_ENHANCED_AUTH
  }

  /**
   * Authorizes a will with the provider that accepted its client. `stored` comes from {@link storedListener}.
   * If this node lacks that provider, the decision made at CONNECT stands.
   */
  mayPublishWill(client: AwayClient, will: Pick<Message, 'topic' | 'qos' | 'retain'>, stored = ''): boolean {
    const origin = decodeSenderOrigin(stored)
    const { listener, provider, certificateRole, tokenRoles } = origin
    if (tokenRoles !== undefined)
      return this.#permissionsOf(client, origin)?.publish(will.topic, will.qos, will.retain) !== false
    const sender = certificateRole === undefined ? client : { certificateRole, ...client }
    return this.#options.providers.find(listener, provider)?.mayPublishWill(sender, will) ?? true
  }

  /**
   * Returns the current permissions of an offline client. They are unknown if only a login yields them, or if the node
   * has several providers and the session's `source` names none.
   */
  offlinePermissions(client: AwayClient, source = ''): Permissions | undefined {
    if (!this.verifiesUsers) return ALL_PERMISSIONS
    const origin = decodeSessionOrigin(source)
    return origin.provider !== undefined || this.providers.length === 1
      ? this.#permissionsOf(client, origin)
      : undefined
  }

  /** Reports each series once. Providers of the same kind have the same series, whose values are added up. */
  collect(sink: MetricSink): void {
    type Series = [type: 'counter' | 'gauge', name: string, help: string, value: number, labels?: MetricLabels]
    const totals = new Map<string, Series>()
    const add = (type: Series[0]) => (name: string, help: string, value: number, labels?: MetricLabels) => {
      const key = name + JSON.stringify(labels)
      const total = (totals.get(key)?.[3] ?? 0) + value
      totals.set(key, labels === undefined ? [type, name, help, total] : [type, name, help, total, labels])
    }
    const adder: MetricSink = {
      counter: add('counter'),
      gauge: add('gauge'),
      histogram: (...series) => sink.histogram(...series),
    }
    for (const provider of this.providers) provider.collect(adder)
    for (const [type, ...series] of totals.values()) sink[type](...series)
    this.#options.passwords?.collect(sink)
  }

  #permissionsOf(client: AwayClient, { provider, listener, tokenRoles }: LoginOrigin): Permissions | undefined {
    const { providers } = this.#options
    if (tokenRoles !== undefined) return providers.named(provider)?.roles?.permissionsOf(client, tokenRoles)
    return providers.find(listener, provider)?.directory?.permissionsOf?.(client)
  }

  /**
   * Chooses the one provider that decides a login. A token names its own user, so it goes to `jwt`. Any other login goes
   * to the first provider that has its user, or else to the last, which refuses an unknown user like a wrong password.
   */
  #providerFor(request: AuthRequest): GuardedAuth {
    const providers = this.#options.providers.of(request.listener)
    if (providers.length === 1) return providers[0]!
    const tokens = providers.find(({ name }) => name === 'jwt')
    if (tokens?.knows(request)) return tokens
    const others = providers.filter((provider) => provider !== tokens)
    return others.find((provider) => provider === others.at(-1) || provider.knows(request))!
  }
}

/** Names the provider in an identity. A guest of a users file counts as its user, but an open listener has no users. */
function from<Result extends ExtendedAuthResult | AuthResult>({ name }: GuardedAuth, result: Result): Result {
  if (result.result !== 'accepted' || name === 'none') return result
  const { provider: _, tokenRoles, ...rest }: LoginIdentity = result.identity
  // A plugin's identity may have fields of these names.
  return { ...result, identity: { provider: name, tokenRoles: name === 'jwt' ? tokenRoles : undefined, ...rest } }
}
