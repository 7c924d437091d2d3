/**
 * Every operator and function that an expression may use. The checker and the evaluator read the same signatures, so a
 * function runs only with the kinds of arguments that it lists. Each pays for any work that grows with its arguments.
 */
import { isUtf8 } from 'node:buffer'
import { asBuffer } from '../base/bytes/binary.ts'
import { isLongInteger } from '../domain/payload/numbers.ts'
import { calculate, isLong, type Operator, ROUNDED, unwrapped } from './arithmetic.ts'
import { Fault } from './errors.ts'
import { mergeDigits, toJson } from './json.ts'
import {
  areEqual,
  asKey,
  fieldOf,
  finite,
  int64,
  isQuotedNumber,
  keysOf,
  kindOf,
  type Numeric,
  newMap,
  setField,
  type Type,
  type Value,
  type ValueMap,
  warnOfMismatch,
} from './values.ts'
import { COST, type Work } from './work.ts'

export interface Overload {
  /** The types of the arguments. A method's receiver is the first. */
  takes: readonly Type[]
  gives: Type
  /** `at` is the call's offset in the expression, for a fault. */
  run(work: Work, at: number, a: never, b: never, c: never): Value
}

type Table = Readonly<Record<string, readonly Overload[]>>

interface Native {
  dyn: Value
  null: null
  bool: boolean
  number: Numeric
  string: string
  bytes: Uint8Array
  list: readonly Value[]
  map: ValueMap
}

function overload<const Takes extends readonly Type[], Gives extends Type>(
  takes: Takes,
  gives: Gives,
  run: (work: Work, at: number, ...args: { -readonly [N in keyof Takes]: Native[Takes[N]] }) => Native[Gives],
): Overload {
  return { takes, gives, run: run as unknown as Overload['run'] }
}

function arithmetic(operator: Operator): Overload {
  return overload(['number', 'number'], 'number', (work, at, a, b) => unwrapped(calculate(operator, a, b, work, at)))
}

/** JavaScript orders text by UTF-16 code units. That differs from the order of code points only among these. */
const HIGH_UNIT = /[\uD800-\uFFFF]/

function ordering(holds: (a: Numeric | string, b: Numeric | string) => boolean): Overload[] {
  return [
    overload(['number', 'number'], 'bool', (_, __, a, b) => holds(a, b)),
    overload(['string', 'string'], 'bool', (work, at, a, b) => {
      work.copy(a.length + b.length)
      if (isQuotedNumber(a) && isQuotedNumber(b))
        work.warn("numbers in quotes are compared as text, so '100' is less than '37'; convert with double()", at)
      if (!HIGH_UNIT.test(a) || !HIGH_UNIT.test(b)) return holds(a, b)
      work.spend(COST.key + a.length + b.length)
      return holds(Buffer.compare(Buffer.from(a), Buffer.from(b)), 0)
    }),
  ]
}

export const OPERATORS: Table = {
  '!': [overload(['bool'], 'bool', (_, __, a) => !a)],
  '+': [
    arithmetic('+'),
    overload(['string', 'string'], 'string', (work, at, a, b) => {
      work.build(a.length + b.length, at)
      return a + b
    }),
    overload(['bytes', 'bytes'], 'bytes', (work, at, a, b) => {
      work.spend(COST.key)
      work.build(a.length + b.length, at)
      return Buffer.concat([a, b])
    }),
    overload(['list', 'list'], 'list', (work, _, a, b) => {
      work.spend(2 * (a.length + b.length))
      return a.concat(b)
    }),
  ],
  '-': [arithmetic('-'), overload(['number'], 'number', (_, at, a) => (typeof a === 'bigint' ? int64(-a, at) : -a))],
  '*': [arithmetic('*')],
  '/': [arithmetic('/')],
  '%': [arithmetic('%')],
  '<': ordering((a, b) => a < b),
  '<=': ordering((a, b) => a <= b),
  '>': ordering((a, b) => a > b),
  '>=': ordering((a, b) => a >= b),
  '==': [overload(['dyn', 'dyn'], 'bool', (work, at, a, b) => areEqual(a, b, work, at))],
  '!=': [overload(['dyn', 'dyn'], 'bool', (work, at, a, b) => !areEqual(a, b, work, at))],
  in: [
    overload(['dyn', 'list'], 'bool', (work, at, a, list) => {
      work.spend(list.length * COST.step)
      if (list.some((item) => areEqual(a, item, work, null))) return true
      warnOfMismatch(a, list, work, at)
      return false
    }),
    overload(['dyn', 'map'], 'bool', (work, at, key, map) => fieldOf(map, asKey(key, work, at)) !== undefined),
  ],
}

