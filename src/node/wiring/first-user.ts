import { FirstUser, type FirstUserChange, type FirstUserOptions } from '../../auth/builtin/first-user.ts'
import type { Logger } from '../../base/logging.ts'
import { civilClock } from '../../base/time/civil-time.ts'
import { usesAuth } from '../../config/auth-providers.ts'
import type { Config } from '../../config/index.ts'
import type { NodeAudit } from '../../features/audit/wiring.ts'
import { FirstUserFile } from '../../features/config/agreed/first-user-file.ts'
import type { NodeParts } from '../../features/node-parts.ts'
import type { ApiCaller } from '../../rpc/access/api-access.ts'
import type { AuditedCall } from '../../rpc/access/audit.ts'
import { CONFIGURED_MS_MAX } from '../pending-definitions.ts'

const FILE_CALLER: ApiCaller = { name: 'configuration file', role: 'admin', tenant: null }

export interface ConfiguredFirstUser {
  apply(config: Config): Promise<void>
  warnings(before: Config): string[]
}

/** Creates the first user in a new cluster, and follows the edits of its options. Returns null without built-in users. */
export async function startFirstUser({
  config,
  cluster,
  ranges,
  clock,
  log,
  stops,
  audit,
}: NodeParts & { audit: NodeAudit }): Promise<ConfiguredFirstUser | null> {
  if (!usesAuth(config, 'builtin')) return null
  const { records, metaSettings: meta, meta: local } = ranges
  const optionsOf = ({ plugins }: Config): FirstUserOptions => ({
    ...plugins.authBuiltin.firstUser,
    tenantFromUser: plugins.tenantFromUser,
    report(change) {
      logChange(change, log)
      audit.record(auditedCall(change))
    },
  })
  const creator = new FirstUser(optionsOf(config), records, civilClock(clock), log)
  const file = new FirstUserFile({ records, meta, local, self: cluster.underlay.self.id, clock, log })
  stops.push(async () => {
    creator.stop()
    file.stop()
  })
  const apply = (next: Config): Promise<void> => file.apply(optionsOf(next), CONFIGURED_MS_MAX)
  await creator.start(CONFIGURED_MS_MAX)
  await apply(config)
  return { apply, warnings: (before) => file.warnings(optionsOf(before)) }
}

function logChange({ key: { table, tenant, name }, action, isApplied }: FirstUserChange, log: Logger): void {
  if (table === 'roles') {
    if (!isApplied)
      log.warn({ role: name, tenant }, 'The user role of firstUser stays deleted: create it with `flockmq roles`')
    return
  }
  const fields = { user: name, tenant }
  if (isApplied)
    log.info(
      fields,
      action === 'create' ? 'Created the first user' : 'Applied the edited configuration of the first user',
    )
  else if (action === 'create') log.warn(fields, 'The first user was edited, but stays deleted')
  else log.warn(fields, 'The first user was edited, but keeps the password that a command set')
}

function auditedCall({ key: { table, tenant, name }, action, isApplied }: FirstUserChange): AuditedCall {
  return {
    caller: FILE_CALLER,
    address: '',
    protocol: 'file',
    operation: `firstUser: ${action === 'create' ? `create ${table === 'users' ? 'user' : 'role'}` : action}`,
    tenant,
    target: { name },
    outcome: isApplied ? 'ok' : 'failed',
    error: isApplied ? null : 'CONFLICT',
  }
}
