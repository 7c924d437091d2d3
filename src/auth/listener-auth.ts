import type { MetricLabels, MetricSink } from '../base/metrics.ts'
import type { Message } from '../model/message.ts'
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
import { ALL_PERMISSIONS } from './none.ts'
import { OfflineLimits } from './offline-limits.ts'
import type { PasswordChecker } from './passwords/checker.ts'

export interface ListenerAuthOptions {
  /** The provider that `plugins.auth` selects. */
  fallback: GuardedAuth
  /** The providers of the listeners that select another one, by listener name. Listeners may share a provider. */
  own: ReadonlyMap<string, GuardedAuth>
  /** The password checker that the providers share, or null if none of them checks passwords. */
  passwords: PasswordChecker | null
  tenantFromUser: boolean
  /** True if a listener takes client ids from certificates. */
  certificateClientIds?: boolean | undefined
  /** True if a listener gives a role to certificates without a stored user. */
  certificateRoles?: boolean | undefined
}

/** Passes each authentication request to the provider of the client's listener. */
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
    this.name = options.fallback.name
    this.tenantFromUser = options.tenantFromUser
    this.providers = [...new Set([options.fallback, ...options.own.values()])]
    this.marksSessions =
      options.certificateClientIds === true || this.providers.some(({ bindsClientIds }) => bindsClientIds)
    this.verifiesUsers = this.providers.some(({ name }) => name !== 'none')
    this.offlineLimits = new OfflineLimits(options.fallback, options.own, options.certificateRoles === true)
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

  /**
   * Names the listener if it has its own provider. The role of a client without a stored user follows after U+0000. To
   * an earlier release that is an unknown listener, so it keeps the decision made at CONNECT.
   */
  storedListener(listener: string, { attributes }: Identity): string {
    const name = this.#options.own.has(listener) ? listener : ''
    const role = this.#providerOf(listener).name === 'builtin' ? attributes.certificateRole : undefined
    return role === undefined ? name : `${name}\0${role}`
  }

  authenticate(request: AuthRequest, wait?: LoginWait): AuthResult | Promise<AuthResult> {
    return this.#providerOf(request.listener).authenticate(request, wait)
  }

  claimedLogin(request: AuthRequest): ClaimedLogin | null {
    return this.#providerOf(request.listener).claimedLogin(request)
  }

  async authenticateExtended(request: ExtendedAuthRequest): Promise<ExtendedAuthResult> {
    return (await this.#providerOf(request.listener).authenticateExtended?.(request)) ?? NO_ENHANCED_AUTH
  }

  /**
   * Authorizes a will with the provider that accepted its client. `stored` comes from {@link storedListener}.
   * If this node lacks that provider, the decision made at CONNECT stands.
   */
  mayPublishWill(client: AwayClient, will: Pick<Message, 'topic' | 'qos' | 'retain'>, stored = ''): boolean {
    const [listener, certificateRole] = stored.split('\0')
    const provider = listener ? this.#options.own.get(listener) : this.#options.fallback
    return (
      provider?.mayPublishWill(certificateRole === undefined ? client : { certificateRole, ...client }, will) ?? true
    )
  }

  /**
   * Returns the current permissions of an offline client. They are unknown if only a login yields them, or if the
   * listeners have different providers.
   */
  offlinePermissions(client: AwayClient): Permissions | undefined {
    if (!this.verifiesUsers) return ALL_PERMISSIONS
    return this.providers.length === 1 ? this.providers[0]!.directory?.permissionsOf?.(client) : undefined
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

  #providerOf(listener: string): GuardedAuth {
    return this.#options.own.get(listener) ?? this.#options.fallback
  }
}