const SIZE = [
  overload(['string'], 'number', (work, _, text) => BigInt(codePoints(text, work))),
  overload(['bytes'], 'number', (_, __, bytes) => BigInt(bytes.length)),
  overload(['list'], 'number', (_, __, list) => BigInt(list.length)),
  overload(['map'], 'number', (work, _, map) => BigInt(keysOf(map, work).length)),
]

function codePoints(text: string, work: Work): number {
  work.spend(text.length)
  let count = 0
  for (let at = 0; at < text.length; at += text.codePointAt(at)! > 0xffff ? 2 : 1) count++
  return count
}

function whole(value: Numeric, min: number, max: number, what: string, at: number): number {
  const number = Number(value)
  if (Number.isInteger(number) && number >= min && number <= max) return number
  throw new Fault(`${what} is out of range`, at, String(value))
}

function rounding(round: (value: number) => number): Overload {
  return overload(['number'], 'number', (_, at, a) => (typeof a === 'bigint' ? a : finite(round(a), at)))
}

/** Rounds halves away from zero, as CEL's math extension does. */
function roundHalfAway(value: number): number {
  return Math.sign(value) * Math.round(Math.abs(value))
}

function decodeText(work: Work, at: number, bytes: Uint8Array): string {
  work.build(bytes.length, at)
  work.spend(COST.key + bytes.length)
  if (!isUtf8(bytes)) throw new Fault('the bytes are not UTF-8 text', at)
  return asBuffer(bytes).toString()
}

/** The functions that are called as `name(a, b)`. `has` is part of the syntax. */
export const FUNCTIONS: Table = {
  size: SIZE,
  type: [overload(['dyn'], 'string', (_, __, value) => kindOf(value))],
  int: [
    overload(['number'], 'number', (_, at, a) =>
      int64(typeof a === 'bigint' ? a : BigInt(Math.trunc(finite(a, at))), at),
    ),
    overload(['string'], 'number', (_, at, text) => {
      if (text.length > 20 || !/^[+-]?\d+$/.test(text)) throw new Fault('the string is not an integer', at, text)
      return int64(BigInt(text), at)
    }),
  ],
  double: [
    overload(['number'], 'number', (work, at, a) => {
      if (typeof a === 'bigint' && isLong(Number(a))) work.warn(ROUNDED, at)
      return finite(Number(a), at)
    }),
    overload(['string'], 'number', (work, at, text) => {
      work.spend(COST.step + text.length)
      const isNumber = text.length <= 100 && /^[+-]?(\d+(\.\d*)?|\.\d+)([eE][+-]?\d+)?$/.test(text)
      if (!isNumber) throw new Fault('the string is not a number', at, text)
      if (isLongInteger(text)) work.warn(`${ROUNDED}; use int()`, at)
      return finite(Number(text), at)
    }),
  ],
  string: [
    overload(['string'], 'string', (_, __, text) => text),
    overload(['number'], 'string', (work, _, a) => toJson(a, work)),
    overload(['bool'], 'string', (_, __, a) => String(a)),
    overload(['bytes'], 'string', decodeText),
  ],
  bytes: [
    overload(['string'], 'bytes', (work, at, text) => {
      work.spend(COST.key + text.length)
      work.build(Buffer.byteLength(text), at)
      return Buffer.from(text)
    }),
  ],
  json: [overload(['dyn'], 'string', (work, _, value) => toJson(value, work))],
  abs: [
    overload(['number'], 'number', (_, at, a) => (typeof a === 'bigint' ? int64(a < 0n ? -a : a, at) : Math.abs(a))),
  ],
  floor: [rounding(Math.floor)],
  ceil: [rounding(Math.ceil)],
  round: [
    rounding(roundHalfAway),
    overload(['number', 'number'], 'number', (_, at, a, digits) => {
      const scale = 10 ** whole(digits, 0, 15, 'the number of digits', at)
      return typeof a === 'bigint' || Number.isInteger(a) || isLong(a * scale)
        ? a
        : finite(roundHalfAway(a * scale) / scale, at)
    }),
  ],
  bits: [
    overload(['number', 'number', 'number'], 'number', (_, at, a, from, count) => {
      if (typeof a === 'number' && !Number.isSafeInteger(a)) throw new Fault('bits needs an integer', at, String(a))
      const first = whole(from, 0, 63, 'the first bit', at)
      return BigInt.asUintN(whole(count, 1, 64 - first, 'the number of bits', at), BigInt(a) >> BigInt(first))
    }),
  ],
  // biome-ignore-start lint/complexity/useMathMinMax: a number may be a bigint, for which Math.min throws
  min: [overload(['number', 'number'], 'number', (_, __, a, b) => (b < a ? b : a))],
  max: [overload(['number', 'number'], 'number', (_, __, a, b) => (b > a ? b : a))],
  // biome-ignore-end lint/complexity/useMathMinMax: only min and max take bigints
  merge: [
    overload(['map', 'map'], 'map', (work, _, base, fields) => {
      const merged = newMap()
      for (const map of [base, fields]) for (const key of keysOf(map, work)) setField(merged, key, map[key]!, work)
      return mergeDigits(merged, base, fields)
    }),
  ],
}

