/** Backs up and restores users, roles and API tokens. */

import {
  decodeRole,
  decodeToken,
  decodeUser,
  encodeRole,
  encodeToken,
  encodeUser,
} from '../../../auth/builtin/records.ts'
import type { RowRecord } from '../../backup/format/index.ts'
import type { RestoreStep } from '../../backup/stage.ts'
import { rowOf, type TableBackup } from '../../backup/stages/tables.ts'
import { newerQueueLimits } from '../user-input.ts'
import { DEFAULT_ROLE_STAGE } from './default-role.ts'
import { FIRST_USER_STAGE, supersedesFirstUser } from './first-user.ts'
import { limitedTable, toBackupRow } from './networks.ts'
import { passwordFields, restoredMark } from './passwords.ts'

const ROLES: TableBackup = {
  table: 'roles',
  code: 1,
  alias: limitedTable('roles'),
  check: (row) => encodeRole(decodeRole(row)),
  toBackup: (roles) => roles.map((role) => toBackupRow(rowOf(role))),
  toStored: withStorableLimits,
  supersedes: supersedesFirstUser,
}

const USERS: TableBackup = {
  table: 'users',
  code: 2,
  alias: limitedTable('users'),
  check: (row) => encodeUser(decodeUser(row)),
  async toBackup(users, parts) {
    const fields = await passwordFields(parts, users)
    return users.map((user) => toBackupRow(Object.assign(rowOf(user), fields.get(user))))
  },
  toStored: withStorableLimits,
  supersedes: supersedesFirstUser,
  writeWith: restoredMark,
}

const TOKENS: TableBackup = { table: 'tokens', code: 3, check: (row) => encodeToken(decodeToken(row)) }

export const USERS_BACKUP = { tables: [ROLES, USERS, TOKENS], stages: [FIRST_USER_STAGE, DEFAULT_ROLE_STAGE] }

/** Returns the value of a user or role without those limits that this cluster cannot store. */
function withStorableLimits({ parts, report }: RestoreStep, row: RowRecord, value: Uint8Array): Uint8Array {
  const { limits, initial, ...rest } = JSON.parse(Buffer.from(value).toString())
  if (limits === undefined) return value
  const skipped = parts.meta.state.isOpen('unlimited-queues') ? [] : newerQueueLimits(limits)
  for (const name of skipped)
    report.warn(`Skipped the ${name} of ${parts.format.describe(row)}: the feature gate "unlimited-queues" is closed`)
  if (skipped.length === 0) return value
  for (const name of skipped) delete limits[name]
  return Buffer.from(JSON.stringify({ ...rest, limits: Object.keys(limits).length > 0 ? limits : undefined, initial }))
}
