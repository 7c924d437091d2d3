/** The roles that a node can have, in display order. */
export const ROLES = ['mqtt', 'dist', 'inbox', 'retain', 'api'] as const

/** The node roles that store data in Raft-replicated ranges. */
export const STATEFUL_ROLES = ['dist', 'inbox', 'retain'] as const

/**
 * Nodes with these roles route messages: `mqtt` nodes route publishes, and `inbox` nodes route wills. They therefore
 * need a copy of all subscriptions.
 */
const MATCHING_ROLES = ['mqtt', 'inbox'] as const
export const MATCHING: string = MATCHING_ROLES.join()

/**
 * True if a node with these roles matches topics against subscriptions, and so keeps a copy of all subscription routes.
 */
export function hasMatchingRole(roles: readonly string[]): boolean {
  return MATCHING_ROLES.some((role) => roles.includes(role))
}

/** Returns the service names under which other nodes discover a node with these roles. */
export function servicesOf(roles: readonly string[]): readonly string[] {
  return ROLES.filter((role) => role !== 'api' && roles.includes(role))
}

/** True if a node with these roles can hold replicas. Only such a node may found a cluster. */
export function isStateful(roles: readonly string[]): boolean {
  return STATEFUL_ROLES.some((role) => roles.includes(role))
}
