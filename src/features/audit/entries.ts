/**
 * Audit entries are stored in several separate logs. Each log has its own retention, so a caller cannot push out the
 * entries of a more privileged caller by making many calls. The logs are:
 *
 * - `''` (the empty name) holds the permitted calls made with cluster-wide tokens.
 * - `'*'` holds all other calls: those made with a tenant's token, and refused ones.
 * - One log per tenant, named after it, holds a copy of each entry that the tenant's admins may see.
 *
 * Each entry is an {@link AuditEntry}, kept as JSON in the record store.
 */

import type { Static } from '@sinclair/typebox'
import { shortened } from '../../base/text/phrases.ts'
import { isTenantName } from '../../domain/ids.ts'
import type { AuditedCall } from '../../rpc/access/audit.ts'
import { maskTokens } from '../../rpc/access/token-masking.ts'
import type { ENTRY } from './schemas.ts'

export const OPERATORS_LOG = ''
export const OTHERS_LOG = '*'
/** The operation that deletes a tenant. */
export const TENANT_DELETION = 'DELETE /tenants/:tenant'

/** Maximum characters of each text field in an audit log entry. Longer text is truncated. */
const TEXT_CHARS_MAX = 200
const TARGET_FIELDS_MAX = 8

export type AuditEntry = Static<typeof ENTRY>

export function entryOf(call: AuditedCall, timeMs: number, node: string): AuditEntry {
  const { caller, address, protocol, operation, tenant, outcome, error } = call
  const fields = Object.entries(call.target).slice(0, TARGET_FIELDS_MAX)
  return {
    timeMs,
    node,
    caller: caller && cut(caller.name),
    callerTenant: caller?.tenant ?? null,
    address,
    protocol,
    operation,
    tenant: tenant && cut(tenant),
    target: Object.fromEntries(fields.map(([name, value]) => [name, cut(value)])),
    outcome,
    error,
  }
}

/**
 * Returns the names of the audit logs to which a call is written. A tenant's log gets all calls made with that tenant's
 * tokens. It also gets the calls of cluster-wide tokens that concern the tenant, unless they were refused.
 */
export function logsOf({ caller, operation, tenant, outcome }: AuditedCall): string[] {
  if (caller?.tenant) return [OTHERS_LOG, caller.tenant]
  if (outcome === 'refused' || caller === null) return [OTHERS_LOG]
  // A repeated request can end after the deletion, when the log already belongs to the next customer.
  if (operation === TENANT_DELETION) return [OPERATORS_LOG]
  return tenant !== null && isTenantName(tenant) ? [OPERATORS_LOG, tenant] : [OPERATORS_LOG]
}

function cut(given: string): string {
  const text = maskTokens(given)
  return shortened(text, TEXT_CHARS_MAX)
}
