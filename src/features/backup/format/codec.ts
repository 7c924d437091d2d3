/** Converts between records and the protobuf bodies of a backup's blocks. */
import type { Reader, Type, Writer } from 'protobufjs'
import { asBuffer } from '../../../base/bytes/binary.ts'
import { BrokerError, errorMessage } from '../../../base/errors.ts'
import { protobuf } from '../../../base/io/libraries.ts'
import { type Message, NO_BYTES, NO_EXPIRY, type QoS, setWithdrawal } from '../../../domain/message.ts'
import type * as proto from '../../../rpc/generated/backup.ts'
import { decodedBytesOf } from '../../../rpc/services/decoded-size.ts'
import { checkFieldCount } from '../../../rpc/services/field-count.ts'
import { storedSchemaOf, withDefaults } from '../../../rpc/services/schema.ts'
import { BLOCK_RECORDS_MAX } from './blocks.ts'
import { BackupFormatError, damaged } from './errors.ts'
import type { RecordFormat } from './record-format.ts'
import type { BackupHeader, BackupRecord, RecordType } from './records.ts'

/** The protobuf tag of `RecordBlock.records`: field 1, length-delimited. */
const RECORD_TAG = 0x0a
const LENGTH_DELIMITED = 2

function typeNamed(name: string): Type {
  return storedSchemaOf('flockmq/backup/v1/backup.proto').lookupType(`flockmq.backup.v1.${name}`)
}

/** Returns the `schema` of a record type whose message is declared in backup.proto. */
export function backupMessage(name: string): () => Type {
  let type: Type | undefined
  return () => (type ??= typeNamed(name))
}

export function encodeHeader(header: BackupHeader): Uint8Array {
  return typeNamed('Header').encode(header).finish()
}

export function decodeHeader(body: Uint8Array): BackupHeader {
  const { cluster, clusterTimeMs, ...rest } = decodeMessage('Header', body) as proto.Header
  return { ...rest, ...(cluster !== null && { cluster }), ...(clusterTimeMs !== null && { clusterTimeMs }) }
}

export function encodeTrailer(trailer: proto.Trailer): Uint8Array {
  return typeNamed('Trailer').encode(trailer).finish()
}

export function decodeTrailer(body: Uint8Array): proto.Trailer {
  return decodeMessage('Trailer', body) as proto.Trailer
}

function decodeMessage(name: string, body: Uint8Array): object {
  const type = typeNamed(name)
  try {
    return withDefaults(type, type.decode(asBuffer(body)))
  } catch (error) {
    throw damaged(`its ${name.toLowerCase()} cannot be decoded (${errorMessage(error)})`)
  }
}

/**
 * The writer of the last finished block. A new writer doubles its buffer until the block fits, and touching that much
 * fresh memory takes longer than the encoding (benchmark: `micro/backup`).
 */
let spareWriter: WeakRef<Writer> | null = null

function takeWriter(): Writer {
  const writer = spareWriter?.deref() ?? protobuf().Writer.create()
  spareWriter = null
  return writer
}

/** Encodes backup records into the body of one block. */
export class RecordEncoder {
  readonly #format: RecordFormat
  #writer: Writer | null = null
  count = 0

  constructor(format: RecordFormat) {
    this.#format = format
  }

  get bytes(): number {
    return this.#writer?.pos ?? 0
  }

