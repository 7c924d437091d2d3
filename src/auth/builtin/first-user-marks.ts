/**
 * Records which users and roles `firstUser` has named, and which password it gave each user. A mark is written atomically
 * with its record and is never deleted. A marked record that is missing, or has another password, is therefore the
 * work of a command, whichever release ran it. Earlier releases ignore the marks.
 *
 *     markers   first-user                           `listsNames` if the marks have been kept since this record was written
 *     markers   first-user/<table>/<tenant>/<name>   `password`: the digest of the hash that the file last gave a user
 */
import { scrypt } from 'node:crypto'
import { promisify } from 'node:util'
import { asBuffer } from '../../base/bytes/binary.ts'
import { jsonFields } from '../../base/text/json.ts'
import type { RecordKey, RecordReader, RecordWrite } from '../../kv/records/index.ts'

export const FIRST_USER_MARKER: RecordKey = { table: 'markers', tenant: '', name: 'first-user' }
export const MARKER_WRITE: RecordWrite = {
  ...FIRST_USER_MARKER,
  value: Buffer.from('{"listsNames":true}'),
  expected: 0,
}
const DIGEST_BYTES = 16

const stretch = promisify<string, string, number, Buffer>(scrypt)

/** The digest is stretched, because the configured hash may be a fast one. */
export async function digestOfHash(passwordHash: string, salt: string): Promise<string> {
  return (await stretch(passwordHash, salt, DIGEST_BYTES)).toString('hex')
}

/** Whether a record without a mark is known never to have been named by a file. */
export function listsAllNames(records: RecordReader): boolean {
  return fieldsAt(records, FIRST_USER_MARKER).listsNames === true
}

export function isMarked(records: RecordReader, key: RecordKey): boolean {
  return records.get(markOf(key)) !== null
}

/** Whether this is the hash that the file last gave the user. */
export async function isMarkedPassword(records: RecordReader, user: RecordKey, passwordHash: string): Promise<boolean> {
  const mark = markOf(user)
  return fieldsAt(records, mark).password === (await digestOfHash(passwordHash, mark.name))
}

/** @param passwordHash the hash that the file gives a user in the same batch, if any */
export async function markWrite(key: RecordKey, passwordHash: string | null = null): Promise<RecordWrite> {
  const mark = markOf(key)
  const fields = passwordHash === null ? {} : { password: await digestOfHash(passwordHash, mark.name) }
  return { ...mark, value: Buffer.from(JSON.stringify(fields)) }
}

/** Marks belong to no tenant, so that they outlast its deletion. */
function markOf({ table, tenant, name }: RecordKey): RecordKey {
  return { ...FIRST_USER_MARKER, name: [FIRST_USER_MARKER.name, table, tenant, name].join('/') }
}

function fieldsAt(records: RecordReader, key: RecordKey): Record<string, unknown> {
  const record = records.get(key)
  return record === null ? {} : jsonFields(asBuffer(record.value).toString())
}
