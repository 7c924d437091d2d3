import { BrokerError } from '../base/errors.ts'
import { detached } from '../base/text/detached.ts'
import { DEFAULT_TENANT, isTenantName, type TenantId } from '../domain/ids.ts'
import type { AuthRequest, AuthResult, ClientCertificate, LoginDiagnosis } from '../plugin/contract.ts'

/** A field of a certificate's subject (X.509 attribute CN, O or OU). */
export type CertificateField = 'cn' | 'o' | 'ou' | 'none'

/** Which fields of a verified client certificate a listener uses as the tenant and the user. */
export interface CertificateMapping {
  tenantFrom: CertificateField
  /**
   * The certificate field that holds the user name. Unless it is `none`, the certificate alone identifies the client,
   * and the user name and password in CONNECT are ignored.
   */
  userFrom: CertificateField
  /** The field that names the role of a client without a stored user. */
  roleFrom?: CertificateField
  /** The role of a client without a stored user, if its certificate names none. */
  role?: string | null
}

export type UserNameReader = (username: string) => { tenant: string; user: string }

export const NO_CERTIFICATE_MAPPING: CertificateMapping = { tenantFrom: 'none', userFrom: 'none' }

/**
 * The identity that a client claims. `proven` is true if a certificate proves it, and false if a password must still be
 * checked. `user` is null for an anonymous client.
 */
export type Claim = { ok: true; tenant: TenantId; user: string | null; proven: boolean } | { ok: false; reason: string }

/** Who credentials name, before they are verified. */
export interface ClaimedLogin {
  tenant: string
  user: string
  /** The only client id with which they are accepted, or null if there is none. */
  boundClientId: string | null
}

/** Throws INVALID_ARGUMENT unless the tenant in an operator's request is a valid name. */
export function validateTenant(tenant: string): void {
  if (isTenantName(tenant)) return
  const message = `"${tenant.slice(0, 100)}" is not a valid tenant name: it must be 1 to 64 letters, digits and _ . : @ -`
  throw new BrokerError('INVALID_ARGUMENT', message)
}

/**
 * `acme/alice` is user `alice` of tenant `acme`; a name without `/` belongs to the default tenant. This reads an
 * operator's file or command, where an invalid tenant is a mistake to report. For a client, use {@link splitLogin}.
 */
export function splitUserName(username: string): { tenant: string; user: string } {
  const slash = username.indexOf('/')
  if (slash < 0) return { tenant: DEFAULT_TENANT, user: username }
  return { tenant: username.slice(0, slash), user: username.slice(slash + 1) }
}

/** Returns how user names are read under `plugins.tenantFromUser`. If it is false, a `/` is an ordinary character. */
export function userNameReader(tenantFromUser = true): UserNameReader {
  return tenantFromUser ? splitUserName : wholeUserName
}

/**
 * Splits the user name that a client sends. The text before the first `/` selects a tenant only if it is a valid tenant
 * name. Otherwise the whole text is the user, because some clients send a version such as `?sdk=python/1.5` there.
 */
export function splitLogin(username: string): { tenant: string; user: string } {
  const named = splitUserName(username)
  // The tenant's name outlives the connection in many maps, and the user name can have 64 KiB.
  return isTenantName(named.tenant) ? { tenant: detached(named.tenant), user: named.user } : wholeUserName(username)
}

/** Like {@link userNameReader}, for the user name that a client sends. */
export function loginReader(tenantFromUser = true): UserNameReader {
  return tenantFromUser ? splitLogin : wholeUserName
}

function wholeUserName(user: string): { tenant: string; user: string } {
  return { tenant: DEFAULT_TENANT, user }
}

/**
 * Determines the tenant and user that a CONNECT claims. The tenant comes from the user name or from the client
 * certificate, never from both:
 * - Certificate supplies the tenant: a user name that names another tenant is refused.
 * - Certificate supplies only the user: the default tenant is used, whatever the user name says.
 */
export function readClaim(request: AuthRequest, mapping: CertificateMapping, tenantFromUser = true): Claim {
  const { certificate, username } = request
  const named = username === null ? null : loginReader(tenantFromUser)(username)
  if (
    certificate === null ||
    (certificate.tenant === undefined && mapping.tenantFrom === 'none' && mapping.userFrom === 'none')
  ) {
    return finish(named?.tenant ?? DEFAULT_TENANT, named?.user ?? null, false)
  }
  const tenant =
    certificate.tenant ?? (mapping.tenantFrom === 'none' ? DEFAULT_TENANT : readField(certificate, mapping.tenantFrom))
  if (tenant === null) return { ok: false, reason: `the certificate has no field "${mapping.tenantFrom}"` }
  if (mapping.userFrom !== 'none') {
    const user = readField(certificate, mapping.userFrom)
    if (user === null) return { ok: false, reason: `the certificate has no field "${mapping.userFrom}"` }
    return finish(tenant, user, true)
  }
  if (named !== null && named.user !== username && named.tenant !== tenant) {
    return { ok: false, reason: 'the tenant in the user name differs from the one in the certificate' }
  }
  return finish(tenant, named?.user ?? null, false)
}

function finish(tenant: string, user: string | null, proven: boolean): Claim {
  if (!isTenantName(tenant)) return { ok: false, reason: `${JSON.stringify(tenant)} is not a valid tenant name` }
  return { ok: true, tenant: tenant as TenantId, user, proven }
}

/** Returns null if the field is missing or empty. */
export function readField(
  certificate: Pick<ClientCertificate, 'commonName' | 'subject'>,
  field: Exclude<CertificateField, 'none'>,
): string | null {
  const value = field === 'cn' ? certificate.commonName : certificate.subject[field === 'o' ? 'O' : 'OU']
  // Node.js returns an array if the certificate's subject repeats a field. That is ambiguous, so the field counts as
  // missing.
  return typeof value === 'string' && value !== '' ? value : null
}

export function refused(reasonCode: number, reason: string): Extract<AuthResult, { result: 'refused' }> {
  return { result: 'refused', reasonCode, reason }
}

/** The result for both an unknown user and a wrong password. */
export const BAD_CREDENTIALS = refused(0x86, 'bad user name or password')

/** {@link BAD_CREDENTIALS}, with the cause that only operators see. */
export function badCredentials(diagnosis: LoginDiagnosis): Extract<AuthResult, { result: 'refused' }> {
  return Object.assign(refused(BAD_CREDENTIALS.reasonCode, BAD_CREDENTIALS.reason), { diagnosis })
}

export const NO_PASSWORD = badCredentials({ cause: 'the client sent no password' })

/** The result for a client that names an authentication method, if its provider has none: 0x8C. */
export const NO_ENHANCED_AUTH = refused(0x8c, 'Enhanced authentication is not enabled')

/** The result when the authentication provider fails or does not respond: 0x88, Server unavailable. */
export const UNAVAILABLE = refused(0x88, 'authentication is not available')
