/** Reads the fields of messages. This is the hot path of a query (bench/streams): each payload is parsed at most once. */
import { asBuffer } from '../../base/binary.ts'
import { decodeText, tryParseJson } from '../../base/json-tokens.ts'
import type { Message } from '../../base/message.ts'
import { ExactJson } from './exact-json.ts'
import type { Field } from './names.ts'
import type { FieldTotals, FieldValue } from './rows.ts'

/** A larger payload is not parsed, because parsing cannot be interrupted. Its fields are invalid. */
export const PARSED_BYTES_MAX = 1024 * 1024
/** Nor is one with more of the characters `[`, `{` and `:`. Objects, arrays and keys are what makes parsing slow. */
export const PARSED_NODES_MAX = 32_768
/** Longer text is truncated. A cell of a spreadsheet holds 32,767 characters. */
export const VALUE_LENGTH_MAX = 32_000

/** Also covers numbers that JSON does not allow, such as `+21.5`, `007` and `.5`. */
const DECIMAL = /^[+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[+-]?\d+)?$/i
/** Binary formats such as Protocol Buffers are often valid UTF-8, but have control characters. */
const BINARY = /[^\P{Cc}\t\r\n]/u
const INDEX = /^\d/
/** Stands for any field of a payload that is too large to parse. */
const UNREAD = Symbol('unread')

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
  readonly #exact: ExactJson
  #isUnread = false
  /** The current payload as text, or null if it is binary, and as JSON, or undefined if it is not JSON. */
  #text: string | null = null
  #json: unknown
  #properties: FieldProperties | null = null

  constructor(fields: readonly Field[], tenant: string, decodeProperties: DecodeProperties) {
    this.#fields = fields
    this.#tenant = tenant
    this.#decodeProperties = decodeProperties
    this.#readsPayload = fields.some(({ source }) => source === 'payload')
    this.#exact = new ExactJson(fields.map((field) => (field.source === 'payload' ? field.path : [])))
  }

  /** Sets one item of `numbers` per field: a finite number, null if the field is missing, or NaN if it is invalid. */
  readNumbers(message: Message, numbers: (number | null)[]): void {
    this.#load(message)
    for (let index = 0; index < this.#fields.length; index++) {
      const value = this.#read(this.#fields[index]!, message)
      // Adding 0 turns -0 into 0, as JSON does.
      if (typeof value === 'number' && Number.isFinite(value)) numbers[index] = value + 0
      else numbers[index] = value === null ? null : Number.NaN
    }
  }

  /** Returns one value per field, and counts those that are missing, unread or truncated in `totals`. */
  readValues(message: Message, totals: readonly FieldTotals[]): FieldValue[] {
    this.#load(message)
    const values: FieldValue[] = []
    for (let index = 0; index < this.#fields.length; index++) {
      const found = this.#read(this.#fields[index]!, message)
      const total = totals[index]!
      if (found === null) total.missing++
      if (found === UNREAD) total.invalid++
      let value = found === null || found === UNREAD ? null : this.#show(found, index)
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
    if (this.#isUnread) return
    this.#text = decodeText(asBuffer(payload))
    this.#json = this.#text === null ? undefined : tryParseJson(this.#text)
  }

  /** Returns null if the field is missing. */
  #read(field: Field, message: Message): unknown {
    switch (field.source) {
      case 'payload':
        if (this.#isUnread) return UNREAD
        return field.path.length === 0 ? this.#wholePayload(message) : valueAt(this.#json, field.path)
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

  #wholePayload({ payload }: Message): unknown {
    if (this.#json !== undefined) return this.#json
    if (this.#text === null || BINARY.test(this.#text)) return payload
    if (this.#text === '') return null
    const trimmed = this.#text.trim()
    return DECIMAL.test(trimmed) ? Number(trimmed) : this.#text
  }

  #show(value: unknown, index: number): FieldValue {
    if (typeof value === 'string' || typeof value === 'boolean') return value
    if (typeof value === 'number' && Math.abs(value) <= Number.MAX_SAFE_INTEGER) return value + 0
    if (value instanceof Uint8Array) return `base64:${asBuffer(value).toString('base64', 0, VALUE_LENGTH_MAX)}`
    const text = this.#json === undefined ? this.#text!.trim() : this.#exact.textAt(this.#text!, index)
    // A number such as 1e308 was written as a float, and loses nothing as one.
    return Number.isFinite(value) && /[.e]/i.test(text) ? (value as number) : text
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

function valueAt(json: unknown, path: readonly string[]): unknown {
  let value = json
  for (let step = 0; step < path.length; step++) {
    const key = path[step]!
    if (typeof value !== 'object' || value === null || !Object.hasOwn(value, key)) return null
    // The `length` of an array is an own property, but no member.
    if (Array.isArray(value) && !INDEX.test(key)) return null
    value = (value as Record<string, unknown>)[key]
  }
  return value
}
