import { BrokerError } from '../../base/errors.ts'
import type { RecordCommand } from './contract.ts'

export const RECORD_LIMITS = {
  /** Maximum length in UTF-8 bytes of the tenant name in an administrative record, such as a user or a role. */
  tenantBytesMax: 256,
  /** Maximum UTF-8 length of a record's name. */
  nameBytesMax: 1_024,
  valueBytesMax: 64 * 1024,
  /**
   * Maximum number of records that one command may write or append. It is limited because every node applies the whole
   * command in one turn of its event loop.
   */
  batchMax: 500,
  /** Maximum bytes in one batch of record writes, counting each record's tenant, name and value. */
  batchBytesMax: 512 * 1024,
  pageMax: 1_000,
  /** Size limit for one page of scanned records. The page ends once the record values add up to this many bytes. */
  pageBytesMax: 1 << 20,
} as const

/** Returns the size of one record's tenant, name and value. This size counts towards `RECORD_LIMITS.batchBytesMax`. */
export function recordBytes(record: { tenant: string; name?: string; value: Uint8Array | null }): number {
  return Buffer.byteLength(record.tenant) + Buffer.byteLength(record.name ?? '') + (record.value?.length ?? 0)
}

/** Returns the total size of the records that a command writes, counting each record's tenant, name and value. */
export function recordCommandBytes(command: RecordCommand): number {
  let bytes = 0
  for (const item of command.type === 'write-records' ? command.writes : command.entries) bytes += recordBytes(item)
  return bytes
}

/** Validates a command before it is proposed. Throws INVALID_ARGUMENT. */
export function checkRecordCommand(command: RecordCommand): void {
  const { batchMax, batchBytesMax, tenantBytesMax, nameBytesMax, valueBytesMax } = RECORD_LIMITS
  const items = command.type === 'write-records' ? command.writes : command.entries
  if (items.length === 0 || items.length > batchMax) {
    refuse(`a batch must have 1 to ${batchMax} records, not ${items.length}`)
  }
  for (const { tenant, value } of items) {
    if (tenant.includes('\0')) refuse('a tenant must not contain U+0000')
    checkText('tenant', tenant, tenantBytesMax)
    if (value !== null && value.length > valueBytesMax) {
      refuse(`a record has ${value.length} bytes, more than ${valueBytesMax}`)
    }
  }
  const bytes = recordCommandBytes(command)
  if (bytes > batchBytesMax) refuse(`a batch has ${bytes} bytes, more than ${batchBytesMax}`)
  if (command.type === 'append-records') {
    if (!Number.isSafeInteger(command.keep) || command.keep < 1)
      refuse(`the number of log entries to keep must be a positive integer, not ${command.keep}`)
    return
  }
  const keys = new Set<string>()
  for (const { table, tenant, name, expected = 0 } of command.writes) {
    if (name === '') refuse('a name must not be empty')
    checkText('name', name, nameBytesMax)
    if (!Number.isSafeInteger(expected) || expected < 0) refuse(`"${expected}" is not a valid version`)
    const key = `${table}\0${tenant}\0${name}`
    if (keys.has(key)) refuse(`the batch contains ${JSON.stringify(name)} twice`)
    keys.add(key)
  }
}

function checkText(what: string, text: string, bytesMax: number): void {
  // Reject unpaired surrogates. UTF-8 encoding turns them all into U+FFFD, so different names could get the same
  // storage key.
  if (/\p{Cs}/u.test(text)) refuse(`a ${what} is not valid Unicode`)
  const bytes = Buffer.byteLength(text)
  if (bytes > bytesMax) refuse(`a ${what} has ${bytes} bytes, more than ${bytesMax}`)
}

function refuse(why: string): never {
  throw new BrokerError('INVALID_ARGUMENT', `Cannot store users, roles, tokens, bans or audit entries: ${why}`)
}
