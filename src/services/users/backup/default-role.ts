/** Gives the users of an older backup the access that they had without a role. See `../default-role.ts`. */

import { decodeUser } from '../../../auth/builtin/records.ts'
import { type BackupStage, ofType } from '../../backup/stage.ts'
import { hasDefaultRole, storeFormerDefault } from '../default-role.ts'
import { toStoredRow } from './networks.ts'

/** This stage runs after the rows of its batch. The backup's roles precede its users. */
export const DEFAULT_ROLE_STAGE: BackupStage = {
  name: 'default-role',
  order: 21,
  async restore({ parts: { records }, records: restored, options, report }) {
    if (options.dryRun) return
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
