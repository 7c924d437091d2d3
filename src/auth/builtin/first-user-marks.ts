/**
 * Records which users and roles `firstUser` has named, and which password it gave each user. A mark is written atomically
 * with its record and is never deleted. A marked record that is missing, or has another password, is therefore the
 * work of a command, whichever release ran it.
 *
 *     markers   first-user                           `listsNames` if the marks have been kept since this record was written
 *     markers   first-user/<table>/<tenant>/<name>   `password`: the digest of the hash that the file last gave a user
 *                                                    `isAssumed` if a backup that does not name its origin has supplied that hash
 */
import { scrypt } from 'node:crypto'
import { promisify } from 'node:util'
import { asBuffer } from '../../base/bytes/binary.ts'
import { jsonFields } from '../../base/text/json.ts'
import {
  RECORD_LIMITS,
  type RecordKey,
  type RecordPosition,
  type RecordReader,
  type RecordWrite,
} from '../../kv/records/index.ts'

export const FIRST_USER_MARKER: RecordKey = { table: 'markers', tenant: '', name: 'first-user' }
export const MARKER_WRITE: RecordWrite = {
  ...FIRST_USER_MARKER,
  value: Buffer.from('{"listsNames":true}'),
  expected: 0,
}
const DIGEST_BYTES = 16
const USER_MARKS = `${FIRST_USER_MARKER.name}/users/`

type Marks = Pick<RecordReader, 'get' | 'scan'>

const stretch = promisify<string, string, number, Buffer>(scrypt)

/** The digest is stretched, because the configured hash may be a fast one. */
export async function digestOfHash(passwordHash: string, salt: string): Promise<string> {
  return (await stretch(passwordHash, salt, DIGEST_BYTES)).toString('hex')
}

/** Whether a record without a mark is known never to have been named by a file. */
export function listsAllNames(records: RecordReader): boolean {
  return fieldsAt(records, FIRST_USER_MARKER).listsNames === true
}

export function isMarked(records: Marks, key: RecordKey): boolean {
  return records.get(markOf(key)) !== null
}

export function* markedUsers(records: Marks): Generator<RecordKey> {
  let after: RecordPosition | null = null
  do {
    const page = records.scan({ table: 'markers', tenant: '', prefix: USER_MARKS, after, limit: RECORD_LIMITS.pageMax })
    for (const mark of page.records) {
      const [tenant = '', name = ''] = mark.name.slice(USER_MARKS.length).split(/\/(.*)/s)
      yield { table: 'users', tenant, name }
    }
    after = page.next
  } while (after !== null)
}

/** Returns null unless this is the hash that the file last gave the user, or is assumed to have given it. */
export async function markOfPassword(
  records: Marks,
  user: RecordKey,
  passwordHash: string,
): Promise<'file' | 'assumed' | null> {
  const mark = markOf(user)
  const { password, isAssumed } = fieldsAt(records, mark)
  if (password !== (await digestOfHash(passwordHash, mark.name))) return null
  return isAssumed === true ? 'assumed' : 'file'
}

/** @param passwordHash the hash that the file gives a user in the same batch, if any */
export async function markWrite(
  key: RecordKey,
  passwordHash: string | null = null,
  isAssumed = false,
): Promise<RecordWrite> {
  const mark = markOf(key)
  const fields =
    passwordHash === null
      ? {}
      : { password: await digestOfHash(passwordHash, mark.name), ...(isAssumed && { isAssumed }) }
  return { ...mark, value: Buffer.from(JSON.stringify(fields)) }
}

/** Marks belong to no tenant, so that they outlast its deletion. */
function markOf({ table, tenant, name }: RecordKey): RecordKey {
  return { ...FIRST_USER_MARKER, name: [FIRST_USER_MARKER.name, table, tenant, name].join('/') }
}

function fieldsAt(records: Marks, key: RecordKey): Record<string, unknown> {
  const record = records.get(key)
  return record === null ? {} : jsonFields(asBuffer(record.value).toString())
}
