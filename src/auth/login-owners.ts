import { SizedMap } from '../base/collections/bounded-map.ts'
import { heapCapacity } from '../base/collections/capacity.ts'
import type { AuthRequest, AuthResult, ExtendedAuthResult } from '../plugin/contract.ts'
import { splitLogin } from './identity.ts'

/** About 100,000 users. */
const BYTES_MAX = 20 * 1024 * 1024
const NAME_LENGTH_MAX = 256

type Login = Pick<AuthRequest, 'username' | 'clientId'>

/**
 * Attributes a login to a tenant before its provider has responded, so that one tenant's failing logins affect no other.
 * That is the tenant of the user's last login, or else the one in its name. It grants nothing, so it need not be proven.
 */
export class LoginOwners {
  readonly #tenants = new SizedMap<string>(heapCapacity(BYTES_MAX))

  of(login: Login): string {
    return this.#tenants.get(nameOf(login)) ?? claimOf(login)
  }

  learn(login: Login, result: AuthResult | ExtendedAuthResult): void {
    const name = nameOf(login)
    if (result.result !== 'accepted' || name.length > NAME_LENGTH_MAX) return
    if (result.identity.tenant === claimOf(login)) this.#tenants.delete(name)
    else this.#tenants.set(name, result.identity.tenant)
  }
}

function nameOf({ username, clientId }: Login): string {
  return username || `\0${clientId}`
}

function claimOf({ username }: Login): string {
  return splitLogin(username ?? '').tenant
}
