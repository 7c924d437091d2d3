/** Gives the users of an older backup the access that they had without a role. See `../default-role.ts`. */

import { DEFAULT_ROLE, decodeUser } from '../../../auth/builtin/records.ts'
import { type BackupStage, ofType, type RestoreStep } from '../../backup/stage.ts'
import { hasDefaultRole, storeFormerDefault } from '../default-role.ts'
import { toStoredRow } from './networks.ts'

/** This stage runs after the rows of its batch. The backup's roles precede its users. */
export const DEFAULT_ROLE_STAGE: BackupStage = {
  name: 'default-role',
  order: 21,
  async restore(step) {
    const { parts, records: restored, options, report } = step
    const { records } = parts
    if (options.dryRun) return
    if (parts.hasUnstoredUsers) warnOfUnstoredUsers(step)
    const users = ofType(restored, 'row')
      .map(toStoredRow)
      .filter(({ table }) => table === 'users')
    if (users.length === 0) return
    const stored = records.getMany(users.map(({ tenant, name }) => ({ table: 'users', tenant, name })))
    const tenants = stored.flatMap((user) => (user !== null && hasDefaultRole(decodeUser(user)) ? user.tenant : []))
    for (const tenant of new Set(tenants)) {
      if (await storeFormerDefault(records, tenant))
        report.warn(
          `Tenant ${tenant} has users without a role, so its role "default" keeps the full access that it had up to 0.8.0`,
        )
    }
  },
}

/** A backup without the role may also come from a cluster in which it allows nothing, so the restore grants no access. */
function warnOfUnstoredUsers({ parts: { format, records }, records: restored, report }: RestoreStep): void {
  const afterRoles = restored.filter(({ type }) => type !== 'setting' && type !== 'row')
  const tenants = [...new Set(afterRoles.flatMap((record) => format.tenantOf(record) ?? []))]
  if (tenants.some((tenant) => records.get({ table: 'roles', tenant, name: DEFAULT_ROLE }) === null))
    report.warn(
      'In a tenant without the user role "default", a JWT or a certificate that names no other role allows nothing. If the backup is from 0.8.0 or earlier, it allowed everything: define that role with `flockmq roles set`',
    )
}
