/** The roles of the API. Each HTTP route and gRPC method declares the one that it needs. */

/**
 * API roles in ascending order; each includes the ones before it. `read` views state, `publish` sends and reads
 * messages, `operate` manages clients and nodes, and `admin` changes the cluster and tenant settings.
 */
export const API_ROLES = ['read', 'publish', 'operate', 'admin'] as const
export type ApiRole = (typeof API_ROLES)[number]

export function includesRole(role: ApiRole, required: ApiRole): boolean {
  return API_ROLES.indexOf(role) >= API_ROLES.indexOf(required)
}

/** The role that may read the payloads and properties of messages, through any operation. */
export const PAYLOAD_ROLE = 'publish' satisfies ApiRole

export interface Access {
  role: ApiRole
  /**
   * Set if a token that is restricted to a tenant is refused, even under that tenant's path. Otherwise a tenant could
   * raise its own limits, end its suspension, or choose the addresses that the broker connects to.
   */
  clusterWide?: boolean
  /** Set if a token that is restricted to a tenant is accepted, although the path is not under `/tenants`. */
  anyTenant?: boolean
}
