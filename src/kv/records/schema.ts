import { asBuffer } from '../../base/bytes/binary.ts'
import { BrokerError } from '../../base/errors.ts'
import { getMany } from '../range/boundary.ts'
import type { Reader } from '../range/coprocessor.ts'
import { createEntryReader, createEntryWriter } from '../range/wire.ts'
import { RECORD_TABLES, type RecordKey, type RecordTable, type StoredRecord } from './contract.ts'

/**
 * The key layout of the stored records, such as users and tokens. They share a range with the cluster metadata, which
 * uses the key prefixes 0x01 to 0x07. Each kind of record has a table, identified by one byte. Counts and versions are
 * varints.
 *
 *     key                          value
 *     0x10                         the number of commands that have changed records (the revision)
 *     0x11 table                   the number of records in the table
 *     0x11 table tenant 0x00       the number of the tenant's records in the table
 *     0x12 table tenant 0x00 name  one record: its version, then its content
 *
 * Every value begins with a byte for the format version. A count of zero is not stored.
 */
const FORMAT_VERSION = 1
const REVISION = 0x10
const COUNT = 0x11
const RECORD = 0x12

export const revisionKey = Buffer.from([REVISION])

/**
 * Classifies a storage key of the users, tokens and similar records: it holds their revision number, a count, or one
 * record. Returns null for any other key.
 */
export function kindOfKey(key: Uint8Array): 'revision' | 'count' | 'record' | null {
  return key[0] === RECORD ? 'record' : key[0] === COUNT ? 'count' : key[0] === REVISION ? 'revision' : null
}

export function countKey(table: RecordTable, tenant?: string): Uint8Array {
  return keyOf(COUNT, table, tenant === undefined ? '' : `${tenant}\0`)
}

export function recordKey({ table, tenant, name }: RecordKey): Uint8Array {
  return keyOf(RECORD, table, `${tenant}\0${name}`)
}

/** Returns the key range of a table, of one tenant in it, or of that tenant's names that begin with `prefix`. */
export function recordBounds(table: RecordTable, tenant?: string, prefix = ''): { start: Uint8Array; end: Uint8Array } {
  const start = keyOf(RECORD, table, tenant === undefined ? '' : `${tenant}\0${prefix}`)
  // UTF-8 never contains the byte 0xff, so appending it gives an end key that sorts after every name with this prefix.
  return { start, end: Buffer.concat([start, Uint8Array.of(0xff)]) }
}

function keyOf(kind: number, table: RecordTable, text: string): Uint8Array {
  const key = Buffer.allocUnsafe(2 + Buffer.byteLength(text))
  key[0] = kind
  key[1] = RECORD_TABLES.indexOf(table)
  key.write(text, 2)
  return key
}

export function numberValue(value: number): Uint8Array {
  const writer = createEntryWriter(16)
  writer.u8(FORMAT_VERSION)
  writer.varint(value)
  return writer.view()
}

export function recordValue(version: number, value: Uint8Array): Uint8Array {
  const writer = createEntryWriter(16 + value.length)
  writer.u8(FORMAT_VERSION)
  writer.varint(version)
  writer.bytes(value)
  return writer.view()
}

/**
 * Reads the varint at the start of the value under `key`: a revision, a record count or a record's version. Returns 0
 * if the key does not exist.
 */
export function readNumber(reader: Pick<Reader, 'get'>, key: Uint8Array): number {
  return numberIn(reader.get(key))
}

/** Like {@link readNumber}, with one batched read. */
export function readNumbers(reader: Reader, keys: readonly Uint8Array[]): number[] {
  return getMany(reader, keys).map(numberIn)
}

function numberIn(value: Uint8Array | undefined): number {
  return value === undefined ? 0 : open(value).varint()
}

/** Decodes the key of a record. Throws STORAGE_FAILED if it is corrupt. */
export function decodeRecordKey(key: Uint8Array): RecordKey {
  const bytes = asBuffer(key)
  const table = RECORD_TABLES[bytes[1] ?? -1]
  const cut = bytes.indexOf(0, 2)
  if (table === undefined || cut < 0) throw damaged('a key has no table or no tenant')
  return { table, tenant: bytes.toString('utf8', 2, cut), name: bytes.toString('utf8', cut + 1) }
}

/** Decodes the stored value of a record into a copy. Throws STORAGE_FAILED if it is corrupt. */
export function decodeRecord({ table, tenant, name }: RecordKey, stored: Uint8Array): StoredRecord {
  const reader = open(stored)
  const version = reader.varint()
  const value = new Uint8Array(reader.bytes())
  reader.end()
  return { table, tenant, name, value, version }
}

function open(value: Uint8Array): ReturnType<typeof createEntryReader> {
  const reader = createEntryReader(value)
  const format = reader.u8()
  if (format !== FORMAT_VERSION) throw damaged(`a value has the unknown format version ${format}`)
  return reader
}

function damaged(why: string): BrokerError {
  return new BrokerError('STORAGE_FAILED', `Cannot read a record of the cluster metadata: ${why}`)
}
