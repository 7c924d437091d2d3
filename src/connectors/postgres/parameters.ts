/** Converts values to the input that a column's type accepts, and a column's values to one bound array. */
import { isUtf8 } from 'node:buffer'
import { utf8Length, writeUtf8 } from '../../base/bytes/utf8.ts'
import { tryReadJson, unframed, withoutTerminator } from '../../domain/payload/json.ts'
import { HEX_ID, isExact } from '../../domain/payload/numbers.ts'
import { type TimeType, timeOfIso, timeOfNumber, timeOfText } from './device-time.ts'
import { JsonText } from './json-text.ts'
import type { Value } from './sources.ts'
import type { Zone } from './time-zones.ts'

/** The groups of column types that need different conversions. PostgreSQL parses the result, and so validates it. */
export type TypeGroup = 'bytes' | 'json' | 'text' | 'integer' | 'number' | 'time' | 'array' | 'other'

/** The input text for a column, or its bytes. For a column that is not `bytea`, bytes are valid UTF-8. */
export type Cell = string | Buffer | null

/** What a conversion needs to know about a column. */
export interface CellType {
  group: TypeGroup
  timeType: TimeType | null
  /** The session's time zone, or null if only PostgreSQL knows its rules. */
  zone: Zone | null
}

const BYTEA_OID = 17
const TEXT_OID = 25
const ARRAY_HEADER_BYTES = 20
/** PostgreSQL's limit. */
const DIMENSIONS_MAX = 6
/** An item in the literal of an array or a range, with or without quotes. */
const LITERAL_ITEM = /"([^"]*)"|[^{}[\](),"\s][^{}[\](),"]*/g

/** Throws if the column can never hold the value. The error continues a sentence about the value. */
export function cellOf(value: Value, type: CellType): Cell {
  const { group } = type
  if (value === null) return null
  if (Buffer.isBuffer(value)) {
    if (group === 'bytes') return value
    if (!isUtf8(value)) throw new Error('is not valid UTF-8; use a bytea column')
    return group === 'text' && !value.includes(0) ? value : textOfPayload(value.toString(), type)
  }
  if (group === 'json') return value instanceof JsonText ? value.text : JSON.stringify(value)
  const text = value instanceof JsonText ? textOfJson(value, type) : textOf(value, type)
  return group === 'bytes' ? text : withoutNul(text)
}

export function cellBytes(cell: Cell): number {
  return typeof cell === 'string' ? utf8Length(cell) : (cell?.length ?? 0)
}

/** Encodes a `bytea[]` or `text[]` in PostgreSQL's binary format, which needs no escaping. */
export function arrayParameter(cells: readonly Cell[], group: TypeGroup): Buffer {
  let size = ARRAY_HEADER_BYTES
  for (const cell of cells) size += 4 + cellBytes(cell)
  const array = Buffer.allocUnsafe(size)
  // The header has the dimensions, a flag for nulls, the element type, the length and the first index.
  const header = [1, Number(cells.includes(null)), group === 'bytes' ? BYTEA_OID : TEXT_OID, cells.length, 1]
  let at = 0
  for (const field of header) at = array.writeInt32BE(field, at)
  for (const cell of cells) {
    let length = -1
    if (cell !== null) length = typeof cell === 'string' ? writeUtf8(array, at + 4, cell) : cell.copy(array, at + 4)
    at = array.writeInt32BE(length, at) + Math.max(0, length)
  }
  return array
}

function textOfPayload(payload: string, type: CellType): string {
  if (type.group === 'text') return withoutNul(withoutTerminator(payload))
  const text = withoutNul(unframed(payload))
  if ((type.group === 'json' || type.group === 'number') && HEX_ID.test(text.trim()))
    throw new Error('is a hexadecimal id; use a text column')
  if (type.group === 'json') return tryReadJson(text)?.text ?? text
  return type.timeType === null ? text : textOf(text, type)
}

function withoutNul(text: string): string {
  if (text.includes('\0')) throw new Error('has a NUL character; use a bytea column')
  return text
}

function textOf(value: string | number | boolean | Date, { group, timeType, zone }: CellType): string {
  if (group === 'integer' || group === 'number') return typeof value === 'string' ? value : String(Number(value))
  if (value instanceof Date) return timeOfIso(isoTimeOf(value), timeType)
  if (timeType === null) return String(value)
  if (group === 'time') return timeOfText(String(value), timeType, zone)
  return String(value).replaceAll(LITERAL_ITEM, (item, quoted?: string) =>
    /^(null|empty)\s*$/i.test(item) ? item : `"${timeOfText(quoted ?? item, timeType, zone)}"`,
  )
}

/** Formatting a time is slow, and under load many consecutive messages have the same one. */
let lastTime = { ms: Number.NaN, text: '' }

function isoTimeOf(time: Date): string {
  if (time.getTime() !== lastTime.ms) lastTime = { ms: time.getTime(), text: time.toISOString() }
  return lastTime.text
}

function textOfJson(value: JsonText, cellType: CellType): string {
  const { type, text } = value
  const { group, timeType } = cellType
  if (type === 'string') return textOf(JSON.parse(text) as string, cellType)
  if (type === 'boolean') return textOf(text === 'true', cellType)
  if (type === 'array' && group === 'array') return arrayLiteral(value, cellType, 1)
  if (type === 'number' && group === 'time') return timeOfNumber(text, timeType ?? 'timestamptz')
  if (type === 'number' && group === 'integer') return integerOf(text)
  return timeType === null ? text : textOf(text, cellType)
}

/** Rewrites a whole number such as `21.0` or `1e3`, which the integer types would refuse. A fraction is never rounded. */
function integerOf(text: string): string {
  return /e/i.test(text) && isExact(text) && Number.isSafeInteger(Number(text))
    ? String(Number(text))
    : text.replace(/\.0+$/, '')
}

function arrayLiteral(array: JsonText, type: CellType, dimension: number): string {
  if (dimension > DIMENSIONS_MAX) throw new Error(`is an array of more than ${DIMENSIONS_MAX} dimensions`)
  const items = [...array.children.values()].map((item) => {
    if (item.type === 'null') return 'NULL'
    if (item.type === 'array') return arrayLiteral(item, type, dimension + 1)
    // An item that starts with a bracket is a range.
    const group = type.timeType === null || /^"([[(]|empty)/.test(item.text) ? 'other' : 'time'
    return `"${textOfJson(item, { ...type, group }).replaceAll(/["\\]/g, '\\$&')}"`
  })
  return `{${items.join(',')}}`
}
