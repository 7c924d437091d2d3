/** Reads the fields of messages. This is the hot path of a query (bench/features/stream): each payload is parsed at most once. */
import { isUtf8 } from 'node:buffer'
import { asBuffer } from '../../base/bytes/binary.ts'
import type { Message } from '../../domain/message.ts'
import { BINARY, converted, PayloadFields } from '../../domain/payload/fields.ts'
import type { Field } from './names.ts'
import type { FieldTotals, FieldValue } from './rows.ts'

/** A larger payload is not parsed, because parsing cannot be interrupted. Its fields are invalid. */
export const PARSED_BYTES_MAX = 1024 * 1024
/** Nor is one with more of the characters `[`, `{` and `:`. Objects, arrays and keys are what makes parsing slow. */
export const PARSED_NODES_MAX = 32_768
/** Longer text is truncated. A cell of a spreadsheet holds 32,767 characters. */
export const VALUE_LENGTH_MAX = 32_000

/** The MQTT 5 properties that are fields. */
export interface FieldProperties {
  contentType?: string | undefined
  responseTopic?: string | undefined
  userProperties?: readonly (readonly [string, string])[] | undefined
}

/** Decodes a message's properties. The MQTT codec is in a higher layer. */
export type DecodeProperties = (bytes: Uint8Array) => FieldProperties

export class FieldReader {
  readonly #fields: readonly Field[]
  readonly #tenant: string
  readonly #decodeProperties: DecodeProperties
  readonly #readsPayload: boolean
  readonly #payload: PayloadFields
  readonly #converts: boolean
  /** Set if the current payload is too large to parse. */
  #isUnread = false
  #properties: FieldProperties | null = null

  /** @param converts whether booleans, ON and OFF, and numbers in quotes count as numbers */
  constructor(fields: readonly Field[], tenant: string, decodeProperties: DecodeProperties, converts = false) {
    this.#fields = fields
    this.#tenant = tenant
    this.#decodeProperties = decodeProperties
    this.#readsPayload = fields.some(({ source }) => source === 'payload')
    this.#converts = converts
    this.#payload = new PayloadFields(fields.map((field) => (field.source === 'payload' ? field.path : [])))
  }

  /** Sets one item of `numbers` per field: a finite number, null if the field is missing, or NaN if it is invalid. */
  readNumbers(message: Message, numbers: (number | null)[]): void {
    this.#load(message)
    for (let index = 0; index < this.#fields.length; index++) {
      const field = this.#fields[index]!
      if (field.source === 'payload') {
        numbers[index] = this.#isUnread ? Number.NaN : this.#payload.number(index, this.#converts)
        continue
      }
      const value = this.#attribute(field, message)
      if (value === null || typeof value === 'number') numbers[index] = value
      else numbers[index] = this.#converts ? converted(value) : Number.NaN
    }
  }

  /** Returns one value per field, and counts those that are missing, unread or truncated in `totals`. */
  readValues(message: Message, totals: readonly FieldTotals[]): FieldValue[] {
    this.#load(message)
    const values: FieldValue[] = []
    for (let index = 0; index < this.#fields.length; index++) {
      const field = this.#fields[index]!
      const total = totals[index]!
      if (field.source === 'payload' && this.#isUnread) {
        total.invalid++
        values.push(null)
        continue
      }
      let value = field.source === 'payload' ? this.#payload.value(index) : this.#attribute(field, message)
      if (value === null) total.missing++
      if (value === BINARY) value = `base64:${asBuffer(message.payload).toString('base64', 0, VALUE_LENGTH_MAX)}`
      if (typeof value === 'string' && value.length > VALUE_LENGTH_MAX) {
        total.truncated++
        value = `${value.slice(0, VALUE_LENGTH_MAX - 1).replace(/\p{Surrogate}$/u, '')}…`
      }
      values.push(value)
    }
    return values
  }

  #load({ payload }: Message): void {
    this.#properties = null
    if (!this.#readsPayload) return
    this.#isUnread = payload.length > PARSED_NODES_MAX && isTooCostly(payload)
    if (!this.#isUnread) this.#payload.load(isUtf8(payload) ? asBuffer(payload).toString() : null)
  }

  /** Returns null if the field is missing. */
  #attribute(field: Exclude<Field, { source: 'payload' }>, message: Message): FieldValue {
    switch (field.source) {
      case 'level':
        return message.topic.split('/', field.level + 1)[field.level] ?? null
      case 'clientId':
        return message.publisher === '' ? null : message.publisher
      case 'tenant':
        return this.#tenant
      case 'qos':
      case 'retain':
        return message[field.source]
      default:
        this.#properties ??= this.#decodeProperties(message.properties)
        if (field.source !== 'userProperty') return this.#properties[field.source] ?? null
        for (const [name, value] of this.#properties.userProperties ?? []) if (name === field.property) return value
        return null
    }
  }
}

function isTooCostly(payload: Uint8Array): boolean {
  if (payload.length > PARSED_BYTES_MAX) return true
  let nodes = 0
  for (let at = 0; at < payload.length; at++) {
    const byte = payload[at]
    if (byte === 0x5b || byte === 0x7b || byte === 0x3a) nodes++
  }
  return nodes > PARSED_NODES_MAX
}
