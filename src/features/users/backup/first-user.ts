/** An empty node creates the configured first user and its role before a restore can begin. The backup's take their place. */

import { FIRST_USER_MARKER, isUnchangedFirstUser } from '../../../auth/builtin/first-user.ts'
import { decodeUser } from '../../../auth/builtin/records.ts'
import { BrokerError } from '../../../base/errors.ts'
import { civilNow } from '../../../base/time/civil-time.ts'
import type { StoredRecord } from '../../../kv/records/index.ts'
import type { RowRecord } from '../../backup/format/index.ts'
import type { BackupStage, RestoreStep } from '../../backup/stage.ts'

/** How long after its creation the first user counts as new. Later, devices probably depend on its password. */
const FIRST_USER_NEW_MS = 24 * 3_600_000

/** Responds to the empty batch with which `flockmq restore` begins. */
export const FIRST_USER_STAGE: BackupStage = {
  name: 'first-user',
  order: 0,
  async restore(step) {
    if (step.records.length === 0) await reportFirstUser(step, civilNow(step.parts.clock))
  },
}

/** Reports what the configuration has created and is unchanged, and whether the users are as `flockmq init` leaves them. */
export async function reportFirstUser({ parts, report }: RestoreStep, nowMs: number): Promise<void> {
  const { records, firstUserKeys } = parts
  await records.sync()
  // Otherwise the user would be created after the restore, even if the backup's cluster had deleted it.
  if (firstUserKeys.length > 0 && records.get(FIRST_USER_MARKER) === null) {
    throw new BrokerError('UNAVAILABLE', 'Cannot restore: the node has not created the configured first user yet')
  }
  const [user, other] = records.scan({ table: 'users', limit: 2 }).records
  const isAlone = user !== undefined && other === undefined && isUnchangedFirstUser(records, user)
  report.hasOnlyFirstUser = isAlone && nowMs - decodeUser(user).createdMs < FIRST_USER_NEW_MS
  for (const key of firstUserKeys) {
    const stored = records.get(key)
    if (stored === null || !isUnchangedFirstUser(records, stored)) continue
    report.configuredRows.push({ ...key, isOnlyUser: isAlone && key.table === 'users' })
  }
}

/** Returns a warning if the row replaces the unchanged first user or its role, or else null. */
export function supersedesFirstUser(
  { parts, options }: RestoreStep,
  row: RowRecord,
  stored: StoredRecord,
): string | null {
  if (!options.replaceFirstUser || !isUnchangedFirstUser(parts.records, stored)) return null
  const subject = `The backup's ${parts.format.describe(row)}`
  return row.table === 'users'
    ? `${subject} replaces the first user of this new cluster. It has its password from the backup, not the one from \`flockmq init\``
    : `${subject} replaces the one that the configuration created`
}
