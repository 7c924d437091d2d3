/** Ids are branded strings, so that one cannot be passed for another. */
export type Brand<Name extends string> = string & { readonly __brand: Name }

/**
 * Identifies a node in the cluster. It is random, stored in the data directory, and independent of the node's address.
 */
export type NodeId = Brand<'NodeId'>
/** Identifies a tenant. Every session, topic and quota belongs to one. */
export type TenantId = Brand<'TenantId'>
/** Name of a persistent session's queue: the client id, unique within the tenant. */
export type InboxId = Brand<'InboxId'>
/** Identifies a range, which is one shard of a key space. */
export type RangeId = Brand<'RangeId'>
/** The tenant of connections that do not specify one. */
export const DEFAULT_TENANT = 'default' as TenantId

const TENANT = /^[\p{L}\p{N}_.:@-]{1,64}$/u

/** A tenant name has up to 64 letters, digits and `_ . : @ -`, which are safe in keys, labels, paths and user names. */
export function isTenantName(name: string): boolean {
  return TENANT.test(name)
}

const UUID = /\b[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}\b/g

/** Replaces each node id in the text for which `nameOf` returns a name. */
export function replaceNodeIds(text: string, nameOf: (id: string) => string | null): string {
  return text.replaceAll(UUID, (id) => nameOf(id) ?? id)
}
