import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../domain/ids.ts'
import { type ApiRole, includesRole } from './api-roles.ts'

export { API_ROLES, type ApiRole } from './api-roles.ts'

/** The authenticated sender of a request. */
export interface ApiCaller {
  /** The token's name, for logs. It is never the secret itself. */
  name: string
  role: ApiRole
  /** The tenant that the token is restricted to, or null for a cluster-wide token. */
  tenant: TenantId | null
}

/** An API token with the permissions that it grants. */
export interface ApiToken extends ApiCaller {
  token: string
}

/** The access that a request's token gave when its headers arrived. */
export interface Grant {
  /** False once the token is deleted, has expired or was changed, or if a request without a token would now need one. */
  isValid(): boolean
  /** Calls `onRevoked` within a second after the grant becomes invalid. Returns a function that stops watching. */
  watch(onRevoked: (cause?: Error) => void): () => void
}

/** The states of tenants, as the HTTP API and the gRPC services check them. */
export interface TenantCheck {
  /**
   * Returns why a call is refused, or null: its token's tenant is not active, or it changes one that is being deleted.
   * @param changed the tenant whose data the call changes, if any
   */
  callRefusal(caller: ApiCaller, changed: string | null): BrokerError | null
  /** Reports each change of a state. Returns a function that unsubscribes. */
  watch(listener: () => void): () => void
  /** Returns a bounded wait while this node is receiving the changes from before its start, and otherwise null. */
  catchUp(): Promise<void> | null
}

/** The prefix of every API token that is stored in the cluster. */
export const STORED_TOKEN_PREFIX = 'fmq_'
export const STORED_TOKEN_RANDOM_BYTES = 32

/** Returns the `tenant/name` that follows the random bytes of a stored token, without validating it. */
export function keyOfStoredToken(secret: string): string {
  const bytes = Buffer.from(secret.slice(STORED_TOKEN_PREFIX.length), 'base64url')
  return bytes.subarray(STORED_TOKEN_RANDOM_BYTES).toString()
}

/**
 * The API tokens that are stored in the cluster, accepted in addition to those in a node's configuration. Stored tokens
 * alone do not make authentication mandatory: only a configured token does. A stored token that a request presents is
 * always checked.
 */
export interface StoredTokens {
  /**
   * Returns the caller that a token identifies, or null if the token is unknown or has expired. Throws UNAVAILABLE
   * while this node cannot read the tokens.
   */
  find(secret: string): ApiCaller | null
  /** Calls `onRevoked` once, within a second after the token is deleted or expires. Returns a function that cancels. */
  watch(secret: string, onRevoked: () => void): () => void
}

/** Returns the bearer token of an `Authorization` header if it has the form of a stored token, and otherwise null. */
export function storedTokenOf(authorization: string | undefined): string | null {
  const token = bearerTokenOf(authorization)
  return token?.startsWith(STORED_TOKEN_PREFIX) ? token : null
}

/** The prefix of the token of a console session. It is masked like a stored token. */
export const SESSION_TOKEN_PREFIX = `${STORED_TOKEN_PREFIX}session_`
const PROVIDER_TOKEN = new RegExp(`^(?:${SESSION_TOKEN_PREFIX}[\\w-]{43,}|[\\w-]{16,}\\.[\\w-]{16,}\\.[\\w-]{43,})$`)

/** An authenticated caller, with the access that its token gives. */
export interface Login {
  caller: ApiCaller
  grant: Grant
}

/** The tokens that rest on an OpenID provider: its access tokens, and the console's sessions. */
export interface ProviderTokens {
  /**
   * Returns the login, or the reason why the token is invalid. Throws NOT_AUTHORIZED if a valid token gives no role, and a
   * temporary error if it cannot be checked now.
   */
  verify(token: string): Promise<Login | string>
}

/** Whether a token has the form of a signed JWT or of a console session. Neither can be guessed. */
export function isProviderToken(token: string): boolean {
  return PROVIDER_TOKEN.test(token)
}

/** The identity that every request gets when no authentication is configured. */
export const ANONYMOUS: ApiCaller = { name: 'anybody', role: 'admin', tenant: null }

/** Returns the token of an `Authorization: Bearer` header, or null if the header is missing or has another form. */
export function bearerTokenOf(authorization: string | undefined): string | null {
  return /^Bearer +(\S+) *$/i.exec(authorization ?? '')?.[1] ?? null
}

/** Throws NOT_AUTHORIZED unless the caller's role includes `required`. */
export function checkRole({ name, role }: ApiCaller, required: ApiRole): void {
  if (includesRole(role, required)) return
  const message = `This operation requires the API role "${required}", but the token "${name}" has the role "${role}"`
  throw new BrokerError('NOT_AUTHORIZED', message)
}
