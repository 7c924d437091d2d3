import { BrokerError } from '../../base/errors.ts'
import { parseOption } from '../../base/options/option-value.ts'
import type { GroupSettings } from '../../domain/group-settings.ts'
import { toQueueLimit } from '../../domain/queue-limits.ts'
import { GROUP_OPTIONS } from '../../groups/definition.ts'
import type { TenantSettings } from '../../tenant/settings.ts'

const CEILINGS = [
  ['messagesMax', 'groupQueueMessagesMax'],
  ['bytesMax', 'groupQueueBytesMax'],
] as const

/**
 * Throws if a request would raise a group's limit above its tenant's setting, which a tenant's own token must not do.
 * Invalid values are left to the catalog.
 */
export function checkCeilings(
  input: { messagesMax?: unknown; bytesMax?: unknown },
  current: GroupSettings | null,
  settings: TenantSettings,
): void {
  for (const [key, setting] of CEILINGS) {
    if (input[key] === undefined) continue
    const parsed = parseOption(GROUP_OPTIONS[key], input[key])
    const ceiling = Math.max(toQueueLimit(settings[setting]), current === null ? 0 : toQueueLimit(current[key]))
    if (!parsed.ok || toQueueLimit(Number(parsed.value)) <= ceiling) continue
    throw new BrokerError(
      'NOT_AUTHORIZED',
      `Cannot raise "${key}" above the tenant's ${setting} (${settings[setting]}): this requires a cluster-wide token`,
    )
  }
}
