/**
 * Carries through a backup whether a user's password came from `firstUser`, which decides whether an edit of that block
 * may replace it. A password from a backup that does not say is assumed to be the file's if the one that it replaces was.
 */
import { firstUserKeys, isUnchangedFirstUser } from '../../../auth/builtin/first-user.ts'
import { isMarked, markedUsers, markOfPassword, markWrite } from '../../../auth/builtin/first-user-marks.ts'
import { jsonFields } from '../../../base/text/json.ts'
import type { RecordKey, RecordWrite, StoredRecord } from '../../../kv/records/index.ts'
import type { RowRecord } from '../../backup/format/index.ts'
import type { ExportParts } from '../../backup/stage.ts'

type Origin = 'file' | 'assumed' | 'command'

/** Returns the field that the backup adds to each of these users that a file has named, if its value is known. */
export async function passwordFields(
  parts: ExportParts,
  users: readonly StoredRecord[],
): Promise<Map<StoredRecord, Pick<RowRecord, 'hasPasswordOfFile'>>> {
  const fields = new Map<StoredRecord, Pick<RowRecord, 'hasPasswordOfFile'>>()
  const named = [...markedUsers(parts.records), ...configuredKeys(parts)]
  for (const user of users.filter((each) => named.some((key) => isSameKey(key, each)))) {
    const origin = await originOf(parts, user)
    if (origin !== null && origin !== 'assumed') fields.set(user, { hasPasswordOfFile: origin === 'file' })
  }
  return fields
}

/** Returns the mark, if any, that must be written together with a restored user. */
export async function restoredMark(
  parts: ExportParts,
  row: RowRecord,
  replaced: StoredRecord | null,
): Promise<RecordWrite | null> {
  const { records } = parts
  const key = { table: 'users', tenant: row.tenant, name: row.name } as const
  const passwordHash = hashOf(row)
  if (row.hasPasswordOfFile === true) return await markWrite(key, passwordHash)
  if (row.hasPasswordOfFile === false) return await markWrite(key)
  if (replaced === null || passwordHash === null) return null
  if (!isMarked(records, key) && !configuredKeys(parts).some((each) => isSameKey(each, key))) return null
  const origin = await originOf(parts, replaced)
  if (origin !== 'file' && origin !== 'assumed') return null
  return await markWrite(key, passwordHash, origin === 'assumed' || hashOf(replaced) !== passwordHash)
}

/** Returns null for a user without a password. The first two conditions cover what a release without marks has written. */
async function originOf({ records, firstUser }: ExportParts, user: StoredRecord): Promise<Origin | null> {
  const passwordHash = hashOf(user)
  if (passwordHash === null) return null
  if (passwordHash === firstUser?.passwordHash || isUnchangedFirstUser(records, user)) return 'file'
  return (await markOfPassword(records, user, passwordHash)) ?? 'command'
}

function configuredKeys({ firstUser }: ExportParts): RecordKey[] {
  return firstUser === undefined ? [] : firstUserKeys(firstUser)
}

function isSameKey(a: RecordKey, b: RecordKey): boolean {
  return a.name === b.name && a.tenant === b.tenant && a.table === b.table
}

/** A malformed user must not fail a backup. */
function hashOf({ value }: { value: Uint8Array }): string | null {
  const { passwordHash } = jsonFields(value)
  return typeof passwordHash === 'string' ? passwordHash : null
}
