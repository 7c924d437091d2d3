/** The tenant's settings are the ceiling for the limits that its own tokens give to users and roles. */
import type { Limited } from '../../auth/builtin/records.ts'
import { BrokerError } from '../../base/errors.ts'
import type { TenantSettings } from '../../tenant/settings.ts'
import { CAPPED_LIMITS, capLimit, type UserLimits } from '../../tenant/user-limits.ts'

/** The settings of the tenant whose token makes a change. */
export type Ceiling = TenantSettings

/**
 * Returns what to store for new limits. A value that a tenant's token sets is marked as capped, so that it also obeys a
 * setting that is lowered later. An unchanged value stays as it is, so a caller may send back what it has read.
 * @param ceiling undefined for an operator's token, which may exceed the settings
 */
export function withinCeiling(
  subject: string,
  limits: UserLimits | undefined,
  stored: Limited | null,
  ceiling: Ceiling | undefined,
): Limited {
  if (limits === undefined) return {}
  const cappedLimits = CAPPED_LIMITS.filter((name) => {
    const value = limits[name]
    if (value === undefined) return false
    if (value === stored?.limits?.[name]) return stored.cappedLimits?.includes(name)
    if (ceiling === undefined) return false
    const allowed = ceiling[name]
    if (capLimit(value, allowed) === value) return true
    throw new BrokerError(
      'NOT_AUTHORIZED',
      `Cannot give ${subject} the limit ${name}=${value === 0 ? '0 (unlimited)' : value}: the tenant's setting is ${allowed}, and only a cluster-wide token may exceed it`,
    )
  })
  return cappedLimits.length === 0 ? { limits } : { limits, cappedLimits }
}
