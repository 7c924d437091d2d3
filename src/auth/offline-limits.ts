/** Finds the limits of a client that is offline. Its session stores their *source*: see `login-origin.ts`. */
import type { AwayClient, Permissions } from '../plugin/contract.ts'
import type { ClientLimits } from '../tenant/user-limits.ts'
import type { ListenerProviders } from './listener-providers.ts'
import { decodeSessionOrigin, encodeSessionOrigin, type LoginIdentity } from './login-origin.ts'

/** `unavailable`: this node has not loaded the users. `unknown`: it has no way to find the limits. */
export type FoundLimits = ClientLimits | undefined | 'unavailable' | 'unknown'

/** The users of a provider that can read them without a login. */
export interface UserDirectory {
  /** Rises whenever the limits of one of the tenant's users may have changed. */
  revision(tenant: string): number
  limitsOf(tenant: string, user: string, certificateRole?: string): FoundLimits | 'no-user'
  /** Returns the current permissions of an offline client, or undefined if its user is not known here. */
  permissionsOf?(client: AwayClient): Permissions | undefined
}

/** The stored roles, as a provider applies them to the clients whose tokens select them. */
export interface RoleDirectory extends Pick<UserDirectory, 'revision'> {
  /** @param own the limits of the token, which come first */
  limitsOf(tenant: string, roles: readonly string[], own: ClientLimits): FoundLimits
  /** Returns undefined if this node has not loaded the roles. */
  permissionsOf(client: AwayClient, roles: readonly string[]): Permissions | undefined
}

interface Provider {
  readonly name: string
  readonly directory: UserDirectory | undefined
  readonly roles?: RoleDirectory | undefined
}

export class OfflineLimits {
  readonly #providers: ListenerProviders<Provider>
  /** The providers that can give a client limits. */
  readonly #limiting: readonly Provider[]
  readonly #hasCertificateRoles: boolean

  /** @param hasCertificateRoles whether a listener admits clients without a stored user */
  constructor(providers: ListenerProviders<Provider>, hasCertificateRoles: boolean) {
    this.#providers = providers
    this.#limiting = providers.all.filter(({ name }) => name !== 'none')
    this.#hasCertificateRoles = hasCertificateRoles
  }

  revision(tenant: string): number {
    let sum = 0
    for (let i = 0; i < this.#limiting.length; i++) {
      const { directory, roles } = this.#limiting[i]!
      sum += (directory ?? roles)?.revision(tenant) ?? 0
    }
    return sum
  }

  sourceOf(listener: string, identity: LoginIdentity): string {
    const isByName = this.#providers.named(identity.provider)?.directory !== undefined
    return encodeSessionOrigin(this.#providers.storedName(listener), identity, isByName)
  }

  /** @param source null for a session that an earlier release stored, or that was restored from a backup */
  lookUp(tenant: string, user: string, source: string | null): FoundLimits {
    if (source === null) return this.#infer(tenant, user)
    const { provider, listener, certificateRole, tokenRoles, limits } = decodeSessionOrigin(source)
    if (tokenRoles !== undefined) {
      const roles = this.#providers.named(provider)?.roles
      return roles === undefined ? 'unknown' : roles.limitsOf(tenant, tokenRoles, limits!)
    }
    if (limits !== undefined) return limits
    const directory = this.#providers.find(listener, provider)?.directory
    if (directory === undefined) return 'unknown'
    const found = directory.limitsOf(tenant, user, certificateRole)
    return found === 'no-user' ? undefined : found
  }

  /** Finds a user's limits if only one provider can have supplied them. */
  #infer(tenant: string, user: string): FoundLimits {
    if (this.#limiting.length === 0) return undefined
    const { directory } = this.#limiting[0]!
    if (this.#limiting.length > 1 || directory === undefined) return 'unknown'
    const found = directory.limitsOf(tenant, user)
    if (found !== 'no-user') return found
    return this.#hasCertificateRoles ? 'unknown' : undefined
  }
}
