/** The roles of the API. The HTTP routes and the gRPC services read the same table. */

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

/** The minimum role of each core operation. Paths are relative to `/api/v1`. A service's routes declare their own. */
export const ROLE_OF = {
  'GET /audit': 'admin',
  'GET /backup': 'admin',
  'POST /backup/attempt': 'admin',
  'GET /backup/pages': 'admin',
  'POST /backup/success': 'admin',
  'GET /balancers': 'read',
  'PUT /balancers/rules/{name}': 'admin',
  'DELETE /balancers/rules/{name}': 'admin',
  'GET /bans': 'read',
  'PUT /bans/{kind}/{value}': 'operate',
  'DELETE /bans/{kind}/{value}': 'operate',
  'GET /config': 'admin',
  'POST /config/apply': 'admin',
  'POST /config/reload': 'admin',
  'GET /connector-types': 'read',
  'GET /connectors': 'read',
  'GET /decommission/{node}': 'read',
  'POST /decommission/{node}': 'admin',
  'DELETE /decommission/{node}': 'admin',
  'GET /doctor': 'operate',
  'GET /doctor/bundle': 'admin',
  'GET /drain/{node}': 'read',
  'POST /drain/{node}': 'operate',
  'DELETE /drain/{node}': 'operate',
  'POST /stop-reservation': 'operate',
  'GET /events': 'read',
  'GET /gates': 'read',
  'PUT /gates/hold': 'admin',
  'DELETE /gates/hold': 'admin',
  'GET /limits': 'read',
  'PUT /limits': 'admin',
  'GET /history': 'read',
  'GET /log-level': 'read',
  'PUT /log-level': 'operate',
  'GET /members': 'read',
  'GET /members/{id}': 'read',
  'GET /overview': 'read',
  'GET /queue-problems': 'read',
  'GET /quota-problems': 'read',
  'GET /ranges': 'read',
  'GET /ranges/{id}': 'read',
  'POST /ranges/{id}/{act}': 'admin',
  'GET /rebalance': 'read',
  'POST /rebalance': 'operate',
  'DELETE /rebalance': 'operate',
  'POST /restore/{backup}': 'admin',
  'DELETE /restores': 'admin',
  'PUT /restores/{backup}': 'admin',
  'POST /restores/{backup}/tenants': 'admin',
  'GET /revocations': 'read',
  'PUT /revocations/{key}': 'operate',
  'DELETE /revocations/{key}': 'operate',
  'GET /services': 'read',
  'GET /settings': 'read',
  'PUT /settings': 'admin',
  'DELETE /settings/{name}': 'admin',
  'GET /status': 'read',
  'GET /stores': 'read',
  'GET /tenants': 'read',
  'DELETE /tenants/{tenant}': 'admin',
  'GET /tenants/{tenant}/audit': 'admin',
  'GET /tenants/{tenant}/backup': 'admin',
  'GET /tenants/{tenant}/backup/pages': 'admin',
  'GET /tenants/{tenant}/bans': 'read',
  'POST /tenants/{tenant}/bans/check': 'operate',
  'PUT /tenants/{tenant}/bans/{kind}/{value}': 'operate',
  'DELETE /tenants/{tenant}/bans/{kind}/{value}': 'operate',
  'GET /tenants/{tenant}/clients': 'read',
  'GET /tenants/{tenant}/connectors': 'read',
  'POST /tenants/{tenant}/connectors': 'admin',
  'GET /tenants/{tenant}/connectors/{name}': 'read',
  'PUT /tenants/{tenant}/connectors/{name}': 'admin',
  'DELETE /tenants/{tenant}/connectors/{name}': 'admin',
  'POST /tenants/{tenant}/connectors/{name}/pause': 'operate',
  'POST /tenants/{tenant}/connectors/{name}/resume': 'operate',
  'POST /tenants/{tenant}/connectors/{name}/test': 'admin',
  'GET /tenants/{tenant}/deletion': 'read',
  'GET /tenants/{tenant}/events': 'read',
  'GET /tenants/{tenant}/explain': 'read',
  'GET /tenants/{tenant}/groups': 'read',
  'GET /tenants/{tenant}/history': 'read',
  'GET /tenants/{tenant}/messages': 'publish',
  'GET /tenants/{tenant}/messages/sample': 'publish',
  'POST /tenants/{tenant}/publish': 'publish',
  'POST /tenants/{tenant}/publish/batch': 'publish',
  'GET /tenants/{tenant}/quotas': 'read',
  'POST /tenants/{tenant}/request': 'publish',
  'POST /tenants/{tenant}/resume': 'admin',
  'GET /tenants/{tenant}/retained': 'read',
  'DELETE /tenants/{tenant}/retained': 'publish',
  'POST /tenants/{tenant}/retained/expire': 'publish',
  'GET /tenants/{tenant}/retained/message': 'publish',
  'PUT /tenants/{tenant}/retained/message': 'publish',
  'DELETE /tenants/{tenant}/retained/message': 'publish',
  'GET /tenants/{tenant}/roles': 'read',
  'GET /tenants/{tenant}/roles/{name}': 'read',
  'PUT /tenants/{tenant}/roles/{name}': 'admin',
  'DELETE /tenants/{tenant}/roles/{name}': 'admin',
  'GET /tenants/{tenant}/queue-problems': 'read',
  'GET /tenants/{tenant}/queues': 'read',
  'GET /tenants/{tenant}/queues/{queue}': 'read',
  'GET /tenants/{tenant}/queues/{queue}/messages': 'read',
  'DELETE /tenants/{tenant}/queues/{queue}/messages/{sequence}': 'operate',
  'POST /tenants/{tenant}/queues/{queue}/purge': 'operate',
  'GET /tenants/{tenant}/sessions': 'read',
  'POST /tenants/{tenant}/sessions/expire': 'operate',
  'GET /tenants/{tenant}/sessions/{client}': 'read',
  'DELETE /tenants/{tenant}/sessions/{client}': 'operate',
  'GET /tenants/{tenant}/sessions/{client}/messages': 'read',
  'GET /tenants/{tenant}/sessions/{client}/subscriptions': 'read',
  'POST /tenants/{tenant}/sessions/{client}/subscriptions': 'operate',
  'DELETE /tenants/{tenant}/sessions/{client}/subscriptions': 'operate',
  'GET /tenants/{tenant}/sessions/{client}/will': 'read',
  'GET /tenants/{tenant}/settings': 'read',
  'PUT /tenants/{tenant}/settings': 'admin',
  'DELETE /tenants/{tenant}/settings/{name}': 'admin',
  'GET /tenants/{tenant}/state': 'read',
  'GET /tenants/{tenant}/subscriptions': 'read',
  'POST /tenants/{tenant}/suspend': 'admin',
  'GET /tenants/{tenant}/tokens': 'admin',
  'POST /tenants/{tenant}/tokens': 'admin',
  'DELETE /tenants/{tenant}/tokens/{name}': 'admin',
  'GET /tenants/{tenant}/top': 'read',
  'GET /tenants/{tenant}/topics': 'read',
  'GET /tenants/{tenant}/topics/search': 'read',
  'GET /tenants/{tenant}/traces': 'operate',
  'POST /tenants/{tenant}/traces': 'operate',
  'GET /tenants/{tenant}/traces/{id}': 'operate',
  'DELETE /tenants/{tenant}/traces/{id}': 'operate',
  'GET /tenants/{tenant}/traces/{id}/events': 'operate',
  'POST /tenants/{tenant}/user-batch': 'admin',
  'GET /tenants/{tenant}/user-export': 'admin',
  'POST /tenants/{tenant}/user-import': 'admin',
  'GET /tenants/{tenant}/users': 'read',
  'POST /tenants/{tenant}/users': 'admin',
  'GET /tenants/{tenant}/users/{name}': 'read',
  'PUT /tenants/{tenant}/users/{name}': 'admin',
  'DELETE /tenants/{tenant}/users/{name}': 'admin',
  'GET /tenants/{tenant}/users/{name}/access': 'read',
  'GET /tokens': 'admin',
  'POST /tokens': 'admin',
  'DELETE /tokens/{name}': 'admin',
  'GET /top': 'read',
  'GET /traffic': 'read',
  'PUT /traffic/{prefix}': 'admin',
  'DELETE /traffic/{prefix}': 'admin',
  'GET /whoami': 'read',
} as const satisfies Record<string, ApiRole>

