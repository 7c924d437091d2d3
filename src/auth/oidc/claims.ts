/** Decides from the provider's claims who a caller is, and what they may do. */
import { BrokerError } from '../../base/errors.ts'
import { isTenantName, type TenantId } from '../../domain/ids.ts'
import { API_ROLES, type ApiCaller } from '../../rpc/access/api-access.ts'
import { claimAt, namesAt, textAt } from '../jwt/claim-path.ts'
import type { OidcOptions } from './options.ts'

export type Claims = Readonly<Record<string, unknown>>

export interface Person extends ApiCaller {
  /** The claim `sub`. Unlike the name, it is unique and never changes. */
  subject: string
  /** The value of the roles claim that gave the role. */
  grantedBy: string
}

/** Keeps a person's name apart from those of API tokens, which cannot contain a colon. */
export const NAME_PREFIX = 'oidc:'
const NAME_CHARS_MAX = 190
/** OpenID Connect Core, section 2. */
const SUBJECT_CHARS_MAX = 255

/** The refusal of a person whom the provider has identified. */
export class NoRole extends BrokerError {
  readonly person: string

  constructor(person: string, reason: string) {
    super('NOT_AUTHORIZED', `"${person}" has no API role in FlockMQ: ${reason}. Ask an administrator for access`)
    this.person = person
  }
}

/** Returns the person with the highest role that the claims give, or the error for claims that give none. */
export function readPerson(given: Claims, options: OidcOptions): Person | NoRole {
  const { rolesClaim, tenantClaim } = options
  // Many providers let people enter any address.
  const claims = String(given.email_verified) === 'true' ? given : { ...given, email: undefined }
  const name = nameOf(claims, options)
  const subject = String(claims.sub).slice(0, SUBJECT_CHARS_MAX)
  const values = namesAt(claims, rolesClaim)
  const clusterWide = highestRole(values, options.roles)
  if (clusterWide !== null) return { name, subject, tenant: null, ...clusterWide }
  const ofTenant = highestRole(values, options.tenantRoles)
  if (ofTenant === null || tenantClaim === null) {
    return claimAt(claims, rolesClaim) === undefined
      ? new NoRole(name, `the provider sent no ${rolesClaim === 'email' ? 'verified ' : ''}claim "${rolesClaim}"`)
      : new NoRole(name, `no value of the claim "${rolesClaim}" is in api.oidc.roles or api.oidc.tenantRoles`)
  }
  const [tenant, ...others] = [claimAt(claims, tenantClaim)].flat()
  const text = typeof tenant === 'string' || typeof tenant === 'number' ? String(tenant) : ''
  if (others.length === 0 && isTenantName(text)) return { name, subject, tenant: text as TenantId, ...ofTenant }
  return new NoRole(name, `the claim "${tenantClaim}" must contain exactly one valid tenant name`)
}

/** Whether the configuration gives a person the role that it gave them at their sign-in. */
export function isStillGranted({ role, tenant, grantedBy }: Person, options: OidcOptions): boolean {
  return (tenant === null ? options.roles : options.tenantRoles)[role].includes(grantedBy)
}

function highestRole(values: string[], roles: OidcOptions['roles']): Pick<Person, 'role' | 'grantedBy'> | null {
  for (const role of API_ROLES.toReversed()) {
    const grantedBy = roles[role].find((value) => values.includes(value))
    if (grantedBy !== undefined) return { role, grantedBy }
  }
  return null
}

function nameOf(claims: Claims, { nameClaim }: OidcOptions): string {
  const paths = [...(nameClaim === null ? ['preferred_username', 'email'] : [nameClaim]), 'sub']
  const name = paths.map((path) => textAt(claims, path)).find(Boolean) ?? ''
  return NAME_PREFIX + name.slice(0, NAME_CHARS_MAX).replaceAll(/[\p{Cc}\p{Cs}]/gu, '\uFFFD')
}