/** A search can compare most of the needle at each position. */
function payForSearch(work: Work, text: string, needle: string): void {
  work.spend(Math.ceil((text.length * (8 + needle.length)) / 8))
}

function affix(test: (text: string, part: string) => boolean): Overload {
  return overload(['string', 'string'], 'bool', (work, _, text, part) => {
    work.spend(part.length)
    return test(text, part)
  })
}

/** Changes the case of the ASCII letters from `first` on. Their bytes occur in no other UTF-8 sequence. */
function recase(first: number): Overload {
  return overload(['string'], 'string', (work, _, text) => {
    work.spend(COST.key + 5 * text.length)
    const bytes = Buffer.from(text)
    for (let at = 0; at < bytes.length; at++) if (bytes[at]! >= first && bytes[at]! < first + 26) bytes[at]! ^= 0x20
    return bytes.toString()
  })
}

function substring(work: Work, at: number, text: string, from: Numeric, to?: Numeric): string {
  work.spend(5 * text.length)
  const chars = Array.from(text)
  const start = whole(from, 0, chars.length, 'the start', at)
  return chars.slice(start, whole(to ?? chars.length, start, chars.length, 'the end', at)).join('')
}

function encoder(encoding: 'hex' | 'base64'): Overload {
  return overload(['bytes'], 'string', (work, at, bytes) => {
    work.spend(COST.key)
    work.build(Math.ceil(bytes.length * (encoding === 'hex' ? 2 : 4 / 3)), at)
    return asBuffer(bytes).toString(encoding)
  })
}

// Buffer.from skips or stops at what it cannot decode, so both decoders check the text first.
function fromHex(work: Work, at: number, text: string): Uint8Array {
  work.spend(2 * COST.key + 4 * text.length)
  const groups = text
    .trim()
    .split(/[\s:-]+/)
    .map((group) => group.replace(/^0x(?=.)/i, ''))
  const digits = groups.join('')
  if (/[^\da-f]/i.test(digits) || groups.some(({ length }) => length % 2 === 1 || (length === 0 && groups.length > 1)))
    throw new Fault('the string is not hex with two digits for each byte', at, text)
  return Buffer.from(digits, 'hex')
}

function fromBase64(work: Work, at: number, text: string): Uint8Array {
  work.spend(2 * COST.key + 2 * text.length)
  const padded = text.trim().replace(/[\r\n]+/g, '')
  const digits = padded.length % 4 === 0 ? padded.replace(/==?$/, '') : padded
  if (/[^\w+/-]/.test(digits) || digits.length % 4 === 1) throw new Fault('the string is not base64', at, text)
  return Buffer.from(digits, 'base64')
}

function split(work: Work, _at: number, text: string, separator: string): string[] {
  payForSearch(work, text, separator)
  work.spend(COST.step + 3 * text.length)
  return separator === '' ? Array.from(text) : text.split(separator)
}

function replace(work: Work, at: number, text: string, part: string, replacement: string): string {
  const pieces = split(work, at, text, part)
  const kept = part === '' ? ['', ...pieces, ''] : pieces
  work.spend(2 * kept.length)
  work.build(text.length + (kept.length - 1) * (replacement.length - part.length), at)
  return kept.join(replacement)
}

/** Removes Unicode's white space, which differs from JavaScript's, and a leading byte order mark. */
function trim(work: Work, _at: number, text: string): string {
  work.spend(text.length)
  const start = text.search(/[^\s\x85]/)
  if (start < 0) return ''
  let end = text.length
  while (/\p{White_Space}/u.test(text[end - 1]!)) end--
  return text.slice(start, end)
}