/** The name of an operation in the role table: its method and path. */
export type CoreOperation = keyof typeof ROLE_OF

/** The names of an operation's path parameters. */
export type ParamsIn<Name> = Name extends `${string}{${infer Param}}${infer Rest}` ? Param | ParamsIn<Rest> : never

/**
 * Changes to settings and connectors need a cluster-wide token. Otherwise a tenant could raise its own limits, or choose
 * the addresses that the broker connects to.
 */
const CLUSTER_WIDE = /^(POST|PUT|DELETE) (\/tenants\/\{tenant\})?\/(settings|connectors)\b/
/** So does a tenant's life cycle: its state and its deletion. */
export const LIFE_CYCLE = /^\w+ \/tenants\/\{tenant\}(\/(state|suspend|resume|deletion))?$/

export interface Access {
  role: ApiRole
  /** Set if a token that is restricted to a tenant is refused, even under that tenant's path. */
  clusterWide?: boolean
  /** Set if a token that is restricted to a tenant is accepted, although the path is not under `/tenants`. */
  anyTenant?: boolean
}

/** Returns the access rule of an operation in the role table, or null for any other operation. */
export function accessOf(name: string): Access | null {
  if (!Object.hasOwn(ROLE_OF, name)) return null
  const role = ROLE_OF[name as CoreOperation]
  return { role, clusterWide: CLUSTER_WIDE.test(name) || LIFE_CYCLE.test(name), anyTenant: name === 'GET /whoami' }
}
