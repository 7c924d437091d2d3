import type { TenantId } from './ids.ts'

/**
 * API roles in ascending order; each includes the ones before it. `read` views state, `publish` sends and reads
 * messages, `operate` manages clients and nodes, and `admin` changes the cluster and tenant settings.
 */
export const API_ROLES = ['read', 'publish', 'operate', 'admin'] as const
export type ApiRole = (typeof API_ROLES)[number]

/** The authenticated sender of a request. */
export interface ApiCaller {
  /** The token's name, for logs. It is never the secret itself. */
  name: string
  role: ApiRole
  /** The tenant that the token is restricted to, or null for a cluster-wide token. */
  tenant: TenantId | null
}