/** Returns the first map in a list whose field `key` equals `wanted`. */
export function findItem(
  work: Work,
  at: number,
  list: readonly Value[],
  key: string,
  wanted: Value,
): Value | undefined {
  const others: Value[] = []
  for (const item of list) {
    work.spend(COST.step + (key.length >> 2))
    const value = kindOf(item) === 'map' ? fieldOf(item as ValueMap, key) : undefined
    if (value === undefined) continue
    if (areEqual(value, wanted, work, null)) return item
    others.push(value)
  }
  warnOfMismatch(wanted, others, work, at)
  return undefined
}

function reader(width: number, read: (bytes: Buffer, offset: number) => Numeric): Overload[] {
  return [
    overload(['bytes', 'number'], 'number', (_, at, bytes, offset) => {
      const value = read(asBuffer(bytes), whole(offset, 0, bytes.length - width, 'the offset', at))
      return typeof value === 'number' ? finite(value, at) : value
    }),
  ]
}

/** The functions that are called as `a.name(b)`. `test`, `find`, `orValue` and `hasValue` are part of the syntax. */
export const METHODS: Table = {
  size: SIZE,
  startsWith: [affix((text, part) => text.startsWith(part))],
  endsWith: [affix((text, part) => text.endsWith(part))],
  contains: [
    overload(['string', 'string'], 'bool', (work, _, text, part) => {
      payForSearch(work, text, part)
      return text.includes(part)
    }),
  ],
  split: [overload(['string', 'string'], 'list', split)],
  replace: [overload(['string', 'string', 'string'], 'string', replace)],
  substring: [
    overload(['string', 'number'], 'string', (work, at, text, from) => substring(work, at, text, from)),
    overload(['string', 'number', 'number'], 'string', substring),
  ],
  trim: [overload(['string'], 'string', trim)],
  lowerAscii: [recase(0x41)],
  upperAscii: [recase(0x61)],
  hex: [encoder('hex')],
  base64: [encoder('base64')],
  fromHex: [overload(['string'], 'bytes', fromHex)],
  fromBase64: [overload(['string'], 'bytes', fromBase64)],
  slice: [
    overload(['bytes', 'number', 'number'], 'bytes', (_, at, bytes, from, to) => {
      const start = whole(from, 0, bytes.length, 'the start', at)
      return bytes.subarray(start, whole(to, start, bytes.length, 'the end', at))
    }),
  ],
  uint8: reader(1, (bytes, at) => BigInt(bytes.readUInt8(at))),
  int8: reader(1, (bytes, at) => BigInt(bytes.readInt8(at))),
  uint16be: reader(2, (bytes, at) => BigInt(bytes.readUInt16BE(at))),
  uint16le: reader(2, (bytes, at) => BigInt(bytes.readUInt16LE(at))),
  int16be: reader(2, (bytes, at) => BigInt(bytes.readInt16BE(at))),
  int16le: reader(2, (bytes, at) => BigInt(bytes.readInt16LE(at))),
  uint32be: reader(4, (bytes, at) => BigInt(bytes.readUInt32BE(at))),
  uint32le: reader(4, (bytes, at) => BigInt(bytes.readUInt32LE(at))),
  int32be: reader(4, (bytes, at) => BigInt(bytes.readInt32BE(at))),
  int32le: reader(4, (bytes, at) => BigInt(bytes.readInt32LE(at))),
  float32be: reader(4, (bytes, at) => bytes.readFloatBE(at)),
  float32le: reader(4, (bytes, at) => bytes.readFloatLE(at)),
  uint24be: reader(3, (bytes, at) => BigInt(bytes.readUIntBE(at, 3))),
  uint24le: reader(3, (bytes, at) => BigInt(bytes.readUIntLE(at, 3))),
  int24be: reader(3, (bytes, at) => BigInt(bytes.readIntBE(at, 3))),
  int24le: reader(3, (bytes, at) => BigInt(bytes.readIntLE(at, 3))),
  uint64be: reader(8, (bytes, at) => bytes.readBigUInt64BE(at)),
  uint64le: reader(8, (bytes, at) => bytes.readBigUInt64LE(at)),
  int64be: reader(8, (bytes, at) => bytes.readBigInt64BE(at)),
  int64le: reader(8, (bytes, at) => bytes.readBigInt64LE(at)),
  float64be: reader(8, (bytes, at) => bytes.readDoubleBE(at)),
  float64le: reader(8, (bytes, at) => bytes.readDoubleLE(at)),
}
