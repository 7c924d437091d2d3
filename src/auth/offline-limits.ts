/**
 * Finds the limits of a client that is offline. Its session stores their *source*, which is one of:
 *
 *     (empty)                                   the login had no queue limits
 *     JSON object                               the queue limits of the login, which cannot be looked up again
 *     provider 0x00 listener [0x00 role]        the user's current limits; see `ClientAuth.storedListener`
 */
import type { AwayClient, Identity, Permissions } from '../plugin/contract.ts'
import type { ClientLimits } from '../tenant/user-limits.ts'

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

interface Provider {
  readonly name: string
  readonly directory: UserDirectory | undefined
}

export class OfflineLimits {
  readonly #fallback: Provider
  readonly #own: ReadonlyMap<string, Provider>
  /** The providers that can give a client limits. */
  readonly #limiting: readonly Provider[]
  readonly #hasCertificateRoles: boolean

  /**
   * @param own the providers of the listeners that do not use `fallback`, by listener name
   * @param hasCertificateRoles whether a listener admits clients without a stored user
   */
  constructor(fallback: Provider, own: ReadonlyMap<string, Provider>, hasCertificateRoles: boolean) {
    this.#fallback = fallback
    this.#own = own
    this.#limiting = [...new Set([fallback, ...own.values()])].filter(({ name }) => name !== 'none')
    this.#hasCertificateRoles = hasCertificateRoles
  }

  revision(tenant: string): number {
    let sum = 0
    for (let i = 0; i < this.#limiting.length; i++) sum += this.#limiting[i]!.directory?.revision(tenant) ?? 0
    return sum
  }

  sourceOf(listener: string, { limits, attributes: { certificateRole } }: Identity): string {
    const { name, directory } = this.#own.get(listener) ?? this.#fallback
    if (directory !== undefined) {
      const source = `${name}\0${this.#own.has(listener) ? listener : ''}`
      return certificateRole === undefined ? source : `${source}\0${certificateRole}`
    }
    return limits === undefined ? '' : JSON.stringify(limits, ['queueMessagesMax', 'queueBytesMax', 'queueDropPolicy'])
  }

  /** @param source null for a session that an earlier release stored, or that was restored from a backup */
  lookUp(tenant: string, user: string, source: string | null): FoundLimits {
    if (source === null) return this.#infer(tenant, user)
    if (source === '') return undefined
    if (source.startsWith('{')) return JSON.parse(source) as ClientLimits
    const [name, listener, certificateRole] = source.split('\0')
    const provider = listener ? this.#own.get(listener) : this.#fallback
    if (provider?.directory === undefined || provider.name !== name) return 'unknown'
    const found = provider.directory.limitsOf(tenant, user, certificateRole)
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