  add(record: BackupRecord): void {
    const fields = 'message' in record && record.message ? { ...record, message: toProto(record.message) } : record
    const type = this.#format.typeOf(record)
    const writer = (this.#writer ??= takeWriter()).uint32(RECORD_TAG).fork()
    writer.uint32(type.field * 8 + LENGTH_DELIMITED).fork()
    type.schema().encode(fields, writer).ldelim().ldelim()
    this.count++
  }

  finish(): Buffer {
    const writer = this.#writer ?? takeWriter()
    const body = asBuffer(writer.finish())
    this.#writer = null
    spareWriter = new WeakRef(writer.reset())
    return body
  }
}

/** Encodes records as the body of one block. The caller keeps it within the limits of a block. */
export function encodeRecords(format: RecordFormat, records: Iterable<BackupRecord>): Buffer {
  const encoder = new RecordEncoder(format)
  for (const record of records) encoder.add(record)
  return encoder.finish()
}

/**
 * Decodes the body of a record block and validates each record by itself. Payloads are views into `body`.
 * @param charge called with the memory of each record before it is decoded. It may throw a BrokerError.
 * @param only skips the records of all other types
 * @throws BackupFormatError
 */
export function decodeRecords(
  format: RecordFormat,
  body: Uint8Array,
  charge?: (bytes: number) => void,
  only?: ReadonlySet<string>,
): BackupRecord[] {
  const reader = protobuf().Reader.create(asBuffer(body))
  const records: BackupRecord[] = []
  while (reader.pos < reader.len) {
    if (records.length === BLOCK_RECORDS_MAX) throw damaged(`a block has more than ${BLOCK_RECORDS_MAX} records`)
    const record = readRecord(format, reader, charge, only)
    if (record === null) continue
    const problem = format.problemOf(record)
    if (problem !== null) throw damaged(`a ${record.type} record has ${problem}`)
    records.push(record)
  }
  return records
}

/** The longest list in a valid record holds a session's 65,535 packet ids. */
const RECORD_FIELDS_MAX = 100_000

/**
 * Reads one `Record`. Its fields come from the format, not from backup.proto. As in any oneof, the last one counts.
 * Hot path (benchmark: `micro/backup`).
 */
function readRecord(
  format: RecordFormat,
  block: Reader,
  charge?: (bytes: number) => void,
  only?: ReadonlySet<string>,
): BackupRecord | null {
  let type: RecordType | undefined
  let fields: object | null = null
  try {
    if (block.uint32() !== RECORD_TAG) throw new Error('unexpected field')
    const end = block.size() + block.pos
    while (block.pos < end) {
      const tag = block.uint32()
      const known = format.typeAt(tag >>> 3)
      if (known === undefined) block.skipType(tag & 7)
      else if (only?.has(known.name) === false) {
        block.skipType(LENGTH_DELIMITED)
        fields = null
      } else {
        const bytes = block.bytes()
        checkFieldCount(bytes, RECORD_FIELDS_MAX)
        charge?.(decodedBytesOf(known.schema(), bytes))
        fields = known.schema().decode(bytes)
      }
      type = known ?? type
    }
    if (block.pos !== end) throw new Error('a field exceeds the record')
  } catch (error) {
    if (error instanceof BrokerError) throw error
    throw damaged(`a record cannot be decoded (${errorMessage(error)})`)
  }
  if (type === undefined) {
    throw new BackupFormatError('newer', 'The backup has a record of an unknown type. Use a newer version of FlockMQ')
  }
  if (fields === null) return null
  return type.decode ? type.decode(fields) : copyFields(type, fields)
}

function copyFields({ name, schema }: RecordType, decoded: object): BackupRecord {
  const fields = withDefaults(schema(), decoded)
  // protobufjs decodes an absent bytes field as an empty plain array, so replace that with an empty Uint8Array.
  if ('value' in fields) fields.value = bytesOf(fields.value as Uint8Array)
  if ('message' in fields) fields.message = messageOf(name, (decoded as proto.Retained).message)
  return { type: name, ...fields } as BackupRecord
}

function toProto(message: Message): proto.Message {
  return {
    withdrawEarlyMs: null,
    ...message,
    expirySeconds: message.expirySeconds === NO_EXPIRY ? null : message.expirySeconds,
  }
}

/** Converts the decoded message of a record of the given type. Throws if the record has none. */
export function messageOf(type: string, message: proto.Message | null): Message {
  if (!message) throw damaged(`a ${type} record has no message`)
  const decoded: Message = {
    topic: message.topic,
    payload: bytesOf(message.payload),
    qos: message.qos as QoS,
    retain: message.retain,
    properties: bytesOf(message.properties),
    expirySeconds: message.expirySeconds ?? NO_EXPIRY,
    timestamp: message.timestamp,
    publisher: message.publisher,
  }
  return setWithdrawal(decoded, message.withdrawEarlyMs ?? 0)
}

function bytesOf(bytes: Uint8Array): Uint8Array {
  return bytes.length === 0 ? NO_BYTES : bytes
}
