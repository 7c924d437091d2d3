/** The checks that several types of record share, and the check of the records' order. */
import { asBuffer } from '../../../base/bytes/binary.ts'
import { isTenantName } from '../../../domain/ids.ts'
import type { Message } from '../../../domain/message.ts'
import { isValidTopicName } from '../../../domain/topic.ts'
import { ByteReader } from '../../../mqtt/codec/byte-reader.ts'
import { PACKET } from '../../../mqtt/codec/packet-type.ts'
import { readPropertyList } from '../../../mqtt/codec/properties.ts'
import { damaged } from './errors.ts'
import type { RecordFormat } from './record-format.ts'
import type { BackupHeader, BackupRecord, Preceding, RecordCounts } from './records.ts'

/**
 * The MQTT properties allowed in a message from a backup. They must be validated here, because they are later sent to
 * subscribers unchecked.
 */
const FORWARDED_PROPERTIES = [
  'payloadFormatIndicator',
  'contentType',
  'responseTopic',
  'correlationData',
  'userProperties',
]
const STRING_BYTES_MAX = 65_535
/** Maximum size of a setting, row or connector. It bounds the memory that parsing its JSON takes. */
export const VALUE_BYTES_MAX = 2 ** 20
/** Maximum size of a message's payload and properties: the largest packet, with a margin. */
const MESSAGE_BYTES_MAX = 17 * 2 ** 20
/** The latest time that a JavaScript Date can represent. */
const TIME_MS_MAX = 8.64e15

export function valueProblem(value: Uint8Array | string): string | null {
  return value.length > VALUE_BYTES_MAX ? `a value of more than ${VALUE_BYTES_MAX} bytes` : null
}

export function messageProblem({ topic, qos, timestamp, publisher, payload, properties }: Message): string | null {
  if (payload.length + properties.length > MESSAGE_BYTES_MAX) return `a message of more than ${MESSAGE_BYTES_MAX} bytes`
  if (!isValidTopicName(topic)) return 'an invalid topic'
  if (qos > 2) return 'an invalid QoS'
  if (!isWhole(timestamp)) return 'an invalid timestamp'
  if (!isShort(publisher)) return 'a publisher that is too long'
  return properties.length === 0 || areForwardable(properties) ? null : 'invalid MQTT properties'
}

function areForwardable(properties: Uint8Array): boolean {
  const reader = new ByteReader(asBuffer(properties), 0, properties.length)
  const names = Object.keys(readPropertyList(reader, PACKET.PUBLISH))
  return reader.failure === 0 && names.every((name) => FORWARDED_PROPERTIES.includes(name))
}

export function isName(name: string): boolean {
  return name !== '' && !name.includes('\0') && isShort(name)
}

export function isShort(text: string): boolean {
  return text.length * 3 <= STRING_BYTES_MAX || Buffer.byteLength(text) <= STRING_BYTES_MAX
}

export function isWhole(value: number): boolean {
  return Number.isSafeInteger(value) && value >= 0
}

export function isTime(ms: number): boolean {
  return isWhole(ms) && ms <= TIME_MS_MAX
}

/**
 * Counts the records of one backup and checks their order. If the backup is for a single tenant, also checks that no
 * record belongs to another.
 */
export class RecordSequence {
  readonly counts: RecordCounts
  readonly #format: RecordFormat
  readonly #tenant: string | null
  readonly #preceding: Preceding = { parent: null, sibling: null, siblings: 0 }

  constructor(format: RecordFormat, { id, createdAtMs, clusterTimeMs = 0, tenant }: BackupHeader) {
    if (!isName(id) || !isTime(createdAtMs) || !isTime(clusterTimeMs) || (tenant !== null && !isTenantName(tenant))) {
      throw damaged('its header has an invalid id, time or tenant')
    }
    this.counts = format.noRecords()
    this.#format = format
    this.#tenant = tenant
  }

  add(record: BackupRecord): void {
    const type = this.#format.typeOf(record)
    const preceding = this.#preceding
    this.counts[record.type]++
    if (this.#tenant !== null && type.tenantOf && type.tenantOf(record) !== this.#tenant) {
      throw damaged(`a ${record.type} record does not belong to the tenant "${this.#tenant}"`)
    }
    if (type.orderProblem) {
      const problem = type.orderProblem(record, preceding)
      if (problem !== null) throw damaged(problem)
      preceding.sibling = record
      preceding.siblings++
    } else {
      preceding.parent = record
      preceding.sibling = null
      preceding.siblings = 0
    }
  }
}
